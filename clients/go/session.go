package holdfast

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// SessionOptions configures a [Session].
type SessionOptions struct {
	// TTL is how long the session outlives its last keepalive, from 1 s to 1 h. The default is 15 s.
	TTL time.Duration
	// Name is shown with the locks that the session holds. The default has the host and the program.
	Name string
	// LockDelay is how long a lock stays unavailable after the session loses it other than by a release.
	LockDelay time.Duration
	// Independent has no effect: the check for deadlocks always tells the goroutines of a session apart. See [InSession].
	Independent bool
}

// Session owns locks and ephemeral keys. It is renewed in the background every fifth of its TTL, until it
// is closed or lost.
type Session struct {
	transport *transport
	id        string
	settings  map[string]any         // the body that creates it
	createdBy atomic.Pointer[string] // the id of its cluster, once a response has shown that it exists
	ttl       time.Duration
	lockDelay time.Duration
	lease     *lease
	ctx       context.Context // ends before the lease while the session is closing
	claims    sync.Map        // the set of each *claim that has not ended
	deleted   atomic.Bool     // by any of the calls that close it
	mayExist  atomic.Bool     // whether a request may have created it
	hasWarned atomic.Bool     // of a wait that may be an unreported deadlock
	wasForced atomic.Bool     // whether an administrator has ended it
}

// NewSession creates a session. ctx limits only this call.
func (c *Client) NewSession(ctx context.Context, options SessionOptions) (*Session, error) {
	s := c.describeSession(options)
	// The id is new, so the session is younger than the first attempt, whichever attempt created it.
	renewedAt := c.now()
	err := s.create(ctx)
	if err == nil && c.now()-renewedAt > s.ttl/3 {
		renewedAt, _, err = s.send(ctx, s.keepaliveRequest(false))
	}
	if err == nil {
		err = s.start(ctx, renewedAt, true)
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// describeSession returns a session that the server does not have yet.
func (c *Client) describeSession(options SessionOptions) *Session {
	s := &Session{transport: c.transport, id: randomID(), lockDelay: options.LockDelay}
	s.ttl = cmp.Or(options.TTL, 15*time.Second).Truncate(time.Millisecond)
	s.settings = map[string]any{
		"ttl_ms":        s.ttl.Milliseconds(),
		"lock_delay_ms": milliseconds(options.LockDelay),
		"name":          cmp.Or(options.Name, clientName()),
	}
	return s
}

// create creates the session with a request of its own.
func (s *Session) create(ctx context.Context) error {
	r := request{method: http.MethodPut, path: s.path(), header: jsonHeader(), body: encode(s.settings), hedge: overdueAfter}
	reply, err := s.transport.call(ctx, r)
	s.noteAttempt(err)
	if err != nil {
		return err
	}
	if _, err := s.decodeView(reply); err != nil {
		return err
	}
	s.markCreated(reply)
	return nil
}

// noteAttempt records the result of a call that creates the session. That stays when a claim is rejected, so only a call
// that no node has accepted leaves none behind.
func (s *Session) noteAttempt(err error) {
	var e *Error
	if !errors.As(err, &e) || e.Applied != AppliedNo || e.Status > http.StatusUnauthorized && e.Status < 500 {
		s.mayExist.Store(true)
	}
}

func (s *Session) markCreated(reply *response) {
	clusterID := reply.clusterID()
	s.createdBy.CompareAndSwap(nil, &clusterID)
}

func (s *Session) isCreated() bool { return s.createdBy.Load() != nil }

// start begins the renewals. No request that creates the session was sent before renewedAt.
func (s *Session) start(ctx context.Context, renewedAt time.Duration, startsLease bool) error {
	s.lease = newLease(ctx, s.transport, s.ttl, renewedAt, startsLease)
	s.ctx, _ = s.lease.track(ctx, nil)
	if !s.transport.renewer.add(s) {
		_ = s.close(ErrClosed, cleanUpTimeout) // it owns nothing, so it may as well expire
		return &Error{Applied: AppliedNo, cause: ErrClosed}
	}
	return nil
}

// ID returns the session id.
func (s *Session) ID() string { return s.id }

// Context returns a context that is cancelled when the session is closed or lost. [context.Cause] tells why.
func (s *Session) Context() context.Context { return s.ctx }

// wakeWaiters lets the claims that wait for other users of the session try again.
func (s *Session) wakeWaiters() {
	for c := range s.claims.Range {
		select {
		case c.(*claim).wake <- struct{}{}:
		default:
		}
	}
}

// release ends a claim of the session. After a failure it keeps trying in the background, because the
// session's keepalives would keep the claim alive.
func (s *Session) release(path string, timeout time.Duration) error {
	err := s.transport.delete(context.Background(), path, timeout)
	go func(err error) {
		for failures := 0; mayRemain(err) && sleep(s.lease.ctx, jitter(backoff(failures))); failures++ {
			err = s.transport.delete(s.lease.ctx, path, s.transport.timeout)
		}
	}(err)
	return err
}

// mayRemain reports whether a claim can still exist after its deletion has returned err.
func mayRemain(err error) bool {
	return err != nil && !errors.Is(err, Code("invalid-name")) && !errors.Is(err, Code("namespace-not-found"))
}

// isSessionGone reports whether err is a node's response that a session has ended.
func isSessionGone(err error) bool {
	return errors.Is(err, Code("session-not-found")) || errors.Is(err, Code("session-expired"))
}

// delete ends a session or claim. The server remembers the id, so a delayed request cannot create it later.
func (t *transport) delete(ctx context.Context, path string, timeout time.Duration) error {
	_, err := t.call(ctx, t.deletion(path, timeout))
	return err
}

func (t *transport) deletion(path string, timeout time.Duration) request {
	return request{method: http.MethodDelete, path: path, timeout: timeout, hedge: overdueAfter}
}

func (s *Session) path() string { return "/v1/sessions/" + s.id }

// keepaliveRequest returns the session's own keepalive. Unless it is persistent, it fails like any other call.
func (s *Session) keepaliveRequest(persistent bool) request {
	r := s.transport.keepalive(s.path()+"/keepalive", s.ttl, s.ttl)
	r.timeout = s.transport.timeout
	r.persistent = persistent
	return r
}

// renew renews the session now, whatever its schedule.
func (s *Session) renew(ctx context.Context, persistent bool) error {
	return s.renewBy(ctx, s.keepaliveRequest(persistent))
}

// renewBy sends a keepalive, and updates the lease with the result.
func (s *Session) renewBy(ctx context.Context, r request) error {
	// A keepalive can overtake the claim that creates its session.
	createdBy := s.createdBy.Load()
	sentAt, claims, err := s.send(ctx, r)
	var e *Error
	if err == nil {
		s.lease.renew(sentAt, claims)
	} else if createdBy != nil && errors.As(err, &e) && isSessionGone(e) {
		s.wasForced.Store(e.reason == "forced")
		if e.clusterID != "" && *createdBy != "" && e.clusterID != *createdBy {
			s.lease.end(ErrClusterChanged)
		}
		s.lease.end(ErrSessionEnded)
	}
	return err
}

func (s *Session) send(ctx context.Context, r request) (sentAt time.Duration, claims []listedClaim, err error) {
	reply, err := s.transport.call(ctx, r)
	if err != nil {
		return 0, nil, err
	}
	claims, err = s.decodeView(reply)
	return reply.sentAt, claims, err
}

type sessionView struct {
	TTL    int64         `json:"ttl_ms"`
	Claims []listedClaim `json:"claims"`
}

// decodeView checks that a response confirms the session's TTL, and returns the claims that it lists.
func (s *Session) decodeView(reply *response) ([]listedClaim, error) {
	var view sessionView
	if err := reply.decode(&view); err != nil {
		return nil, err
	}
	if view.TTL < s.ttl.Milliseconds() {
		return nil, reply.malformed("the session's TTL is missing or too short")
	}
	return view.Claims, nil
}

func jsonHeader() map[string]string { return map[string]string{"Content-Type": "application/json"} }

func encode(fields map[string]any) []byte {
	body, _ := json.Marshal(fields) // plain data, which cannot fail
	return body
}

// milliseconds rounds up, because zero often has another meaning.
func milliseconds(d time.Duration) int64 { return (d + time.Millisecond - 1).Milliseconds() }
