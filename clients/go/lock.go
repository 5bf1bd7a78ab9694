package holdfast

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"
)

// LockOption configures [Client.Lock], [Client.WithLock], [Client.LockSet] and [Client.Campaign].
type LockOption interface{ apply(*lockOptions) }

type lockOptions struct {
	session          *Session
	ttl, wait        time.Duration
	limited          bool // whether wait applies
	label            string
	mode             Mode
	minHold, maxHold time.Duration
	scoped           bool // whether the caller is WithLock
}

type lockOption func(*lockOptions)

func (f lockOption) apply(o *lockOptions) { f(o) }

func (c *Client) acquisition(options []LockOption, parent ...string) acquisition {
	a := acquisition{Client: c, parent: parent}
	for _, option := range options {
		option.apply(&a.lockOptions)
	}
	a.fields, a.limited, a.locks = a.mode.fields(), a.limited || a.minHold > 0, map[lockName]Mode{}
	switch parent[0] {
	case "locks":
		a.locks[lockName{namespace: c.namespace, lock: parent[1]}] = a.mode
	case "elections":
		a.locks[lockName{namespace: c.namespace, election: parent[1]}] = a.mode
	}
	return a
}

// TTL sets the TTL of the session that is created for the lock. The default is 15 s.
func TTL(ttl time.Duration) LockOption { return lockOption(func(o *lockOptions) { o.ttl = ttl }) }

// InSession holds the lock in an existing session. The server detects deadlocks between sessions, so use
// one session for locks that are held together.
func InSession(s *Session) LockOption { return lockOption(func(o *lockOptions) { o.session = s }) }

// Wait limits the time in the queue, to at most 1 h. The call then fails with [ErrWaitTimeout], or with
// [ErrLockHeld] if the limit is zero. Without this option, a call waits until its context is done.
func Wait(limit time.Duration) LockOption {
	return lockOption(func(o *lockOptions) { o.wait, o.limited = limit, true })
}

// Label sets a text that is shown with the lock's holder.
func Label(label string) LockOption { return lockOption(func(o *lockOptions) { o.label = label }) }

// MinHold keeps others from acquiring a single lock until this long after the grant, even if it is released sooner. A
// short job then runs once, however its replicas are staggered. [Wait] defaults to zero with it.
func MinHold(d time.Duration) LockOption { return lockOption(func(o *lockOptions) { o.minHold = d }) }

// MaxHold releases the lock this long after the grant, and cancels its context with [ErrMaxHold].
func MaxHold(d time.Duration) LockOption { return lockOption(func(o *lockOptions) { o.maxHold = d }) }

// Mode is the way in which a lock is held, and a [LockOption]. The zero value is exclusive.
type Mode struct {
	name        string
	permits, of int
}

// Exclusive excludes every other holder. It is the default.
func Exclusive() Mode { return Mode{} }

// Shared admits other shared holders, and excludes exclusive ones.
func Shared() Mode { return Mode{name: "shared"} }

// Permits takes some permits of a semaphore. All its holders must give the same size.
func Permits(permits, size int) Mode { return Mode{"permits", permits, size} }

func (m Mode) apply(o *lockOptions) { o.mode = m }

func (m Mode) fields() map[string]any {
	fields := map[string]any{}
	if m.name != "" {
		fields["mode"] = m.name
	}
	if m.name == "permits" {
		fields["permits"], fields["of"] = m.permits, m.of
	}
	return fields
}

// claim is what a held lock, lock set and leadership have in common.
type claim struct {
	id, path    string
	session     *Session
	ownsSession bool
	entries     []listedClaim
	ctx         context.Context
	untrack     func(cause error)
	want        *want
	unwant      func()
}

// Context returns a context that is cancelled on loss or release; [context.Cause] tells why. It has the
// values of the context that was used to acquire, but not its deadline or cancellation. Its Err method
// checks the lease at the time of the call, without a request.
func (c *claim) Context() context.Context { return c.ctx }

// ID returns the claim id.
func (c *claim) ID() string { return c.id }

// Session returns the session that owns the claim.
func (c *claim) Session() *Session { return c.session }

// Release cancels the context, and then releases the claim. Call it after a loss too. If it fails, the
// claim ends when its own session expires, or the client keeps trying while a shared session lives.
func (c *claim) Release() error { return c.end(c.session.transport.timeout) }

func (c *claim) end(timeout time.Duration) error {
	defer c.unwant()
	if c.untrack != nil {
		c.untrack(ErrReleased)
	}
	if c.ownsSession {
		return c.session.close(timeout)
	}
	return c.session.release(c.path, timeout)
}

// Guard is the condition that a lock or a leadership is held with a fencing token. See [Fenced].
type Guard struct {
	Name     string
	Token    uint64
	Election bool
}

// Lock is a held lock.
type Lock struct{ *claim }

// Lock acquires a lock, and renews it until it is released or lost. ctx limits only the acquisition. If the
// call fails, it withdraws its claim before it returns, which can take 5 s while the cluster is unreachable.
func (c *Client) Lock(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	a := c.acquisition(options, "locks", name, "claims")
	a.entries = single(listedClaim{Lock: name})
	held, err := a.run(ctx)
	if err != nil {
		return nil, err
	}
	return &Lock{held}, nil
}

func single(entry listedClaim) func(claimView) []listedClaim {
	return func(view claimView) []listedClaim {
		if entry.Token = view.Token; entry.Token == 0 {
			return nil
		}
		return []listedClaim{entry}
	}
}

// Token returns the fencing token, which is larger than that of every earlier grant. Send it with every
// write to the resource that the lock protects.
func (l *Lock) Token() uint64 { return l.entries[0].Token }

// Guard returns the condition that this grant is still held.
func (l *Lock) Guard() Guard { return Guard{Name: l.entries[0].Lock, Token: l.Token()} }

// WithLock runs work while it holds a lock, and releases the lock when work returns or panics. The context
// of work is cancelled when ctx is, or when the lock is lost. The result joins the error of work with the
// cause of any loss. A failed release is only logged, because the work is done and the lock becomes free anyway.
func (c *Client) WithLock(ctx context.Context, name string, work func(context.Context, *Lock) error, options ...LockOption) error {
	lock, err := c.Lock(ctx, name, append(slices.Clip(options), lockOption(func(o *lockOptions) { o.scoped = true }))...)
	if err != nil {
		return err
	}
	defer func() {
		if err := lock.Release(); err != nil {
			c.warn("cannot release the lock", "lock", name, "error", err)
		}
	}()
	// The lock's context is the parent, so that a loss cancels the work without any delay.
	working, cancel := context.WithCancelCause(lock.ctx)
	defer cancel(nil)
	defer context.AfterFunc(ctx, func() { cancel(context.Cause(ctx)) })()
	err = work(leaseContext{working, lock.session.lease}, lock)
	if lock.ctx.Err() != nil && context.Cause(lock.ctx) != ErrReleased {
		return errors.Join(err, context.Cause(lock.ctx))
	}
	return err
}

// LockSet is several locks that are acquired, lost and released together.
type LockSet struct{ *claim }

// LockSet acquires several locks atomically, each in its own mode. Otherwise it works like [Client.Lock].
func (c *Client) LockSet(ctx context.Context, locks map[string]Mode, options ...LockOption) (*LockSet, error) {
	a := c.acquisition(options, "lock-sets")
	if a.mode != (Mode{}) {
		return nil, invalid("a lock set takes a mode for each lock, not as an option")
	}
	names, list := slices.Sorted(maps.Keys(locks)), []any{}
	for _, name := range names {
		fields := locks[name].fields()
		fields["name"], a.locks[lockName{namespace: c.namespace, lock: name}] = name, locks[name]
		list = append(list, fields)
	}
	a.fields["locks"] = list
	a.entries = func(view claimView) (entries []listedClaim) {
		for _, lock := range view.Locks {
			if lock.Token != 0 && slices.Contains(names, lock.Name) {
				entries = append(entries, listedClaim{Lock: lock.Name, Token: lock.Token})
			}
		}
		if len(entries) != len(names) {
			return nil
		}
		return entries
	}
	held, err := a.run(ctx)
	if err != nil {
		return nil, err
	}
	return &LockSet{held}, nil
}

// Tokens returns the fencing token of each lock.
func (s *LockSet) Tokens() map[string]uint64 {
	tokens := map[string]uint64{}
	for _, entry := range s.entries {
		tokens[entry.Lock] = entry.Token
	}
	return tokens
}
