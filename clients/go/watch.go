package holdfast

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// WatchOptions sets where a watch starts. By default, that is the store's revision when it connects.
type WatchOptions struct {
	// InitialState starts with an event that has all current keys.
	InitialState bool
	// FromRevision starts with the changes of this revision.
	FromRevision uint64
	// After resumes after the [Event.Position] of an earlier watch, and overrides the two fields above.
	After string
	// Progress also delivers events without changes, about once a second while nothing changes.
	Progress bool
}

// Event is the initial state of a watch, or all its changes in one revision.
type Event struct {
	Revision uint64
	// Position can be saved, and passed as [WatchOptions.After].
	Position string
	// Initial is true for the initial state, whose keys are in Items.
	Initial bool
	Items   []Item
	Changes []Change
}

// Change is a write or a deletion. A deletion has only Key and ModRevision.
type Change struct {
	// Op is "put", "delete", or "expire" for an ephemeral key whose session ended.
	Op string
	Item
}

// Watch yields the changes to the keys with a prefix, in order and without gaps or duplicates. Once it has
// connected, it resumes after any outage. It connects when the loop starts, and disconnects when the loop ends.
//
// The sequence ends only with an error, which is that of ctx when ctx is done. After [ErrCompacted] or
// [ErrHistoryChanged], discard what you derived from it and watch again with InitialState.
func (c *Client) Watch(ctx context.Context, prefix string, options WatchOptions) iter.Seq2[Event, error] {
	return c.watchConfig(ctx, "prefix", prefix, options)
}

// WatchKey works like [Client.Watch], for exactly one key.
func (c *Client) WatchKey(ctx context.Context, key string, options WatchOptions) iter.Seq2[Event, error] {
	return c.watchConfig(ctx, "key", key, options)
}

func (c *Client) watchConfig(ctx context.Context, parameter, subject string, options WatchOptions) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		w := watch{Client: c, WatchOptions: options, path: c.path("watch"), parameter: parameter, subjects: []string{subject}}
		if err := w.run(ctx, func(event Event) bool { return yield(event, nil) }); err != nil {
			yield(Event{}, err)
		}
	}
}

// watch is the state of an event stream across its connections. After is its position.
type watch struct {
	*Client
	WatchOptions
	path      string
	parameter string   // the query parameter that selects keys
	subjects  []string // its values
	anyOp     bool     // whether the changes are other than config changes

	established bool
	failures    int       // since the last event
	deniedAt    time.Time // the first 401 since the last event
	partial     *Event    // the batches of the initial state that this connection has received
}

// errInterrupted marks the failure of an open stream that another connection can resume.
var errInterrupted = errors.New("the stream was interrupted")

// run delivers events until deliver returns false, in which case it returns nil.
func (w *watch) run(ctx context.Context, deliver func(Event) bool) error {
	if _, _, ok := parsePosition(w.After); ok {
		w.FromRevision = 0
	} else if w.After != "" {
		return invalid("%q is not the position of an event", w.After)
	}
	startedAt := time.Now()
	for {
		reply, err := w.call(ctx, w.request())
		if err == nil {
			if err = w.read(ctx, reply, deliver); err == nil {
				return nil
			}
		}
		if stopped := w.stopped(ctx); stopped != nil {
			return &Error{Applied: AppliedNo, cause: stopped}
		}
		switch {
		case errors.Is(err, errInterrupted):
			if !w.established && time.Since(startedAt) > w.timeout {
				return failure(AppliedNo, ErrUnreachable, "%w", err)
			}
			w.current.CompareAndSwap(int64(reply.endpoint), int64(w.next(reply.endpoint)))
		case errors.Is(err, ErrUnauthenticated) && w.established && w.rotates:
			if w.deniedAt.IsZero() {
				w.deniedAt = time.Now()
			} else if time.Since(w.deniedAt) > w.timeout {
				return err
			}
			w.current.Store(int64(w.next(int(w.current.Load()))))
		case !w.established || !isTransient(err):
			return err
		}
		w.warn("watch reconnects", "path", w.path, "error", err)
		w.closeIdleConnections()
		sleep(ctx, jitter(backoff(w.failures)))
		w.failures++
	}
}

func (w *watch) request() request {
	r := request{
		method: http.MethodGet, path: w.path, query: url.Values{}, stream: true,
		header: map[string]string{"Accept": "text/event-stream"},
		// A lagging node first waits for the starting revision.
		attemptTimeout: w.attemptTimeout + 5*time.Second,
		hedge:          hedgeDelay,
	}
	if len(w.subjects) > 0 && !slices.Contains(w.subjects, "") || w.parameter == "key" {
		r.query[w.parameter] = w.subjects
	}
	if w.After != "" {
		r.header["Last-Event-ID"] = w.After
		return r
	}
	if w.InitialState {
		r.query.Set("initial", "state")
	}
	if w.FromRevision != 0 {
		r.query.Set("from_revision", fmt.Sprint(w.FromRevision))
	}
	return r
}

// read delivers the events of one connection.
func (w *watch) read(ctx context.Context, reply *response, deliver func(Event) bool) error {
	if reply.stream == nil {
		return reply.malformed("not an event stream")
	}
	defer reply.hangUp()
	defer context.AfterFunc(ctx, reply.hangUp)()
	defer context.AfterFunc(w.open, reply.hangUp)()
	if !strings.HasPrefix(strings.ToLower(reply.header.Get("Content-Type")), "text/event-stream") {
		return reply.malformed("not an event stream")
	}
	w.partial = nil
	reader := bufio.NewReader(reply.stream)
	for w.stopped(ctx) == nil {
		f, err := readFrame(reader, reply.hangUp)
		if errors.Is(err, ErrProtocol) {
			return err
		} else if err != nil {
			return fmt.Errorf("%w: %v", errInterrupted, err)
		}
		if err := w.replaced.check(reply); err != nil {
			return fmt.Errorf("%w: %v", errInterrupted, err)
		}
		if f.event == "error" {
			return w.ended(f)
		}
		event, err := w.handle(f)
		if err != nil {
			return err
		}
		w.established, w.failures, w.deniedAt = true, 0, time.Time{}
		if event != nil && (event.Initial || len(event.Changes) > 0 || w.Progress) && !deliver(*event) {
			return nil
		}
	}
	return errInterrupted
}

func (w *watch) expectsState() bool { return w.InitialState && w.After == "" }

// ended handles the event with which the server ends a stream.
func (w *watch) ended(f frame) error {
	var p problem
	if json.Unmarshal(f.data, &p) != nil || p.Code == "" {
		return failure(AppliedNo, ErrProtocol, "an error event has no problem document")
	}
	// After a credential has expired, the next connection may have a new one.
	if p.Applied = AppliedNo; !p.Retryable && p.Code != ErrUnauthenticated {
		return &p.Error
	}
	if _, _, ok := parsePosition(p.Resume); ok && w.After == "" && !w.InitialState {
		w.After = p.Resume
	}
	return fmt.Errorf("%w: %v", errInterrupted, &p.Error)
}

// handle advances the position past a frame, and returns its event unless it has been delivered before.
func (w *watch) handle(f frame) (*Event, error) {
	history, revision, hasID := parsePosition(f.id)
	data := struct {
		Revision uint64            `json:"revision"`
		More     bool              `json:"more"`
		Items    []itemJSON        `json:"items"`
		Changes  []json.RawMessage `json:"changes"`
	}{Revision: revision}
	if f.event != "state" && f.event != "change" && f.event != "progress" {
		w.warn("unknown watch event", "event", f.event)
		if !hasID || w.expectsState() {
			return nil, nil
		}
	} else if err := json.Unmarshal(f.data, &data); err != nil {
		return nil, failure(AppliedNo, ErrProtocol, "%s event: %w", f.event, err)
	}
	event := &Event{Revision: data.Revision, Position: f.id, Initial: f.event == "state"}
	if event.Initial != w.expectsState() || w.partial != nil && w.partial.Revision != event.Revision {
		return nil, failure(AppliedNo, ErrProtocol, "a %s event is out of order", f.event)
	}
	if w.partial != nil {
		event.Items, w.partial = w.partial.Items, nil
	}
	for _, item := range data.Items {
		event.Items = append(event.Items, item.item())
	}
	if event.Initial && data.More {
		w.partial = event
		return nil, nil
	}
	if !hasID || revision != data.Revision {
		return nil, failure(AppliedNo, ErrProtocol, "a %s event has the id %q", f.event, f.id)
	}
	if lastHistory, last, ok := parsePosition(w.After); ok && lastHistory != history {
		return nil, &Error{Applied: AppliedNo, Code: ErrHistoryChanged, Detail: "event " + f.id + " cannot follow " + w.After}
	} else if f.event == "change" && (ok && revision <= last || revision < w.FromRevision) || revision < last {
		return nil, nil
	}
	for _, raw := range data.Changes {
		var change struct {
			Op string `json:"op"`
			itemJSON
		}
		err := json.Unmarshal(raw, &change) // a mismatched type in one field still decodes the others
		if known := change.Op == "put" || change.Op == "delete" || change.Op == "expire"; !known && !w.anyOp {
			w.warn("unknown watch change", "op", change.Op)
		} else if err != nil && !w.anyOp {
			return nil, failure(AppliedNo, ErrProtocol, "change event: %w", err)
		} else {
			event.Changes = append(event.Changes, Change{change.Op, change.item()})
		}
	}
	w.After = f.id
	return event, nil
}

// parsePosition splits an event id. Restoring a backup starts a new history.
func parsePosition(id string) (history string, revision uint64, ok bool) {
	history, digits, _ := strings.Cut(id, "-")
	revision, err := strconv.ParseUint(digits, 10, 64)
	return history, revision, history != "" && err == nil
}
