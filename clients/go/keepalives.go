package holdfast

import (
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	keepalivesMax = 256
	rejectedPause = time.Minute // after a server that lacks the route, or rejects the request for good
)

// sharedKeepalives is one keepalive for all sessions of a client. It is sent a little before a session's own,
// which follows only if that session has not been renewed by then. So no lease depends on it.
type sharedKeepalives struct {
	mutex       sync.Mutex
	includedAt  map[*Session]time.Duration
	pausedUntil time.Duration
}

// sharedPeriod returns the time from a renewal to the next shared keepalive.
func (s *Session) sharedPeriod() time.Duration { return s.ttl * 3 / 10 }

func (k *sharedKeepalives) join(s *Session) (leave func()) {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	k.includedAt[s] = s.lease.renewedAt()
	return func() {
		k.mutex.Lock()
		defer k.mutex.Unlock()
		delete(k.includedAt, s)
	}
}

// renewAll starts to renew a session that is due, with all that will be due before its next turn.
func (k *sharedKeepalives) renewAll(own *Session) {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	now := own.transport.now()
	dueAt := func(s *Session) time.Duration { return max(s.lease.renewedAt(), k.includedAt[s]) + s.sharedPeriod() }
	if now < max(dueAt(own), k.pausedUntil) {
		return
	}
	var due []*Session
	for s := range k.includedAt {
		if dueAt(s) <= now+own.sharedPeriod() && s.lease.remaining() > 0 {
			k.includedAt[s], due = now, append(due, s)
		}
	}
	for some := range slices.Chunk(due, keepalivesMax) {
		if len(some) > 1 {
			go k.renew(own.transport, some, own.sharedPeriod())
		}
	}
}

func (k *sharedKeepalives) renew(t *transport, sessions []*Session, timeout time.Duration) {
	var ids []string
	for _, s := range sessions {
		ids = append(ids, s.id)
	}
	body := encode(map[string]any{"sessions": ids})
	reply, err := t.call(t.open, request{method: http.MethodPost, path: "/v1/keepalives", header: jsonHeader(), body: body, timeout: timeout})
	var views struct {
		Renewed map[string]sessionView `json:"renewed"`
	}
	if err == nil && reply.decode(&views) == nil {
		for _, s := range sessions {
			if view := views.Renewed[s.id]; view.TTL >= s.ttl.Milliseconds() {
				s.lease.renew(reply.sentAt, view.Claims)
			}
		}
	} else if !isTransient(err) {
		k.mutex.Lock()
		defer k.mutex.Unlock()
		k.pausedUntil = t.now() + rejectedPause
	}
}
