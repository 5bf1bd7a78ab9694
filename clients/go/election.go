package holdfast

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"reflect"
)

// Leadership is a won election. Release resigns.
type Leadership struct{ *claim }

// Campaign waits until this candidate is elected. Otherwise it works like [Client.Lock].
func (c *Client) Campaign(ctx context.Context, election string, options ...LockOption) (*Leadership, error) {
	held, err := c.acquisition(options, "elections", election, "candidates").run(ctx)
	if err != nil {
		return nil, err
	}
	return &Leadership{held}, nil
}

// Token returns the fencing token, which is larger than that of every earlier leader.
func (l *Leadership) Token() uint64 { return l.entries[0].Token }

// Guard returns the condition that this leadership has not ended.
func (l *Leadership) Guard() Guard {
	return Guard{Name: l.entries[0].Election, Token: l.Token(), Election: true}
}

// Publish sets a value, such as the leader's address, that is removed when the leadership ends. After that,
// it fails with [ErrStaleToken].
func (l *Leadership) Publish(ctx context.Context, value []byte) error {
	path := l.client.path("elections", l.Guard().Name, "value")
	options := []WriteOption{Fenced(l.Guard()), header(guardClusterHeader, l.clusterID)}
	_, err := l.client.call(ctx, write(http.MethodPut, path, value, options))
	return err
}

// Leader is the elected candidate of an election.
type Leader struct {
	Token uint64 `json:"fencing_token"`
	Label string `json:"label"`
	// Value is nil until the leader publishes one.
	Value []byte `json:"-"`
}

// Leader returns the leader of an election, or nil if it has none.
func (c *Client) Leader(ctx context.Context, election string) (*Leader, error) {
	reply, err := c.call(ctx, request{method: http.MethodGet, path: c.path("elections", election)})
	if err != nil {
		return nil, err
	}
	var view struct {
		Name      string    `json:"name"`
		Leader    *Leader   `json:"leader"`
		Published valueJSON `json:"published"`
	}
	if err := reply.decode(&view); err != nil {
		return nil, err
	}
	if view.Name != election {
		return nil, reply.malformed("not the requested election")
	}
	if view.Leader != nil {
		view.Leader.Value = view.Published.bytes()
	}
	return view.Leader, nil
}

// Observe yields the leader of an election, or nil, now and whenever the leader or its value changes. It
// can skip a state that has already been replaced. Like a watch, it outlasts outages and ends with an error.
func (c *Client) Observe(ctx context.Context, election string) iter.Seq2[*Leader, error] {
	return func(yield func(*Leader, error) bool) {
		var last *Leader
		started := false
		deliver := func(Event) bool {
			leader, err := c.Leader(ctx, election)
			for started && isTransient(err) && c.stopped(ctx) == nil {
				sleep(ctx, jitter(hedgeDelay))
				leader, err = c.Leader(ctx, election)
			}
			if err != nil {
				yield(nil, err)
				return false
			}
			if started && reflect.DeepEqual(leader, last) {
				return true
			}
			if started, last = true, nil; leader != nil {
				copied := *leader
				last = &copied
			}
			return yield(leader, nil)
		}
		for {
			w := watch{Client: c, path: c.path("elections", election, "events"), anyOp: true, established: started}
			w.InitialState = true
			if err := w.run(ctx, deliver); err == nil {
				return
			} else if !errors.Is(err, ErrCompacted) && !errors.Is(err, ErrHistoryChanged) {
				yield(nil, err)
				return
			}
		}
	}
}
