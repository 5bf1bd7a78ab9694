package holdfast

import (
	"context"
	"errors"
	"maps"
	"net/http"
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
	locks   map[lockName]Mode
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
		c := &claim{id: randomID(), session: a.session, ownsSession: a.session == nil}
		c.path = a.path(a.parent...) + "/" + c.id
		var err error
		if c.ownsSession {
			if c.session, err = a.NewSession(ctx, SessionOptions{TTL: a.ttl}); err != nil {
				return nil, err
			}
		}
		c.want, c.unwant = a.wants.add(a.locks, a.scoped)
		if err = a.hold(ctx, c); err == nil {
			context.AfterFunc(c.ctx, c.unwant)
			return c, nil
		}
		c.unwant()
		// Only a definite rejection leaves no claim behind that could still be granted.
		var e *Error
		if c.ownsSession || a.waits() || c.untrack != nil || !errors.As(err, &e) || e.Applied != AppliedNo {
			if err := c.end(min(cleanUpTimeout, a.timeout)); err != nil {
				a.warn("cannot withdraw the claim", "path", c.path, "error", err)
			} else if stopped := a.stopped(ctx); stopped != nil {
				return nil, &Error{Applied: AppliedNo, cause: stopped}
			}
		}
		// A waiter holds nothing, so it can queue again if its session did not survive an outage.
		if !c.ownsSession || context.Cause(c.session.Context()) != ErrLeaseExpired || a.limited && time.Until(a.waitEnd) <= 0 {
			return nil, err
		}
	}
}

func (a acquisition) waits() bool { return !a.limited || a.wait > 0 }

// hold requests the claim until it is granted, and ties it to the lease of its session.
func (a acquisition) hold(caller context.Context, c *claim) error {
	lease := c.session.lease
	ctx, cancel := context.WithCancelCause(caller)
	defer cancel(nil)
	defer context.AfterFunc(lease.ctx, func() { cancel(context.Cause(lease.ctx)) })()
	if lease.remaining() == 0 {
		return &Error{Applied: AppliedNo, cause: context.Cause(lease.ctx)}
	}

	startedAt := a.now()
	view := claimView{State: "queued"}
	nested := a.waits() && a.wants.isNested(caller, c.want)
	if nested {
		a.wait, a.limited = 0, true
	}
	for view.State == "queued" {
		reply, err := a.callInTurn(ctx, c)
		if nested && errors.Is(err, ErrLockHeld) {
			return &Error{Applied: AppliedNo, Code: ErrWouldDeadlock, Status: http.StatusConflict, Detail: "the caller already holds this lock, and would wait for itself"}
		}
		if err == nil {
			view = claimView{}
			err = reply.decode(&view)
		}
		if err != nil {
			return err
		}
		if c.entries = a.entries(view); view.State == "held" && c.entries != nil {
			break
		}
		if view.State != "queued" || a.limited {
			return reply.malformed("the claim is not held as requested")
		}
	}
	for i := range c.entries {
		c.entries[i].Namespace, c.entries[i].Claim, c.entries[i].State = a.namespace, c.id, "held"
	}
	a.wants.grant(c.want)
	c.ctx, c.untrack = lease.track(context.WithValue(caller, c.want, true), c.entries)
	if a.minHold > 0 {
		body := encode(map[string]any{"min_hold_ms": milliseconds(a.minHold)})
		if _, err := a.call(ctx, request{method: http.MethodPost, path: c.path + "/hold", header: jsonHeader(), body: body}); err != nil {
			return err
		}
	}
	// A response that took long may describe a grant that has been revoked since.
	if a.now()-startedAt > hedgeDelay {
		if err := c.session.renew(ctx, false); err != nil {
			return err
		}
	}
	if c.ctx.Err() != nil {
		return &Error{Applied: AppliedYes, cause: context.Cause(c.ctx)}
	}
	if c.ownsSession {
		context.AfterFunc(c.ctx, func() { lease.end(context.Cause(c.ctx)) })
	}
	if a.maxHold > 0 {
		// After a failed release, the claim expires or the session keeps trying.
		timer := time.AfterFunc(a.maxHold, func() { c.untrack(ErrMaxHold); _ = c.Release() })
		context.AfterFunc(c.ctx, func() { timer.Stop() })
	}
	return nil
}

// callInTurn sends the request, and repeats it while only other users of the session are in its way.
func (a acquisition) callInTurn(ctx context.Context, c *claim) (*response, error) {
	for rounds := 0; ; rounds++ {
		var e *Error
		reply, err := a.call(ctx, a.request(c))
		if !errors.As(err, &e) || e.Code != ErrWouldDeadlock || a.wants.isInCycle(ctx, c.want, e.problem) {
			return reply, err
		}
		if !a.limited {
			a.waitEnd = time.Now().Add(waitMax)
		}
		if a.wants.awaitTurn(ctx, c.want, a.waitEnd, rounds); a.limited && time.Until(a.waitEnd) <= 0 {
			return nil, &Error{Applied: AppliedNo, Code: ErrWaitTimeout, Status: http.StatusRequestTimeout, Detail: "the lock was not acquired in time"}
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
		maps.Copy(fields, a.fields)
		return encode(fields), wait
	}
	_, wait := body()
	return request{
		method: http.MethodPut, path: c.path, header: jsonHeader(), waitingBody: body, timeout: a.timeout + wait,
		hedge: func(ctx context.Context, _ int) int {
			a.awaitOverdue(ctx, c.path)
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
