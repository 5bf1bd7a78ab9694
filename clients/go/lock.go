package holdfast

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"runtime"
	"slices"
	"sync/atomic"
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
	scoped           bool   // whether the caller is WithLock
	place            string // the caller's file and line
}

func (o *lockOptions) waits() bool { return !o.limited || o.wait > 0 }

type lockOption func(*lockOptions)

func (f lockOption) apply(o *lockOptions) { f(o) }

// acquisition must be called directly by the method that the program calls, to find the program's place.
func (c *Client) acquisition(options []LockOption, parent ...string) acquisition {
	a := acquisition{Client: c, parent: parent}
	for _, option := range options {
		option.apply(&a.lockOptions)
	}
	_, file, line, _ := runtime.Caller(2)
	a.place = fmt.Sprintf("%s:%d", file, line)
	a.fields = a.mode.fields()
	a.limited = a.limited || a.minHold > 0
	a.locks = lockModes{}
	switch parent[0] {
	case "locks":
		a.locks[lockName{namespace: c.namespace, lock: parent[1]}] = a.mode
		a.entries = single(listedClaim{Lock: parent[1]})
	case "elections":
		a.locks[lockName{namespace: c.namespace, election: parent[1]}] = a.mode
		a.entries = single(listedClaim{Election: parent[1]})
	}
	return a
}

// TTL sets the TTL of the session that is created for the lock. The default is 15 s.
func TTL(ttl time.Duration) LockOption { return lockOption(func(o *lockOptions) { o.ttl = ttl }) }

// InSession holds the lock in an existing session. The server detects deadlocks between sessions, so use
// one session for locks that are held together. Goroutines that share it get a lock in the order of their calls.
//
// Acquire a further lock with the context of the one that is held: that of its work, or [Lock.Context]. Only this
// shows that both belong to the same work. Otherwise a deadlock is not reported, and the call keeps waiting.
func InSession(s *Session) LockOption { return lockOption(func(o *lockOptions) { o.session = s }) }

// Wait limits the time in the queue. The call then fails with [ErrWaitTimeout], or with [ErrLockHeld] if the
// limit is zero. Without this option, a call waits until its context is done, through any outage.
func Wait(limit time.Duration) LockOption {
	return lockOption(func(o *lockOptions) { o.wait, o.limited = limit, true })
}

// Label sets a text that is shown with the lock's holder.
func Label(label string) LockOption { return lockOption(func(o *lockOptions) { o.label = label }) }

// MinHold keeps others from acquiring a single lock until this long after the grant, up to 30 days, even if it is released
// sooner. A short job then runs once, however its replicas are staggered. [Wait] defaults to zero with it.
func MinHold(d time.Duration) LockOption { return lockOption(func(o *lockOptions) { o.minHold = d }) }

// MaxHold cancels the lock's context with [ErrMaxHold] this long after the grant. Unless its holder releases it
// sooner, the lock is freed after the session's lock delay. The work of [Client.WithLock] gets at least 5 s.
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
	*want
	client      *Client
	path        string
	ownsSession bool
	mayExist    bool // whether a request may have created it on the server
	mayProbe    bool // whether the next call of its wait may name the claims of other goroutines
	entries     []listedClaim
	clusterID   string // of the response that granted it
	forgetGrant func()
	ctx         leaseContext
	untrack     func(cause error)
	work        workContext // only for WithLock
	grantedAt   time.Duration
	inUse       atomic.Bool // whether the program has got it, and has not released it
	ended       chan struct{}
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
func (c *claim) Release() error {
	defer c.forgetGrant()
	return c.end(c.session.transport.timeout)
}

func (c *claim) end(timeout time.Duration) error {
	c.untrack(ErrReleased)
	c.tellWork()
	c.inUse.Store(false)
	c.client.wants.remove(c.want)
	if c.ownsSession {
		c.forget() // or closing the session would wait for it
		return c.session.close(ErrReleased, timeout)
	}
	defer c.forget()
	if !c.mayExist {
		return nil
	}
	return c.session.release(c.path, timeout)
}

// forget removes the claim from its session.
func (c *claim) forget() {
	if _, present := c.session.claims.LoadAndDelete(c); present {
		close(c.ended)
		c.session.wakeWaiters()
	}
}

func (c *claim) holdLeft() time.Duration { return c.maxHold - (c.client.now() - c.grantedAt) }

// checkTime cancels the context if the lease or the maximum hold has ended.
func (c *claim) checkTime() {
	if c.session.lease.remaining() > 0 && c.maxHold > 0 && c.holdLeft() <= 0 {
		c.untrack(ErrMaxHold)
	}
}

// supervise waits for the end of a grant, and does what its holder cannot be relied on to do.
func (c *claim) supervise() {
	for c.maxHold > 0 && c.ctx.Err() == nil {
		sleep(c.ctx, min(c.holdLeft(), clockCheckInterval))
	}
	<-c.ctx.Done()
	c.tellWork()
	c.client.wants.remove(c.want)
	switch cause := context.Cause(c.ctx); cause {
	case ErrReleased, ErrClosed:
		// The holder of a handle need not release it after closing its session.
		if !c.scoped {
			c.forgetGrant()
		}
	case ErrRevoked:
		c.forget()
		if c.ownsSession {
			c.session.lease.end(cause)
		}
		// The other locks in the session of a forced claim were not forced, and expire with it.
		if c.ownsSession || context.Cause(c.session.ctx) != ErrRevoked {
			c.releaseForced()
		}
	case ErrSessionEnded:
		if c.session.wasForced.Load() {
			c.releaseForced()
		}
	case ErrMaxHold:
		if c.ownsSession {
			c.session.lease.dismiss(cause)
		}
		grace := c.session.lockDelay
		if c.scoped {
			grace = max(grace, workGrace)
		}
		select {
		case <-c.ended:
		case <-time.After(grace):
			_ = c.end(c.session.transport.timeout) // after a failure, the claim expires or the session keeps trying
		}
	}
}

// releaseForced opens the lock of a forced claim, which stays closed until then. WithLock does so after its work.
func (c *claim) releaseForced() {
	if c.scoped {
		return
	}
	defer c.client.delayClose()()
	_ = c.session.release(c.path, cleanUpTimeout) // after a failure, the lock opens when the TTL has passed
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
	held, err := c.acquisition(options, "locks", name, "claims").run(ctx)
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

// Downgrade turns an exclusive lock into a shared one without a gap, and keeps its token and context. Finish all
// writes first: other readers may be admitted even if the call fails. It is safe to repeat.
func (l *Lock) Downgrade(ctx context.Context) error {
	if l.ctx.Err() != nil {
		return &Error{Applied: AppliedNo, cause: context.Cause(l.ctx)}
	}
	client := l.client
	_, err := client.call(ctx, request{method: http.MethodPost, path: l.path + "/downgrade", hedge: overdueAfter})
	if errors.Is(err, Code("claim-ended")) {
		l.untrack(ErrRevoked)
	}
	if err == nil || errors.Is(err, ErrOutcomeUnknown) {
		name := lockName{namespace: client.namespace, lock: l.entries[0].Lock}
		client.wants.update(func() { l.locks[name] = Shared() })
		l.session.wakeWaiters()
	}
	return err
}

// workContext is the context of the work in WithLock.
type workContext struct {
	context.Context
	cancel context.CancelCauseFunc
}

// newWorkContext returns a child of the caller's context, which ends with the lock too. The lease does not cancel
// it directly: that would call into the caller's context, which may need the mutex of the same lease.
func (c *claim) newWorkContext(caller context.Context) workContext {
	child, cancel := context.WithCancelCause(caller)
	check := func() {
		_ = caller.Err() // makes an outer lock check its lease
		c.tellWork()
	}
	return workContext{leaseContext{c.mark(child, c.cancelledBy), check}, cancel}
}

// tellWork cancels the work of WithLock if the lock has ended.
func (c *claim) tellWork() {
	if c.work.cancel != nil && c.ctx.Err() != nil {
		c.work.cancel(context.Cause(c.ctx))
	}
}

// WithLock runs work while it holds a lock, and releases the lock when work returns or panics. The context
// of work is a child of ctx, with its deadline and values, and is also cancelled when the lock is lost. The result
// joins the error of work with the cause of any loss. A failed release is only logged, because the work is done
// and the lock becomes free anyway.
func (c *Client) WithLock(ctx context.Context, name string, work func(context.Context, *Lock) error, options ...LockOption) error {
	a := c.acquisition(options, "locks", name, "claims")
	a.scoped = true
	held, err := a.run(ctx)
	if err != nil {
		return err
	}
	lock := &Lock{held}
	defer func() {
		if err := lock.Release(); err != nil {
			c.warn("cannot release the lock", "lock", name, "error", err)
		}
	}()
	err = work(lock.work.Context, lock)
	// Closing the session also gives ErrReleased, but it takes the lock from work that has not released it.
	if lock.ctx.Err() != nil && (context.Cause(lock.ctx) != ErrReleased || lock.inUse.Load()) {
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
		fields["name"] = name
		a.locks[lockName{namespace: c.namespace, lock: name}] = locks[name]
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
