// Driver exposes the client to a test harness, with the protocol in clients/DRIVER.md.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"log"
	"log/slog"
	"os"
	"slices"
	"time"

	holdfast "holdfast.dev/client"
)

type object = map[string]any

type milliseconds int64

func (m milliseconds) duration() time.Duration { return time.Duration(m) * time.Millisecond }

type command struct {
	Op, Lock, Key, Value string
	Session, Worker      string
	Inner                string
	Token, Seed          uint64
	Rounds               int
	Shared, Forever      bool
	Also, Prefixes       []string
	Release              string
	Cache, Reject        string
	HealthFile           string       `json:"health_file"`
	KeepSessions         bool         `json:"keep_sessions"`
	IfRevision           *uint64      `json:"if_revision"`
	TTL                  milliseconds `json:"ttl_ms"`
	Wait                 milliseconds `json:"wait_ms"`
	LockDelay            milliseconds `json:"lock_delay_ms"`
	MinHold              milliseconds `json:"min_hold_ms"`
	MaxHold              milliseconds `json:"max_hold_ms"`
	Cancel               milliseconds `json:"cancel_ms"`
	Work                 milliseconds `json:"work_ms"`
	Cleanup              milliseconds `json:"cleanup_ms"`
}

type driver struct {
	client   *holdfast.Client
	sessions map[string]*holdfast.Session
	locks    map[string]handle
	live     *holdfast.LiveConfig
	next     func() (holdfast.Event, error, bool)
	stop     func()
}

func reason(lost context.Context) string {
	switch context.Cause(lost) {
	case holdfast.ErrLeaseExpired, holdfast.ErrMaxHold:
		return "deadline"
	case holdfast.ErrSessionEnded, holdfast.ErrRevoked, holdfast.ErrClusterChanged:
		return "revoked"
	}
	return "closed"
}

func describe(err error) object {
	failure := &holdfast.Error{}
	errors.As(err, &failure)
	return object{"code": failure.Code, "message": err.Error()}
}

func main() {
	config, err := holdfast.ConfigFromEnvironment()
	if err != nil {
		log.Fatal(err)
	}
	slog.SetLogLoggerLevel(slog.LevelWarn)
	config.Logger = slog.Default()
	client, err := holdfast.New(config)
	if err != nil {
		log.Fatal(err)
	}
	d := driver{client: client, sessions: map[string]*holdfast.Session{}, locks: map[string]handle{}, stop: func() {}}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c command
		if err := input.Decode(&c); err != nil {
			log.Fatal(err)
		}
		result, err := d.execute(context.Background(), c)
		if err != nil {
			result = object{"error": describe(err)}
		}
		if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
			log.Fatal(err)
		}
	}
}

func (d *driver) lock(ctx context.Context, c command) (object, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.Cancel > 0 {
		defer time.AfterFunc(c.Cancel.duration(), cancel).Stop()
	}
	lock, token, err := d.claim(c).acquire(ctx)
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return object{"cancelled": true}, nil
	}
	if err != nil {
		return nil, err
	}
	d.locks[c.Lock] = lock
	return object{"token": token}, nil
}

func (d *driver) execute(ctx context.Context, c command) (object, error) {
	if c.Op != "session" && c.Session != "" && d.sessions[c.Session] == nil {
		return nil, errors.New("unknown session " + c.Session)
	}
	lock := d.locks[c.Lock]
	var options []holdfast.WriteOption
	if c.Lock != "" {
		options = append(options, holdfast.Fenced(holdfast.Guard{Name: c.Lock, Token: c.Token}))
	}
	switch c.Op {
	case "session":
		session, err := d.client.NewSession(ctx, holdfast.SessionOptions{TTL: c.TTL.duration(), LockDelay: c.LockDelay.duration()})
		if err != nil {
			return nil, err
		}
		d.sessions[c.Session] = session
		return object{"id": session.ID()}, nil
	case "end_session":
		return object{}, d.sessions[c.Session].Close()
	case "lock":
		if lock != nil {
			// In Go, only its context makes a call look like part of the work under a handle.
			ctx = context.WithoutCancel(lock.Context())
		}
		return d.lock(ctx, c)
	case "holding":
		names := []string{}
		for name, lock := range d.locks {
			if lock.Context().Err() == nil {
				names = append(names, name)
			}
		}
		slices.Sort(names)
		return object{"locks": names}, nil
	case "downgrade":
		if lock, ok := lock.(*holdfast.Lock); ok {
			return object{}, lock.Downgrade(ctx)
		}
		return nil, errors.ErrUnsupported
	case "work":
		go worker(c).run(ctx, d.claim(c))
		return object{}, nil
	case "nest":
		inner := c
		inner.Lock = cmp.Or(c.Inner, c.Lock)
		return object{}, d.claim(c).inBlock(ctx, func(ctx context.Context, _ uint64) error {
			return d.claim(inner).inBlock(ctx, func(context.Context, uint64) error { return nil })
		})
	case "interrupt":
		interrupted, err := interrupt(ctx, d.claim(c), c.Rounds, c.Seed)
		return object{"interrupted": interrupted}, err
	case "close":
		if c.KeepSessions {
			d.client.CloseKeepingSessions()
		} else {
			d.client.Close()
		}
		return object{}, nil
	case "held":
		return object{"held": lock.Context().Err() == nil}, nil
	case "lost":
		<-lock.Context().Done()
		return object{"reason": reason(lock.Context())}, nil
	case "release":
		return object{}, lock.Release()
	case "get":
		item, err := d.client.Get(ctx, c.Key)
		return object{"value": string(item.Value), "revision": item.ModRevision}, err
	case "put":
		if c.IfRevision != nil {
			options = append(options, holdfast.IfRevision(*c.IfRevision))
		}
		revision, err := d.client.Put(ctx, c.Key, []byte(c.Value), options...)
		return object{"revision": revision}, err
	case "txn":
		result, err := d.client.Txn(ctx, holdfast.Txn{
			If:   []holdfast.Condition{holdfast.CompareRevision(c.Key, holdfast.Equal, *c.IfRevision)},
			Then: []holdfast.Op{holdfast.OpPut(c.Key, []byte(c.Value))},
		}, options...)
		if !result.Succeeded {
			result.Revision = 0
		}
		return object{"revision": result.Revision}, err
	case "watch":
		d.stop()
		d.next, d.stop = iter.Pull2(d.client.Watch(ctx, c.Key, holdfast.WatchOptions{InitialState: true}))
		return object{}, nil
	case "next":
		event, err, _ := d.next()
		values := []string{}
		for _, item := range event.Items {
			values = append(values, string(item.Value))
		}
		for _, change := range event.Changes {
			values = append(values, string(change.Value))
		}
		return object{"values": values}, err
	case "live":
		return object{}, d.startLive(ctx, c)
	case "config":
		return d.liveStatus(), nil
	case "end_live":
		d.live.Close()
		return object{}, nil
	}
	return nil, errors.New("unknown op " + c.Op)
}
