package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	holdfast "holdfast.dev/client"
)

type command struct {
	ID                             *int64
	Op, Handle, Name, Session, Key string
	Mode, Prefix, Namespace, Token string
	Endpoints, Names, Deletes      []string
	Value                          *string
	Permits, Of                    int
	Initial                        bool
	Puts                           map[string]string
	Guard                          *struct {
		Lock  string
		Token uint64
	}

	CAFile         string            `json:"ca_file"`
	ServerName     string            `json:"server_name"`
	CertFile       string            `json:"cert_file"`
	KeyFile        string            `json:"key_file"`
	TokenFile      string            `json:"token_file"`
	AttemptTimeout int64             `json:"attempt_timeout_ms"`
	Deadline       int64             `json:"deadline_ms"`
	TTL            int64             `json:"ttl_ms"`
	Wait           int64             `json:"wait_ms"`
	FromRevision   uint64            `json:"from_revision"`
	IfRevision     *uint64           `json:"if_revision"`
	IfRevisions    map[string]uint64 `json:"if_revisions"`
}

// handle is a session, lock, lock set, leadership or watch.
type handle struct {
	ctx     context.Context
	release func() error
	session *holdfast.Session
}

type driver struct {
	client  atomic.Pointer[holdfast.Client]
	handles sync.Map
}

var lossReasons = map[error]string{
	holdfast.ErrLeaseExpired:   "deadline",
	holdfast.ErrSessionEnded:   "session-ended",
	holdfast.ErrRevoked:        "revoked",
	holdfast.ErrClusterChanged: "cluster-changed",
}

func invalid(what, name string) error {
	return fmt.Errorf("%w: %s %q", holdfast.ErrInvalid, what, name)
}

func millis(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// run executes a command. If it creates a handle, events reports that handle's events until it ends.
func (d *driver) run(c command) (result object, events func(), err error) {
	ctx, client := context.Background(), d.client.Load()
	if (client == nil) != (c.Op == "connect") {
		return nil, nil, invalid("connect must come first and once, got", c.Op)
	}
	switch c.Op {
	case "connect":
		client, err = holdfast.New(holdfast.Config{
			Endpoints: c.Endpoints, Namespace: c.Namespace, Token: c.Token, TokenFile: c.TokenFile,
			CAFile: c.CAFile, CertFile: c.CertFile, KeyFile: c.KeyFile, ServerName: c.ServerName,
			AttemptTimeout: millis(c.AttemptTimeout), Timeout: millis(c.Deadline),
		})
		d.client.Store(client)
		return object{}, nil, err
	case "session":
		session, err := client.NewSession(ctx, holdfast.SessionOptions{TTL: millis(c.TTL)})
		if err != nil {
			return nil, nil, err
		}
		return object{"session": session.ID()}, d.keep(c.Handle, handle{session.Context(), session.Close, session}), nil
	case "lock", "lock_set", "campaign":
		held, result, err := d.acquire(ctx, client, c)
		if err != nil {
			return nil, nil, err
		}
		result["claim"], result["session"] = held.ID(), held.Session().ID()
		return result, d.keep(c.Handle, handle{ctx: held.Context(), release: held.Release}), nil
	case "held", "release":
		h, err := d.find(c.Handle)
		if err != nil {
			return nil, nil, err
		}
		if c.Op == "held" {
			return object{"held": h.ctx.Err() == nil}, nil, nil
		}
		return object{}, nil, h.release()
	case "watch":
		ctx, cancel := context.WithCancel(ctx)
		d.handles.Store(c.Handle, handle{ctx: ctx, release: func() error { cancel(); return nil }})
		return object{}, func() { watch(ctx, client, c) }, nil
	}
	result, err = readOrWrite(ctx, client, c)
	return result, nil, err
}

func (d *driver) find(name string) (handle, error) {
	if h, ok := d.handles.Load(name); ok {
		return h.(handle), nil
	}
	return handle{}, invalid("unknown handle", name)
}

func (d *driver) keep(name string, h handle) (events func()) {
	d.handles.Store(name, h)
	return func() {
		<-h.ctx.Done()
		if reason, ok := lossReasons[context.Cause(h.ctx)]; ok {
			emit(object{"event": "lost", "handle": name, "reason": reason})
		}
	}
}

type claim interface {
	ID() string
	Session() *holdfast.Session
	Context() context.Context
	Release() error
}

func (d *driver) acquire(ctx context.Context, client *holdfast.Client, c command) (claim, object, error) {
	options := []holdfast.LockOption{holdfast.Wait(millis(c.Wait)), holdfast.TTL(millis(c.TTL))}
	if c.Session != "" {
		h, err := d.find(c.Session)
		if err != nil || h.session == nil {
			return nil, nil, invalid("unknown session", c.Session)
		}
		options = append(options, holdfast.InSession(h.session))
	}
	switch c.Mode {
	case "", "exclusive":
	case "shared":
		options = append(options, holdfast.Shared())
	case "semaphore":
		options = append(options, holdfast.Permits(c.Permits, c.Of))
	default:
		return nil, nil, invalid("unknown mode", c.Mode)
	}
	switch c.Op {
	case "lock":
		lock, err := client.Lock(ctx, c.Name, options...)
		if err != nil {
			return nil, nil, err
		}
		return lock, object{"token": lock.Token()}, nil
	case "lock_set":
		locks := map[string]holdfast.Mode{}
		for _, name := range c.Names {
			locks[name] = holdfast.Exclusive()
		}
		set, err := client.LockSet(ctx, locks, options...)
		if err != nil {
			return nil, nil, err
		}
		return set, object{"tokens": set.Tokens()}, nil
	}
	leadership, err := client.Campaign(ctx, c.Name, options...)
	if err != nil {
		return nil, nil, err
	}
	if c.Value != nil {
		if err := leadership.Publish(ctx, []byte(*c.Value)); err != nil {
			return nil, nil, errors.Join(err, leadership.Release())
		}
	}
	return leadership, object{"token": leadership.Token()}, nil
}

func readOrWrite(ctx context.Context, client *holdfast.Client, c command) (object, error) {
	var options []holdfast.WriteOption
	if c.IfRevision != nil {
		options = append(options, holdfast.IfRevision(*c.IfRevision))
	}
	if c.Guard != nil {
		options = append(options, holdfast.Fenced(holdfast.Guard{Name: c.Guard.Lock, Token: c.Guard.Token}))
	}
	switch c.Op {
	case "leader":
		leader, err := client.Leader(ctx, c.Name)
		if leader == nil {
			return object{"leader": nil}, err
		}
		return object{"leader": object{"token": leader.Token, "value": string(leader.Value)}}, nil
	case "get":
		item, err := client.Get(ctx, c.Key)
		if errors.Is(err, holdfast.ErrKeyNotFound) {
			return object{"found": false}, nil
		}
		return object{"found": true, "value": string(item.Value), "mod_revision": item.ModRevision}, err
	case "put":
		if c.Value == nil {
			return nil, invalid("missing field", "value")
		}
		revision, err := client.Put(ctx, c.Key, []byte(*c.Value), options...)
		return object{"mod_revision": revision}, err
	case "delete":
		return object{}, client.Delete(ctx, c.Key, options...)
	case "txn":
		var txn holdfast.Txn
		for key, revision := range c.IfRevisions {
			txn.If = append(txn.If, holdfast.CompareRevision(key, holdfast.Equal, revision))
		}
		for key, value := range c.Puts {
			txn.Then = append(txn.Then, holdfast.OpPut(key, []byte(value)))
		}
		for _, key := range c.Deletes {
			txn.Then = append(txn.Then, holdfast.OpDelete(key))
		}
		result, err := client.Txn(ctx, txn, options...)
		return object{"succeeded": result.Succeeded, "revision": result.Revision}, err
	}
	return nil, invalid("unknown op", c.Op)
}

func watch(ctx context.Context, client *holdfast.Client, c command) {
	for event, err := range client.Watch(ctx, c.Prefix, holdfast.WatchOptions{InitialState: c.Initial, FromRevision: c.FromRevision}) {
		list := []object{}
		switch {
		case ctx.Err() != nil:
		case err != nil:
			emit(object{"event": "watch_error", "handle": c.Handle, "error": describe(err)})
		case event.Initial:
			for _, item := range event.Items {
				list = append(list, object{"key": item.Key, "value": string(item.Value), "mod_revision": item.ModRevision})
			}
			emit(object{"event": "state", "handle": c.Handle, "revision": event.Revision, "items": list})
		default:
			for _, change := range event.Changes {
				entry := object{"op": change.Op, "key": change.Key}
				if change.Op == "put" {
					entry["value"] = string(change.Value)
				}
				list = append(list, entry)
			}
			emit(object{"event": "change", "handle": c.Handle, "revision": event.Revision, "changes": list})
		}
	}
}
