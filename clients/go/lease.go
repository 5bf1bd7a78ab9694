package holdfast

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// leaseMargin is subtracted from every lease, as is 1 % of its TTL for clock drift.
	leaseMargin = 10 * time.Millisecond
	// Timers stop during a suspend, so a long sleep reads the lease clock this often.
	clockCheckInterval = 250 * time.Millisecond
)

// lease is the time for which a session is certain to be alive. The server counts the TTL from when it
// received a keepalive, so a lease that is counted from when that keepalive was sent ends first.
//
// The lease of a session that the client has created for a wait does not run until the grant. Before that, no work
// depends on it, and the cluster keeps the session and its place in the queue through an outage of any length.
type lease struct {
	*transport
	usable time.Duration
	ctx    leaseContext
	cancel context.CancelCauseFunc

	mutex     sync.Mutex
	isRunning bool
	expiresAt time.Duration
	grants    map[*grant]struct{}
	dismissed error // why it takes no more grants
}

// grant is a held claim, which every later keepalive must list.
type grant struct {
	entries []listedClaim // one for each lock
	knownAt time.Duration
	cancel  context.CancelCauseFunc
}

// listedClaim is a claim as a keepalive response lists it.
type listedClaim struct {
	Namespace string `json:"namespace"`
	Lock      string `json:"lock"`
	Election  string `json:"election"`
	Claim     string `json:"claim"`
	State     string `json:"state"`
	Token     uint64 `json:"fencing_token"`
}

// leaseContext checks the lease whenever it is asked. A process that resumes from a pause therefore sees
// the loss at once, before any timer has fired.
type leaseContext struct {
	context.Context
	check func()
}

func (c leaseContext) Done() <-chan struct{} {
	c.check()
	return c.Context.Done()
}

func (c leaseContext) Err() error {
	c.check()
	return c.Context.Err()
}

func newLease(ctx context.Context, t *transport, ttl, sentAt time.Duration, isRunning bool) *lease {
	l := &lease{transport: t, usable: ttl - ttl/100 - leaseMargin, isRunning: isRunning, grants: map[*grant]struct{}{}}
	l.expiresAt = sentAt + l.usable
	l.ctx, l.cancel = l.newContext(ctx)
	go func() {
		for left := l.remaining(); left > 0; left = l.remaining() {
			sleep(l.ctx, min(left, clockCheckInterval))
		}
	}()
	return l
}

func (l *lease) newContext(values context.Context) (leaseContext, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(values))
	return leaseContext{ctx, func() { l.remaining() }}, cancel
}

// start makes the lease run, from the last renewal.
func (l *lease) start() {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.isRunning = true
}

// remaining returns the time left, and ends the lease if there is none. Zero is final.
func (l *lease) remaining() time.Duration {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.remainingLocked()
}

// isAtRisk reports whether the lease is running, so that a failed keepalive can end it.
func (l *lease) isAtRisk() bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.isRunning && l.remainingLocked() > 0
}

// renewedAt returns the send time of the request that renewed it last.
func (l *lease) renewedAt() time.Duration {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.expiresAt - l.usable
}

func (l *lease) remainingLocked() time.Duration {
	left := l.usable
	if l.isRunning {
		left = l.expiresAt - l.now()
	}
	if left <= 0 {
		l.endLocked(ErrLeaseExpired)
	} else if l.open.Err() != nil {
		l.endLocked(ErrClosed)
	}
	if l.ctx.Context.Err() != nil {
		return 0
	}
	return left
}

// end ends the lease and its grants. The first cause stays.
func (l *lease) end(cause error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.remainingLocked()
	l.endLocked(cause)
}

func (l *lease) endLocked(cause error) {
	l.dismissLocked(cause)
	l.cancel(cause)
}

// dismiss ends all present and future grants. The lease goes on, and covers the time that their work needs to stop.
func (l *lease) dismiss(cause error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.remainingLocked()
	l.dismissLocked(cause)
}

func (l *lease) dismissLocked(cause error) {
	l.dismissed = cmp.Or(l.dismissed, cause)
	for g := range l.grants {
		g.cancel(cause)
	}
	clear(l.grants)
}

// renew records a successful keepalive, and ends the grants that it does not list.
func (l *lease) renew(sentAt time.Duration, claims []listedClaim) {
	listed := make(map[listedClaim]bool, len(claims))
	for _, claim := range claims {
		listed[claim] = true
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.remainingLocked() == 0 {
		return
	}
	l.expiresAt = max(l.expiresAt, sentAt+l.usable)
	for g := range l.grants {
		// A keepalive that was sent earlier may have been processed before the grant.
		if g.knownAt <= sentAt && slices.ContainsFunc(g.entries, func(e listedClaim) bool { return !listed[e] }) {
			g.cancel(ErrRevoked)
			delete(l.grants, g)
		}
	}
}

// track returns a context that ends with the lease or the claim, and a function that ends it.
func (l *lease) track(values context.Context, entries []listedClaim) (leaseContext, func(cause error)) {
	ctx, cancel := l.newContext(values)
	g := &grant{entries, l.now(), cancel}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.remainingLocked() == 0 || l.dismissed != nil {
		cancel(l.dismissed)
	} else {
		l.grants[g] = struct{}{}
	}
	return ctx, func(cause error) {
		l.mutex.Lock()
		defer l.mutex.Unlock()
		l.remainingLocked()
		cancel(cause)
		delete(l.grants, g)
	}
}
