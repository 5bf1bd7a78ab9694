package holdfast

import (
	"context"
	"errors"
	"net/http"
	"time"
)

const (
	cleanUpTimeout = 5 * time.Second
	longWait       = 10 * time.Second
)

// acquisition is a request for a lock, a lock set or the leadership of an election.
type acquisition struct {
	*Client
	lockOptions
	parent []string       // the path of the claim, without its id
	fields map[string]any // the part of the body that depends on the kind
	// entries returns what a keepalive lists for a grant, or nil if the grant is not what was requested.
	entries func(claimView) []listedClaim
	waitEnd time.Time
	locks   lockModes
}

// claimView is the state of a claim or lock set.
type claimView struct {
	State string `json:"state"`
	Token uint64 `json:"fencing_token"`
	Locks []struct {
		Name  string `json:"name"`
		Token uint64 `json:"fencing_token"`
	} `json:"locks"`
}

func (a acquisition) run(ctx context.Context) (*claim, error) {
	if a.session != nil && a.ttl != 0 {
		return nil, invalid("TTL and InSession exclude each other")
	}
	if a.wait < 0 {
		return nil, invalid("a wait is negative; without Wait, only the context limits it")
	}
	if err := (&request{path: a.path(a.parent...)}).validate(); err != nil {
		return nil, err
	}
	if a.minHold < 0 || a.maxHold < 0 || a.minHold > 0 && a.parent[0] != "locks" {
		return nil, invalid("a hold time is negative, or MinHold is not for a single lock")
	}
	a.waitEnd = time.Now().Add(a.wait)
	for ends := 0; ; ends++ {
		isLast := !a.hasTime()
		c, hasEnded, err := a.queueOnce(ctx)
		if !hasEnded || isLast {
			return c, err
		}
		// A waiter holds nothing, so it can queue again.
		a.pause(ctx, ends)
		if stopped := a.stopped(ctx); stopped != nil {
			return nil, &Error{Applied: AppliedNo, cause: stopped}
		}
	}
}

// queueOnce acquires with new ids. After an error, hasEnded reports whether other ids may succeed.
func (a acquisition) queueOnce(ctx context.Context) (held *claim, hasEnded bool, err error) {
	c, err := a.newClaim(ctx)
	if err != nil {
		return nil, false, err
	}
	// This is deferred so that a panic in the program's logger or context leaves no claim behind either.
	defer func() {
		defer close(c.settled)
		if held != nil {
			return
		}
		if withdrawal := c.end(min(cleanUpTimeout, a.timeout)); withdrawal != nil {
			a.warn("cannot withdraw the claim", "path", c.path, "error", withdrawal)
		} else if stopped := a.stopped(ctx); stopped != nil {
			err = &Error{Applied: AppliedNo, cause: stopped}
		}
	}()
	if err := a.hold(ctx, c); err != nil {
		return nil, a.stopped(ctx) == nil && c.hasEnded(err), err
	}
	return c, false, nil
}

// hasEnded reports whether err is the end of the claim, or of a session that the client has created for it.
func (c *claim) hasEnded(err error) bool {
	if c.session.ctx.Err() != nil || isSessionGone(err) {
		return c.ownsSession && context.Cause(c.session.ctx) != ErrClosed
	}
	return errors.Is(err, Code("claim-ended")) || errors.Is(err, ErrRevoked)
}

// newClaim puts a claim at the end of its session's queue, without sending it.
func (a acquisition) newClaim(ctx context.Context) (*claim, error) {
	c := &claim{client: a.Client, ownsSession: a.session == nil, untrack: func(error) {}, ended: make(chan struct{})}
	c.want = &want{
		lockOptions: a.lockOptions,
		id:          randomID(),
		locks:       a.locks,
		cancelledBy: cancellers(ctx),
		settled:     make(chan struct{}),
		wake:        make(chan struct{}, 1),
	}
	c.path = a.path(a.parent...) + "/" + c.id
	if c.ownsSession {
		// The claim's first request creates the session. One from ttl_ms would not do: the program can put other locks into
		// it, and a forced release of the claim would then free them all before their holders know.
		c.session = a.describeSession(SessionOptions{TTL: a.ttl})
		if c.session.ttl <= 2*leaseMargin {
			// Such a lease would end before the claim is sent. The server's error names the limits of a TTL.
			if err := c.session.create(ctx); err != nil {
				return nil, err
			}
		}
		if err := c.session.start(ctx, a.now(), false); err != nil {
			return nil, err
		}
	}
	c.session.claims.Store(c, nil)
	a.wants.update(func() { a.wants.all = append(a.wants.all, c.want) })
	return c, nil
}

// hold gets the claim granted, and ties it to the lease of its session.
func (a acquisition) hold(caller context.Context, c *claim) error {
	session := c.session.ctx
	if session.Err() != nil {
		return &Error{Applied: AppliedNo, cause: context.Cause(session)}
	}
	ctx, cancel := context.WithCancelCause(caller)
	defer cancel(nil)
	defer context.AfterFunc(session, func() { cancel(context.Cause(session)) })()
	defer time.AfterFunc(time.Second, func() { a.warnIfNested(caller, c.want) }).Stop()
	if !c.ownsSession {
		defer time.AfterFunc(longWait, func() { a.warnIfUnchecked(c.want) }).Stop()
	}

	startedAt := a.now()
	if err := a.awaitGrant(ctx, c); err != nil {
		return err
	}
	c.track(caller)
	// A response that took long may describe a grant that has been revoked since, and a lease must not start half over.
	if now := a.now(); now-startedAt > hedgeDelay || c.ownsSession && now-c.session.lease.renewedAt() > c.session.ttl/3 {
		if err := a.outlastOutage(ctx, func() error { return c.session.renew(ctx, false) }); err != nil {
			return err
		}
	}
	c.session.lease.start()
	// Close cancels first and then looks for claims in use, so in this order one of the two sees the other.
	c.inUse.Store(true)
	if c.ctx.Err() != nil {
		return &Error{Applied: AppliedYes, cause: context.Cause(c.ctx)}
	}
	c.grantedAt = a.now()
	c.ctx.check = c.checkTime
	if c.scoped {
		c.work = c.newWorkContext(caller)
	}
	c.forgetGrant = a.grants.record(c.entries, c.clusterID)
	go c.supervise()
	return nil
}

// track gives a granted claim its context.
func (c *claim) track(caller context.Context) {
	for i := range c.entries {
		c.entries[i].Namespace = c.client.namespace
		c.entries[i].Claim = c.id
		c.entries[i].State = "held"
	}
	c.ctx, c.untrack = c.session.lease.track(caller, c.entries)
	c.ctx.Context = c.mark(c.ctx.Context, nil)
	c.client.wants.update(func() { c.held = true })
}

// awaitGrant requests the claim until it is held.
func (a acquisition) awaitGrant(ctx context.Context, c *claim) error {
	var refusal error
	if a.waits() && a.wants.isNested(c.want) {
		// The server is still asked, because the outer lock may be lost already.
		refusal = a.nestingError(ctx)
		a.wait = 0
		a.limited = true
	}
	for {
		mayStayQueued := a.hasTime()
		reply, err := a.callInTurn(ctx, c)
		if refusal != nil && errors.Is(err, ErrLockHeld) {
			return refusal
		}
		var view claimView
		if err == nil {
			err = reply.decode(&view)
		}
		if err != nil {
			return err
		}
		if c.entries = a.entries(view); view.State == "held" && c.entries != nil {
			c.clusterID = reply.clusterID()
			return nil
		}
		if view.State != "queued" || !mayStayQueued {
			return reply.malformed("the claim is not held as requested")
		}
	}
}

// nestingError also matches the errors in which the wait could have ended, for programs that handle only those.
func (a acquisition) nestingError(ctx context.Context) error {
	err := refused(ErrWouldDeadlock, http.StatusConflict, "the caller already holds this lock, and would wait for itself")
	deadline, hasDeadline := ctx.Deadline()
	if a.limited || hasDeadline {
		err.cause = ErrWaitTimeout
	}
	if hasDeadline && (!a.limited || deadline.Before(a.waitEnd)) {
		err.cause = errors.Join(err.cause, context.DeadlineExceeded)
	}
	return err
}

func refused(code Code, status int, detail string) *Error {
	return &Error{Applied: AppliedNo, Code: code, Status: status, Detail: detail}
}

// callInTurn sends the request after the earlier waiters of its session, and repeats it while only other users of
// the session are in its way. The server does not queue a session behind itself.
func (a acquisition) callInTurn(ctx context.Context, c *claim) (*response, error) {
	for {
		changed := c.wake
		patient := a.waits() && a.hasTime()
		// A claim that may be queued on the server has had its turn, and only a request shows its grant.
		if ahead := a.wants.ahead(c.want, patient); ahead != nil && !c.mayExist {
			changed = ahead.settled
		} else {
			var reply *response
			err := a.outlastOutage(ctx, func() (err error) {
				reply, err = a.put(ctx, c)
				return err
			})
			var e *Error
			if !errors.As(err, &e) || e.Code != ErrWouldDeadlock || a.wants.isInCycle(c.want, e.problem) {
				return reply, err
			}
		}
		if !a.waits() {
			return nil, refused(ErrLockHeld, http.StatusConflict, "another user of the session waits for the lock")
		}
		if !patient {
			return nil, waitTimeout()
		}
		// A cycle can also form or dissolve in other processes.
		pause := time.Second
		if a.limited {
			pause = min(pause, time.Until(a.waitEnd))
		}
		select {
		case <-changed:
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, &Error{Applied: AppliedNo, cause: a.stopped(ctx)}
		}
	}
}
