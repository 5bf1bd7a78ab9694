package holdfast

import (
	"context"
	"fmt"
	"runtime"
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
	switch {
	case err == nil:
		p.hasPassed = true
		return nil
	case !p.hasPassed:
		return fmt.Errorf("not healthy yet: %w", err)
	}
	p.failures++
	return fmt.Errorf("unhealthy (%dx): %w", p.failures, err)
}

// isPanicking reports whether a panic runs the caller as a deferred function. Unlike recover, it does not stop the panic.
func isPanicking() bool {
	callers := make([]uintptr, 32)
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers)])
	for {
		frame, more := frames.Next()
		if frame.Function == "runtime.gopanic" {
			return true
		}
		if !more {
			return false
		}
	}
}
