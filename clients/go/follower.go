package holdfast

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"
)

const reportPeriod = 10 * time.Second

// report tells the cluster what a consumer has received and applied.
type report struct {
	ID       string            `json:"id"`
	Sequence uint64            `json:"sequence"`
	Prefixes []string          `json:"prefixes"`
	Name     string            `json:"name"`
	Labels   map[string]string `json:"labels,omitempty"`
	Released bool              `json:"released"`
	Received uint64            `json:"received"`
	Applied  uint64            `json:"applied"`
	Keys     int               `json:"keys"`
	Failed   bool              `json:"failed"`
	Error    string            `json:"error,omitempty"`
	Leaving  bool              `json:"leaving"`
	WaitMs   int64             `json:"wait_ms"`
}

// follower receives config and sends reports. Both run in the background, so a busy consumer is still listed.
type follower struct {
	*Client
	newest   chan *Snapshot
	failures chan error

	mutex   sync.Mutex
	report  report
	outdate context.CancelFunc
}

func (c *Client) follow(ctx context.Context, first report) *follower {
	f := &follower{Client: c, newest: make(chan *Snapshot, 1), failures: make(chan error, 1), report: first, outdate: func() {}}
	receive := f.followReleases
	if !first.Released {
		receive = f.followKeys
		go f.reportKeys(ctx)
	}
	go func() {
		for err := receive(ctx, first.Prefixes); ctx.Err() == nil; err = receive(ctx, first.Prefixes) {
			f.warn("cannot follow the config", "error", err)
			replace(f.failures, err)
			sleep(ctx, time.Second)
		}
	}()
	return f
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

func (f *follower) send(ctx context.Context, r report, wait time.Duration) (*response, error) {
	r.WaitMs = wait.Milliseconds()
	body, _ := json.Marshal(r) // plain data, which cannot fail
	return f.call(ctx, request{
		method: http.MethodPost, path: f.path("consumers"), header: jsonHeader(), body: body,
		timeout: f.timeout + wait, attemptTimeout: f.attemptTimeout + wait,
	})
}

func (f *follower) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	// After an error, the cluster forgets the consumer later.
	_, _ = f.send(ctx, f.update(false, func(r *report) { r.Leaving = !r.Failed }), 0)
}

func (f *follower) deliver(received layers) {
	f.update(false, func(r *report) { r.Received, r.Failed = received.Revision, false })
	replace(f.newest, received.merge())
}

// followReleases sends reports that each wait for another release.
func (f *follower) followReleases(ctx context.Context, prefixes []string) error {
	for wait := time.Duration(0); ctx.Err() == nil; wait = reportPeriod {
		var assigned struct {
			Revision uint64
			Release  *layers
		}
		r, current := f.latest(ctx)
		reply, err := f.send(current, r, wait)
		if err == nil {
			err = reply.decode(&assigned)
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
		}
	}
	return ctx.Err()
}

func (f *follower) followKeys(ctx context.Context, prefixes []string) error {
	items := map[string]itemJSON{}
	w := watch{Client: f.Client, WatchOptions: WatchOptions{InitialState: true}, path: f.path("watch"), parameter: "prefix", subjects: prefixes}
	return w.run(ctx, func(event Event) bool {
		for _, item := range event.Items {
			items[item.Key] = itemJSON{item, valueJSON{Binary: item.Value}}
		}
		for _, change := range event.Changes {
			if delete(items, change.Key); change.Op == "put" {
				items[change.Key] = itemJSON{change.Item, valueJSON{Binary: change.Value}}
			}
		}
		f.deliver(layers{Revision: event.Revision, Prefixes: prefixes, Items: slices.Collect(maps.Values(items))})
		return true
	})
}

// reportKeys ignores errors: the keys arrive whether or not the reports do, as on a cluster of an earlier version.
func (f *follower) reportKeys(ctx context.Context) {
	for sleep(ctx, 50*time.Millisecond) {
		r, current := f.latest(ctx)
		_, _ = f.send(ctx, r, 0)
		sleep(current, reportPeriod)
	}
}
