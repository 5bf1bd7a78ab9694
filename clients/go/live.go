package holdfast

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const cacheDelay = 2 * time.Second

// ErrNoConfig means that a prefix has no keys, or no release that has been rolled out.
var ErrNoConfig = errors.New("no config")

var errPanicked = errors.New("the program panicked")

// LiveOptions configures a [LiveConfig].
type LiveOptions struct {
	// Released follows the releases of the last prefix instead of the keys.
	Released bool
	// OnChange gets each config, also the first, before it takes effect. An error rejects it, and aborts its rollout.
	OnChange func(*Snapshot) error
	// Health judges the running program once a second while a rollout tests its release. It has 5 s, and each failure starts the
	// pause again.
	Health func(context.Context) error
	// HealthFailures is the number of failed checks, after the first that passed, after which this consumer has failed.
	// The default is 5.
	HealthFailures int
	// CacheFile keeps the last good config, which is used if the cluster does not respond within 2 s, or refuses
	// with another error than [ErrForbidden].
	CacheFile string
	// Name is shown in `config release status`. The default has the host and the program.
	Name string
	// Labels let a rollout select this consumer.
	Labels map[string]string
	// AllowEmpty accepts a prefix without keys.
	AllowEmpty bool
	// Once keeps the first config, as a short job should. No rollout waits for it.
	Once bool

	_ struct{}
}

// LiveConfig is config in memory that is replaced as a whole when it changes.
type LiveConfig struct {
	follower *follower
	options  LiveOptions
	current  atomic.Pointer[Snapshot]
	close    func()
}

// Live returns the keys of some prefixes, of which a later one wins, and keeps them up to date. ctx limits only this call.
// If OnChange rejects a release whose rollout is in progress, the call waits for its withdrawal and the current release.
func (c *Client) Live(ctx context.Context, prefixes []string, options LiveOptions) (*LiveConfig, error) {
	if prefixes = slices.Clone(prefixes); len(prefixes) == 0 {
		return nil, invalid("no prefix")
	}
	for at, prefix := range prefixes {
		if prefix != "" && !strings.HasSuffix(prefix, "/") {
			prefixes[at] += "/"
		}
	}
	following, stop := context.WithCancel(c.open)
	l := &LiveConfig{options: options}
	receiving, stopReceiving := context.WithCancel(following)
	l.follower = c.follow(receiving, report{
		ID: randomID(), Name: cmp.Or(options.Name, clientName()), Labels: maps.Clone(options.Labels),
		Prefixes: prefixes, Released: options.Released, Once: options.Once,
	}, options)
	l.close = sync.OnceFunc(func() {
		stopReceiving()
		stop()
		l.follower.leave()
	})
	c.atClose(following, l.close)
	if err := l.start(ctx); err != nil {
		return nil, err
	}
	if options.Once {
		stopReceiving()
		return l, nil
	}
	go func() {
		for {
			select {
			case config := <-l.follower.newest:
				if err := l.apply(config); err != nil {
					c.warn("keeping the current config", "error", err)
				}
			case <-following.Done():
				return
			}
		}
	}()
	return l, nil
}

// Current returns the config in effect, without a request. Read values that belong together from one snapshot.
func (l *LiveConfig) Current() *Snapshot { return l.current.Load() }

// FollowError returns why changes do not arrive at present, such as a token that has expired, or else nil. The config
// stays, and the client keeps trying.
func (l *LiveConfig) FollowError() error {
	if err := l.follower.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Close stops following. The last config can still be read. Without it, or [Client.Close], the cluster notices the
// end of the program after 20 s.
func (l *LiveConfig) Close() { l.close() }

// start applies the first config, and stops following unless that succeeds.
func (l *LiveConfig) start(ctx context.Context) (err error) {
	err = errPanicked // stays if OnChange does not return
	defer func() {
		if err == errPanicked {
			l.follower.note(err, true)
		}
		if err != nil {
			l.close()
		}
	}()
	return l.applyFirst(ctx)
}

func (l *LiveConfig) applyFirst(ctx context.Context) error {
	var late <-chan time.Time
	cached := loadSnapshot(l.options.CacheFile, l.follower.source)
	if cached != nil {
		late = time.After(cacheDelay)
	}
	var rejection error
	for {
		select {
		case config := <-l.follower.newest:
			isProvisional := l.follower.probation.Load() != nil
			rejection = l.apply(config)
			if rejection != nil && cached == nil && isProvisional {
				continue // the withdrawal brings the current release
			}
			if rejection == nil || cached == nil || errors.Is(rejection, ErrNoConfig) {
				return rejection
			}
		case err := <-l.follower.failures:
			if cached == nil || !errors.As(err, new(*Error)) || errors.Is(err, ErrForbidden) {
				return cmp.Or(rejection, err)
			}
		case <-ctx.Done():
			if cached == nil || ctx.Err() != context.DeadlineExceeded {
				return context.Cause(ctx)
			}
		case <-l.follower.open.Done():
			return ErrClosed
		case <-late:
		}
		l.follower.warn("using the last good config", "revision", cached.Revision)
		return l.apply(cached)
	}
}

// apply makes a config the current one unless it is rejected, and reports the result.
func (l *LiveConfig) apply(config *Snapshot) (err error) {
	if at := slices.Index(config.counts, 0); at >= 0 && !l.options.AllowEmpty {
		err = fmt.Errorf("%w: no key starts with %q", ErrNoConfig, config.layers.Prefixes[at])
	} else if l.options.OnChange != nil {
		err = l.options.OnChange(config)
	}
	if err == nil {
		l.current.Store(config)
		l.follower.saveIfGood(func() { l.follower.unsaved = config })
	}
	l.follower.update(true, func(r *report) {
		if r.Received == config.Revision {
			r.Failed = err != nil
		}
		if err != nil {
			r.Error = fmt.Sprintf("%.250s", err)
		} else {
			r.Applied, r.Keys = config.Revision, 0
			for _, count := range config.counts {
				r.Keys += count
			}
		}
	})
	return err
}
