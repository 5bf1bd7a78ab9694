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
	mutex       sync.Mutex
	sessions    map[*Session]*renewal
	sealed      bool
	running     bool
	shortestTTL time.Duration
	queue       []*renewal // those that need their own keepalive, the most urgent first
	workers     int        // the goroutines that empty the queue
}

// renewal is a session's place in the schedule.
type renewal struct {
	*Session
	sentAt  time.Duration // of the last keepalive that renewed it, or that was its own
	busy    bool          // whether it is in a call or in the queue
	omitted bool          // whether a node has responded to the shared keepalive without renewing it
}

// period is less than a fifth of the TTL, which leaves time to learn that a session needs its own keepalive.
func (s *Session) period() time.Duration { return s.ttl / 6 }

func (s *renewal) dueAt() time.Duration { return s.sentAt + s.period() }

// add renews a session until its lease ends. It reports false if the client is closing.
func (r *renewer) add(s *Session) bool {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.sessions[s] = &renewal{Session: s, sentAt: s.lease.renewedAt()}
	if !r.running {
		r.running = true
		go r.tick()
	}
	return !r.sealed
}

// seal refuses further sessions, and returns those that exist.
func (r *renewer) seal() []*Session {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.sealed = true
	r.prune()
	return slices.Collect(maps.Keys(r.sessions))
}

func (r *renewer) prune() {
	maps.DeleteFunc(r.sessions, func(s *Session, _ *renewal) bool { return s.lease.ctx.Context.Err() != nil })
}

// tick starts the calls that are due. It repeats while there are sessions.
func (r *renewer) tick() {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.prune()
	if len(r.sessions) == 0 {
		r.running = false
		return
	}
	r.shortestTTL = time.Hour
	for s := range r.sessions {
		r.shortestTTL = min(r.shortestTTL, s.ttl)
	}
	// Two ticks fit between a period and a fifth of the TTL: one for each kind of keepalive.
	interval := min(r.shortestTTL/60, clockCheckInterval)
	time.AfterFunc(interval, r.tick)

	now := r.now()
	var nextTurn time.Duration
	for _, s := range r.sessions {
		switch {
		case s.busy || s.dueAt() > now:
		case !s.omitted && len(r.sessions) > 1:
			nextTurn = max(nextTurn, now+s.period())
		case s.sentAt+s.ttl/5 <= now+interval:
			s.busy = true
			r.queue = append(r.queue, s)
		}
	}
	if nextTurn != 0 {
		r.startShared(nextTurn)
	}
	slices.SortFunc(r.queue, func(a, b *renewal) int { return cmp.Compare(a.sentAt+a.ttl, b.sentAt+b.ttl) })
	for range min(len(r.queue), sessionCallsMax-r.workers) {
		r.workers++
		go r.renewQueued()
	}
}

func (r *renewer) startShared(dueBy time.Duration) {
	var due []*renewal
	for _, s := range r.sessions {
		if !s.busy && !s.omitted && s.dueAt() <= dueBy && s.lease.remaining() > 0 {
			s.busy = true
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
	r.mutex.Lock()
	defer r.mutex.Unlock()
	for _, s := range batch {
		s.busy = false
		if view := views.Renewed[s.id]; err == nil && view.TTL >= s.ttl.Milliseconds() {
			s.lease.renew(reply.sentAt, view.Claims)
			s.sentAt = reply.sentAt
		} else {
			s.omitted = responded
		}
	}
}

// renewQueued renews one session after the other until the queue is empty.
func (r *renewer) renewQueued() {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	for len(r.queue) > 0 {
		s := r.queue[0]
		r.queue = r.queue[1:]
		s.sentAt = r.now()
		// The session with the shortest TTL may be waiting for this call, so it sets the pace of the failover.
		call := r.keepalive(s.path()+"/keepalive", s.ttl, r.shortestTTL)
		r.mutex.Unlock()
		if err := s.renewBy(s.lease.ctx, call); err != nil && s.lease.isAtRisk() {
			r.warn("keepalive failed", "session", s.id, "error", err)
		}
		r.mutex.Lock()
		s.busy = false
		s.omitted = false
	}
	r.workers--
}

// keepalive returns a request that is tried for as long as ttl, and fails over in time for shortestTTL.
func (t *transport) keepalive(path string, ttl, shortestTTL time.Duration) request {
	delay := max(hedgeDelay, shortestTTL/40)
	return request{
		method:     http.MethodPost,
		path:       path,
		timeout:    ttl,
		hedge:      delay,
		pauseMax:   delay,
		persistent: true,
	}
}
