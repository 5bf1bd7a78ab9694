package holdfast

import (
	"context"
	"fmt"
	"time"
)

const (
	healthPeriod          = time.Second
	healthTimeout         = 5 * time.Second
	healthFailuresDefault = 5
)

// probation has the results of the health checks for one provisional release.
type probation struct {
	hasPassed bool
	checks    int // makes each error differ from the last, which starts the pause of the rollout again
	// failures counts from the first pass on. Before it, the program may be starting, or ill for another reason.
	failures int
}

func (p *probation) check(ctx context.Context, health func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- health(ctx) }()
	select {
	case err = <-result:
	case <-ctx.Done():
		err = ctx.Err()
	}
	p.checks++
	switch {
	case err == nil:
		p.hasPassed = true
		return nil
	case !p.hasPassed:
		return fmt.Errorf("not healthy yet (%dx): %w", p.checks, err)
	}
	p.failures++
	return fmt.Errorf("unhealthy (%dx): %w", p.failures, err)
}
