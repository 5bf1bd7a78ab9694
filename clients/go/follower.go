package holdfast

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const reportPeriod = 10 * time.Second

var errNotWithdrawn = errors.New("the rejected release is the current one")

// report tells the cluster what a consumer has received and applied.
type report struct {
	ID       string            `json:"id"`
	Sequence uint64            `json:"sequence"`
	Prefixes []string          `json:"prefixes"`
	Name     string            `json:"name"`
	Labels   map[string]string `json:"labels,omitempty"`
	Released bool              `json:"released"`
	Once     bool              `json:"once"`
	Received uint64            `json:"received"`
	Applied  uint64            `json:"applied"`
	Keys     int               `json:"keys"`
	Failed   bool              `json:"failed"`
	Error    string            `json:"error,omitempty"`
	Leaving  bool              `json:"leaving"`
	WaitMs   int64             `json:"wait_ms"`
}

func (r report) isInEffect() bool { return r.Received != 0 && r.Applied == r.Received && !r.Failed }

// assignment is the response to a report.
type assignment struct {
	Revision    uint64
	Release     *layers
	Provisional bool
}

// follower receives config and sends reports. Both run in the background, so a busy consumer is still listed.
type follower struct {
	*Client
	options   LiveOptions
	source    string // identifies the config in the cache
	newest    chan *Snapshot
	failures  chan error
	probation atomic.Pointer[probation] // exists while the assigned release is provisional
	err       atomic.Pointer[error]     // exists until following works again

	mutex   sync.Mutex
	report  report
	outdate context.CancelFunc

	saving    sync.Mutex
	unsaved   *Snapshot
	confirmed uint64 // the revision of the assigned release, unless that is provisional
}

func (c *Client) follow(ctx context.Context, first report, options LiveOptions) *follower {
	f := &follower{
		Client: c, options: options, source: fmt.Sprintf("%s %q %t", c.namespace, first.Prefixes, first.Released),
		newest: make(chan *Snapshot, 1), failures: make(chan error, 1), report: first, outdate: func() {},
	}
	receive := f.followReleases
	if !first.Released {
		receive = f.followKeys
		go f.reportKeys(ctx)
	}
	go func() {
		for err := receive(ctx, first.Prefixes); ctx.Err() == nil; err = receive(ctx, first.Prefixes) {
			f.cannotFollow(err)
			sleep(ctx, time.Second)
		}
	}()
	return f
}

// cannotFollow records why changes do not arrive, and logs each new reason once.
func (f *follower) cannotFollow(err error) {
	warn := f.warn
	if isRefusal(err) {
		warn = f.warnAlways
	}
	if last := f.err.Swap(&err); last == nil || (*last).Error() != err.Error() {
		warn("cannot follow the config", "error", err)
	}
	replace(f.failures, err)
}

// replace puts a value into a channel that has room for one and no other sender.
func replace[T any](channel chan T, value T) {
	select {
	case <-channel:
	default:
	}
	channel <- value
}

// update changes the report. An urgent change is sent at once.
func (f *follower) update(urgent bool, change func(*report)) report {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	change(&f.report)
	if f.report.Sequence++; urgent {
		f.outdate()
	}
	return f.report
}

// latest returns the report, and a context that ends with its next urgent change.
func (f *follower) latest(ctx context.Context) (report, context.Context) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	f.outdate()
	ctx, f.outdate = context.WithCancel(ctx)
	return f.report, ctx
}

func (f *follower) send(ctx context.Context, r report, wait time.Duration) (assigned assignment, err error) {
	call := request{method: http.MethodPost, path: f.path("consumers"), header: jsonHeader(), hedge: overdueAfter}
	if wait > 0 {
		call.waitEnd = time.Now().Add(wait)
	}
	call.waitingBody = func(rest time.Duration) []byte {
		sent := r
		sent.WaitMs = milliseconds(rest)
		body, _ := json.Marshal(sent) // plain data, which cannot fail
		return body
	}
	reply, err := f.call(ctx, call)
	if err == nil {
		err = reply.decode(&assigned)
	}
	if err != nil {
		return assigned, err
	}
	f.saveIfGood(func() {
		f.confirmed = assigned.Revision
		if assigned.Provisional {
			f.confirmed = 0
		}
	})
	return assigned, nil
}

// saveIfGood makes the applied config the last good copy; a release only when its rollout has ended.
func (f *follower) saveIfGood(change func()) {
	f.saving.Lock()
	defer f.saving.Unlock()
	change()
	if f.unsaved == nil || f.options.CacheFile == "" || f.options.Released && f.unsaved.Revision != f.confirmed {
		return
	}
	if err := f.unsaved.save(f.options.CacheFile, f.source); err != nil {
		f.note(err, false)
	}
	f.unsaved = nil
}

func (f *follower) note(err error, isFailure bool) report {
	return f.update(false, func(r *report) {
		r.Error = fmt.Sprintf("%.250s", err)
		r.Failed = r.Failed || isFailure
	})
}

// check changes a report so that it says that a provisional release runs only if a health check has just passed.
func (f *follower) check(ctx context.Context, r report) report {
	p := f.probation.Load()
	if p == nil || f.options.Health == nil || !r.isInEffect() {
		return r
	}
	if err := p.check(ctx, f.options.Health); err != nil && ctx.Err() == nil {
		f.warn("the health check failed", "error", err)
		r = f.note(err, p.failures >= max(1, cmp.Or(f.options.HealthFailures, healthFailuresDefault)))
		if !r.Failed {
			r.Applied = 0
		}
	}
	return r
}

func (f *follower) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	// After an error, the cluster forgets the consumer later.
	_, _ = f.send(ctx, f.update(false, func(r *report) { r.Leaving = !r.Failed }), 0)
}

func (f *follower) deliver(received layers) {
	f.err.Store(nil)
	f.update(false, func(r *report) {
		if r.Released && r.Received != 0 && r.Applied == received.Revision {
			r.Applied = 0 // the program may be stuck in the release that came in between
		}
		r.Received = received.Revision
		r.Failed = false
	})
	replace(f.newest, received.merge())
}

func (f *follower) period() time.Duration {
	if f.probation.Load() != nil {
		return healthPeriod
	}
	return reportPeriod
}

// followReleases sends reports that each wait for another release.
func (f *follower) followReleases(ctx context.Context, prefixes []string) error {
	for wait := time.Duration(0); ctx.Err() == nil; wait = f.period() {
		r, current := f.latest(ctx)
		assigned, err := f.send(current, f.check(ctx, r), wait)
		if err == nil && assigned.Revision != 0 {
			f.err.Store(nil)
		}
		if err == nil && !assigned.Provisional {
			f.probation.Store(nil)
		} else if err == nil && (f.probation.Load() == nil || assigned.Release != nil) {
			f.probation.Store(&probation{})
			f.check(ctx, r) // this shows whether the program was well before the release
		}
		switch {
		case current.Err() != nil:
		case err != nil:
			return err
		case assigned.Release != nil:
			f.deliver(*assigned.Release)
			sleep(current, time.Second) // replacing a request that waits would close its connection
		case assigned.Revision == 0:
			f.update(false, func(r *report) { r.Received, r.Failed = 0, false })
			return fmt.Errorf("%w: no release of %q has been rolled out", ErrNoConfig, prefixes[len(prefixes)-1])
		case r.Failed && !assigned.Provisional:
			replace(f.failures, errNotWithdrawn)
		}
	}
	return ctx.Err()
}

func (f *follower) followKeys(ctx context.Context, prefixes []string) error {
	var mutex sync.Mutex
	var revision uint64
	items := map[string]itemJSON{}
	// A merge costs as much as the whole config, so the revisions that arrive during one share the next.
	changed := make(chan struct{}, 1)
	merged := make(chan struct{})
	go func() {
		defer close(merged)
		for range changed {
			mutex.Lock()
			received := layers{Revision: revision, Prefixes: prefixes, Items: slices.Collect(maps.Values(items))}
			select {
			case <-changed: // its revision is included
			default:
			}
			mutex.Unlock()
			f.deliver(received)
		}
	}()
	defer func() {
		close(changed)
		<-merged
	}()
	w := watch{Client: f.Client, WatchOptions: WatchOptions{InitialState: true}, path: f.path("watch"), parameter: "prefix", subjects: prefixes}
	return w.run(ctx, func(event Event) bool {
		mutex.Lock()
		defer mutex.Unlock()
		revision = event.Revision
		for _, item := range event.Items {
			items[item.Key] = itemJSON{item, valueJSON{Binary: item.Value}}
		}
		for _, change := range event.Changes {
			if delete(items, change.Key); change.Op == "put" {
				items[change.Key] = itemJSON{change.Item, valueJSON{Binary: change.Value}}
			}
		}
		replace(changed, struct{}{})
		return true
	})
}

// reportKeys ignores errors: the keys arrive whether or not the reports do.
func (f *follower) reportKeys(ctx context.Context) {
	for sleep(ctx, 50*time.Millisecond) {
		r, current := f.latest(ctx)
		_, _ = f.send(ctx, r, 0)
		sleep(current, reportPeriod)
	}
}
