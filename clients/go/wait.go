package holdfast

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"time"
)

// callWaitMax is the longest wait of one call. A proxy cuts a silent request off, and a frozen node is as silent as one
// that waits.
const callWaitMax = 5 * time.Second

// firstWaitMax is the longest wait of the first of several calls, so that a frozen node does not delay a free lock for long.
const firstWaitMax = time.Second

func (a acquisition) hasTime() bool { return !a.limited || time.Until(a.waitEnd) > 0 }

// put makes one call of a wait. All have the same claim id, which keeps the claim's place.
func (a acquisition) put(ctx context.Context, c *claim) (*response, error) {
	reply, err := a.call(ctx, a.request(c))
	c.session.noteAttempt(err)
	var e *Error
	failed := errors.As(err, &e)
	// Only a definite rejection of every attempt leaves no claim behind that could still be granted.
	c.mayExist = c.mayExist || !failed || e.Applied != AppliedNo
	if err == nil {
		c.session.markCreated(reply)
	}
	if failed && e.Code == "claim-ended" && e.reason == "timed-out" {
		return nil, waitTimeout() // the response that said so was lost
	}
	return reply, err
}

func (a acquisition) request(c *claim) request {
	r := request{method: http.MethodPut, path: c.path, header: jsonHeader(), hedge: overdueAfter, continues: c.mayExist}
	fields := map[string]any{"session": c.session.id}
	if !c.session.isCreated() {
		fields["new_session"] = c.session.settings
	}
	if a.waits() {
		now, longest := time.Now(), min(callWaitMax, c.session.ttl/3)
		if !c.session.isCreated() {
			// A call that only queues shows soonest that a node is frozen.
			longest = time.Millisecond
		}
		isLast := a.limited && !now.Add(longest).Before(a.waitEnd)
		switch {
		case isLast:
			r.waitEnd = a.waitEnd
		case c.mayExist:
			r.waitEnd = now.Add(longest)
		default:
			r.waitEnd = now.Add(min(longest, firstWaitMax))
		}
		fields["keep_waiting"] = !isLast
		if !c.ownsSession {
			ids := a.wants.holding(c.want, false)
			// Goroutines behind this wait can give up at any time, so their claims are named only for an instant.
			all := ids
			if c.mayProbe && !isLast {
				all = a.wants.holding(c.want, true)
			}
			if c.mayProbe = len(all) <= len(ids); !c.mayProbe {
				ids, r.waitEnd = all, now.Add(time.Millisecond)
			}
			fields["holding"] = ids
		}
	}
	if a.label != "" {
		fields["label"] = a.label
	}
	if a.minHold > 0 {
		fields["min_hold_ms"] = milliseconds(a.minHold)
	}
	maps.Copy(fields, a.fields)
	r.waitingBody = func(wait time.Duration) []byte {
		sent := maps.Clone(fields)
		sent["wait_ms"] = milliseconds(wait)
		return encode(sent)
	}
	return r
}

func waitTimeout() *Error {
	return refused(ErrWaitTimeout, http.StatusRequestTimeout, "the lock was not acquired in time")
}

// outlastOutage repeats a call while the cluster cannot serve it and the wait has time left.
func (a acquisition) outlastOutage(ctx context.Context, call func() error) error {
	for failures := 0; ; failures++ {
		err := call()
		if !isOutage(err) || !a.hasTime() || a.stopped(ctx) != nil {
			return err
		}
		if failures == 0 {
			a.warnAlways("the cluster is unavailable, and the wait for a lock goes on", "waits_at", a.place, "error", err)
		}
		a.pause(ctx, failures)
	}
}

// isOutage reports whether a call has failed for a reason that does not end a wait.
func isOutage(err error) bool {
	var e *Error
	return errors.As(err, &e) && (e.isIndefinite && !e.isMisconfigured || e.Status >= 500)
}

// pause sleeps before the next call, unless ctx is done or the client is closed.
func (a acquisition) pause(ctx context.Context, failures int) {
	select {
	case <-time.After(jitter(backoff(failures))):
	case <-ctx.Done():
	case <-a.open.Done():
	}
}
