package holdfast

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"sync/atomic"
	"time"
)

const (
	waitMax        = time.Hour // the server's limit for one request
	cleanUpTimeout = 5 * time.Second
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
	State    string `json:"state"`
	Token    uint64 `json:"fencing_token"`
	Position int    `json:"position"`
	Locks    []struct {
		Name  string `json:"name"`
		Token uint64 `json:"fencing_token"`
	} `json:"locks"`
}

func (a acquisition) run(ctx context.Context) (*claim, error) {
	if a.session != nil && a.ttl != 0 {
		return nil, invalid("TTL and InSession exclude each other")
	}
	if a.wait < 0 || a.wait > waitMax {
		return nil, invalid("a wait must be between 0 and %v; without Wait, only the context limits it", waitMax)
	}
	if err := (&request{path: a.path(a.parent...)}).validate(); err != nil {
		return nil, err
	}
	if a.minHold < 0 || a.maxHold < 0 || a.minHold > 0 && a.parent[0] != "locks" {
		return nil, invalid("a hold time is negative, or MinHold is not for a single lock")
	}
	a.waitEnd = time.Now().Add(a.wait)
	for {
		c, err := a.newClaim(ctx)
		if err != nil {
			return nil, err
		}
		if err = a.hold(ctx, c); err == nil {
			close(c.settled)
			return c, nil
		}
		withdrawal := c.end(min(cleanUpTimeout, a.timeout))
		close(c.settled)
		if withdrawal != nil {
			a.warn("cannot withdraw the claim", "path", c.path, "error", withdrawal)
		} else if stopped := a.stopped(ctx); stopped != nil {
			return nil, &Error{Applied: AppliedNo, cause: stopped}
		}
		// A waiter holds nothing, so it can queue again if its session did not survive an outage.
		if !c.ownsSession || context.Cause(c.session.Context()) != ErrLeaseExpired || !a.hasTime() {
			return nil, err
		}
	}
}

func (a acquisition) hasTime() bool { return !a.limited || time.Until(a.waitEnd) > 0 }

// newClaim puts a claim at the end of its session's queue, without sending it.
func (a acquisition) newClaim(ctx context.Context) (c *claim, err error) {
	c = &claim{client: a.Client, id: randomID(), ownsSession: a.session == nil, untrack: func(error) {}, ended: make(chan struct{})}
	c.path = a.path(a.parent...) + "/" + c.id
	if c.ownsSession {
		if a.session, err = a.NewSession(ctx, SessionOptions{TTL: a.ttl}); err != nil {
			return nil, err
		}
	}
	c.want = &want{
		lockOptions: a.lockOptions,
		locks:       a.locks,
		goroutine:   goroutineID(),
		cancelledBy: cancellers(ctx),
		settled:     make(chan struct{}),
		wake:        make(chan struct{}, 1),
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

	startedAt := a.now()
	err := a.awaitGrant(ctx, c)
	// Below cluster level 5, a minimum hold is a request of its own.
	separateHold := a.minHold > 0 && (errors.Is(err, Code("invalid-field")) || errors.Is(err, Code("not-caught-up")))
	if separateHold {
		a.minHold = 0
		err = a.awaitGrant(ctx, c)
	}
	if err != nil {
		return err
	}
	c.track(caller)
	if separateHold {
		body := encode(map[string]any{"min_hold_ms": milliseconds(c.minHold)})
		r := request{method: http.MethodPost, path: c.path + "/hold", header: jsonHeader(), body: body, hedge: a.hedgeAfter(overdueAfter)}
		if _, err := a.call(ctx, r); err != nil {
			return err
		}
	}
	// A response that took long may describe a grant that has been revoked since.
	if a.now()-startedAt > hedgeDelay {
		if err := c.session.renew(ctx, false); err != nil {
			return err
		}
	}
	// Close cancels first and then looks for claims in use, so in this order one of the two sees the other.
	c.inUse.Store(true)
	if c.ctx.Err() != nil {
		return &Error{Applied: AppliedYes, cause: context.Cause(c.ctx)}
	}
	c.grantedAt = a.now()
	c.ctx.check = c.checkTime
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
	c.ctx, c.untrack = c.session.lease.track(context.WithValue(caller, c.want, true), c.entries)
	c.client.wants.update(func() { c.held = c.ctx.Context.Done() })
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
			return nil
		}
		if view.State != "queued" || a.limited {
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
		if ahead := a.wants.ahead(c.want, patient); ahead != nil {
			changed = ahead.settled
		} else {
			var e *Error
			reply, err := a.call(ctx, a.request(c))
			failed := errors.As(err, &e)
			// Only a definite rejection leaves no claim behind that could still be granted.
			c.mayExist = c.mayExist || a.waits() || !failed || e.Applied != AppliedNo
			if !failed || e.Code != ErrWouldDeadlock || a.wants.isInCycle(c.want, e.problem) {
				return reply, err
			}
		}
		if !a.waits() {
			return nil, refused(ErrLockHeld, http.StatusConflict, "another user of the session waits for the lock")
		}
		if !patient {
			return nil, refused(ErrWaitTimeout, http.StatusRequestTimeout, "the lock was not acquired in time")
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

func (a acquisition) request(c *claim) request {
	if !a.limited {
		a.wait, a.waitEnd = waitMax, time.Now().Add(waitMax)
	}
	body := func() ([]byte, time.Duration) {
		// A wait that shrank to zero would fail as lock-held instead of wait-timeout.
		wait := min(a.wait, max(time.Until(a.waitEnd), time.Millisecond))
		fields := map[string]any{"session": c.session.id, "wait_ms": milliseconds(wait), "keep_waiting": !a.limited}
		if a.label != "" {
			fields["label"] = a.label
		}
		if a.minHold > 0 {
			fields["min_hold_ms"] = milliseconds(a.minHold)
		}
		maps.Copy(fields, a.fields)
		return encode(fields), wait
	}
	_, wait := body()
	var hedges atomic.Int64
	return request{
		method: http.MethodPut, path: c.path, header: jsonHeader(), waitingBody: body, timeout: a.timeout + wait,
		hedge: func(ctx context.Context, _ int) int {
			a.awaitOverdue(ctx, c.path)
			// The read has just succeeded there. Every second hedge moves on, because a node may only serve reads.
			if hedges.Add(1)%2 == 0 {
				return a.next(int(a.current.Load()))
			}
			return int(a.current.Load())
		},
	}
}

// awaitOverdue returns when the cluster has no reason to withhold its response. A node that holds a waiting
// request is as silent as a frozen one, and only reading the claim tells them apart.
func (a acquisition) awaitOverdue(ctx context.Context, path string) {
	var view claimView
	for sleep(ctx, overdueAfter*time.Duration(1+max(view.Position, 0)/100)) {
		reply, err := a.call(ctx, request{method: http.MethodGet, path: path, hedge: a.hedgeAfter(hedgeDelay)})
		if errors.Is(err, Code("claim-not-found")) {
			return
		}
		if err == nil && reply.decode(&view) == nil && (view.State != "queued" || time.Since(a.waitEnd) > overdueAfter) {
			return
		}
	}
}
