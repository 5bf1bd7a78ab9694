package holdfast

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	keepalivesMax   = 256 // the server's limit of sessions in one request
	sessionCallsMax = 8   // concurrent calls when many sessions each need their own
)

// renewer keeps all sessions of a client alive. A session is in at most one of its calls at a time, so an
// outage does not add calls.
type renewer struct {
	*transport
	mutex    sync.Mutex
	sessions map[*Session]*renewal
	sealed   bool
	ownCalls int
	timer    *time.Timer
}

// renewal is a session's place in the schedule.
type renewal struct {
	*Session
	dueAt    time.Duration
	inFlight bool
	omitted  bool // whether a node has responded to the shared keepalive without renewing it
}

// period is less than a third of the TTL, which leaves time to learn that a session needs its own keepalive.
func (s *Session) period() time.Duration { return s.ttl * 3 / 10 }

// add renews a session until its lease ends. It reports false if the client is closing.
func (r *renewer) add(s *Session) (added bool) {
	r.update(func() {
		added = !r.sealed
		r.sessions[s] = &renewal{Session: s, dueAt: s.lease.renewedAt() + s.period()}
	})
	context.AfterFunc(s.lease.ctx, func() {
		r.update(func() { delete(r.sessions, s) })
	})
	return added
}

// seal refuses further sessions, and returns those that exist.
func (r *renewer) seal() []*Session {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.sealed = true
	return slices.Collect(maps.Keys(r.sessions))
}

// update changes the schedule, starts the calls that are due, and sets the timer for the next.
func (r *renewer) update(change func()) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	change()
	if len(r.sessions) == 0 || r.open.Err() != nil {
		return
	}
	now := r.now()
	pause := clockCheckInterval
	shortestTTL := time.Hour
	var nextTurn time.Duration
	var own []*renewal
	for _, s := range r.sessions {
		shortestTTL = min(shortestTTL, s.ttl)
		switch {
		case s.inFlight:
		case s.dueAt > now:
			pause = min(pause, s.dueAt-now)
		case s.omitted || len(r.sessions) == 1:
			own = append(own, s)
		default:
			nextTurn = max(nextTurn, now+s.period())
		}
	}
	if nextTurn != 0 {
		r.startShared(nextTurn)
	}
	// The lease that ends first goes first.
	slices.SortFunc(own, func(a, b *renewal) int { return cmp.Compare(a.dueAt+a.ttl*2/3, b.dueAt+b.ttl*2/3) })
	for _, s := range own[:min(len(own), sessionCallsMax-r.ownCalls)] {
		s.inFlight = true
		r.ownCalls++
		go r.renewOwn(s, shortestTTL)
	}
	if r.timer == nil {
		r.timer = time.AfterFunc(pause, func() { r.update(func() {}) })
	}
	r.timer.Reset(pause)
}

func (r *renewer) startShared(dueBy time.Duration) {
	var due []*renewal
	for _, s := range r.sessions {
		if !s.inFlight && !s.omitted && s.dueAt <= dueBy && s.lease.remaining() > 0 {
			s.inFlight = true
			due = append(due, s)
		}
	}
	slices.SortFunc(due, func(a, b *renewal) int { return cmp.Compare(a.ttl, b.ttl) })
	for batch := range slices.Chunk(due, keepalivesMax) {
		go r.renewShared(batch)
	}
}

// renewShared renews sessions, which are sorted by TTL, with one call.
func (r *renewer) renewShared(batch []*renewal) {
	var ids []string
	for _, s := range batch {
		ids = append(ids, s.id)
	}
	shortestTTL := batch[0].ttl
	call := r.keepalive("/v1/keepalives", batch[len(batch)-1].ttl, shortestTTL)
	call.header = jsonHeader()
	call.body = encode(map[string]any{"sessions": ids})
	call.optional = true
	// A longer call would keep a session alive on the server whose lease has ended here.
	ctx, cancel := context.WithTimeout(r.open, shortestTTL)
	defer cancel()
	reply, err := r.call(ctx, call)
	responded := ctx.Err() == nil
	var views struct{ Renewed map[string]sessionView }
	if err == nil {
		err = reply.decode(&views)
	}
	r.update(func() {
		for _, s := range batch {
			s.inFlight = false
			if view := views.Renewed[s.id]; err == nil && view.TTL >= s.ttl.Milliseconds() {
				s.lease.renew(reply.sentAt, view.Claims)
				s.dueAt = reply.sentAt + s.period()
			} else if responded {
				s.omitted = true
				s.dueAt += s.ttl/3 - s.period()
			}
		}
	})
}

// renewOwn renews one session. It fails over at the pace of the client's shortest TTL, because that session
// may be waiting for this call to end.
func (r *renewer) renewOwn(s *renewal, shortestTTL time.Duration) {
	startedAt := r.now()
	err := s.renewBy(s.lease.ctx, r.keepalive(s.path()+"/keepalive", s.ttl, shortestTTL))
	if err != nil && s.lease.remaining() > 0 {
		r.warn("keepalive failed", "session", s.id, "error", err)
	}
	r.update(func() {
		r.ownCalls--
		s.inFlight = false
		s.omitted = false
		s.dueAt = startedAt + s.period()
	})
}

// keepalive returns a request that is tried for as long as ttl, and fails over in time for shortestTTL.
func (t *transport) keepalive(path string, ttl, shortestTTL time.Duration) request {
	delay := max(hedgeDelay, shortestTTL/40)
	return request{
		method:         http.MethodPost,
		path:           path,
		timeout:        ttl,
		attemptTimeout: min(t.attemptTimeout, ttl/3),
		hedge:          t.hedgeAfter(delay),
		pauseMax:       delay,
		persistent:     true,
	}
}
