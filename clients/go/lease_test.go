package holdfast

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// leaseServer grants every claim with token 7, and answers keepalives as a test sets them. Its client has a
// manual clock.
type leaseServer struct {
	*Client
	clock     atomic.Int64
	claim     atomic.Value
	keepalive atomic.Pointer[http.HandlerFunc]
	deleted   chan string
	onClaim   func(http.ResponseWriter, *http.Request) (handled bool)
}

func newLeaseServer(t *testing.T) *leaseServer {
	s := &leaseServer{deleted: make(chan string, 100)}
	s.claim.Store("")
	s.answer(s.listing("held", 7))
	s.Client = mockClient(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		isClaim := strings.Contains(r.URL.Path, "/claims/")
		switch {
		case isClaim && s.onClaim != nil && s.onClaim(w, r):
		case r.Method == http.MethodDelete:
			s.deleted <- path.Base(r.URL.Path)
		case r.Method == http.MethodPost:
			(*s.keepalive.Load())(w, r)
		case isClaim:
			s.claim.Store(path.Base(r.URL.Path))
			fmt.Fprint(w, `{"state":"held","fencing_token":7}`)
		default:
			fmt.Fprint(w, `{"ttl_ms":15000}`)
		}
	})
	s.now = func() time.Duration { return time.Duration(s.clock.Load()) }
	return s
}

func (s *leaseServer) advance(d time.Duration)         { s.clock.Add(int64(d)) }
func (s *leaseServer) answer(handler http.HandlerFunc) { s.keepalive.Store(&handler) }

func (s *leaseServer) listing(state string, token int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"ttl_ms":15000,"claims":[{"barrier":"b"},{"namespace":"default","lock":"a","claim":%q,"state":%q,"fencing_token":%d}]}`,
			s.claim.Load(), state, token)
	}
}

func freeze(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func body(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }
}

const usableTTL = 15*time.Second - 150*time.Millisecond - 10*time.Millisecond

func TestTheLeaseEndsBeforeItsTTLWithoutWaitingForATimer(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	s.answer(freeze)
	err := s.WithLock(testContext(t), "a", func(ctx context.Context, _ *Lock) error {
		s.advance(usableTTL - 1)
		check(ctx.Err())
		s.advance(1)
		wantError(t, ctx.Err(), context.Canceled)
		return nil
	})
	wantError(t, err, ErrLeaseExpired)
	wantText(t, len(s.deleted), "1")
}

func TestARenewalCountsFromWhenItWasSent(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	lock := must(s.Lock(testContext(t), "a"))
	s.advance(time.Second)
	s.answer(func(w http.ResponseWriter, r *http.Request) { s.advance(2 * time.Second); s.listing("held", 7)(w, r) })
	check(lock.session.renew(testContext(t), false))
	wantText(t, lock.session.lease.remaining(), (usableTTL - 2*time.Second).String())
}

func TestALateRenewalDoesNotReviveTheLease(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	s.answer(freeze)
	lock := must(s.Lock(testContext(t), "a"))
	s.advance(usableTTL)
	lock.session.lease.renew(s.now(), lock.entries)
	wantLoss(t, lock.Context(), ErrLeaseExpired)
}

func TestAKeepaliveFromBeforeTheGrantDoesNotRevokeIt(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	s.advance(time.Second)
	lock := must(s.Lock(testContext(t), "a"))
	lock.session.lease.renew(time.Second-1, nil)
	check(lock.Context().Err())
	lock.session.lease.renew(time.Second, nil)
	wantLoss(t, lock.Context(), ErrRevoked)
}

func TestABackgroundKeepaliveDetectsALoss(t *testing.T) {
	t.Parallel()
	type answer = func(*leaseServer) http.HandlerFunc
	fixed := func(h http.HandlerFunc) answer { return func(*leaseServer) http.HandlerFunc { return h } }
	// after fails the first keepalive, and answers the next without the claim.
	after := func(first http.HandlerFunc) answer {
		return func(s *leaseServer) http.HandlerFunc {
			return func(w http.ResponseWriter, r *http.Request) { s.answer(body(`{"ttl_ms":15000}`)); first(w, r) }
		}
	}
	for name, c := range map[string]struct {
		answer answer
		cause  error
	}{
		"claim not listed":  {fixed(body(`{"ttl_ms":15000,"claims":[]}`)), ErrRevoked},
		"other token":       {func(s *leaseServer) http.HandlerFunc { return s.listing("held", 8) }, ErrRevoked},
		"new state":         {func(s *leaseServer) http.HandlerFunc { return s.listing("suspended", 7) }, ErrRevoked},
		"after frozen node": {after(freeze), ErrRevoked},
		"after a 401":       {after(reject(401, "unauthenticated", "no", false)), ErrRevoked},
		"session ended":     {fixed(reject(410, "session-expired", "no", false)), ErrSessionEnded},
		"other cluster": {fixed(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Cluster-Id", "two")
			reject(404, "session-not-found", "no", false)(w, r)
		}), ErrClusterChanged},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLeaseServer(t)
			lock := must(s.Lock(testContext(t), "a"))
			s.answer(c.answer(s))
			s.advance(5 * time.Second)
			wantLoss(t, lock.Context(), c.cause)
			wantLoss(t, lock.Session().Context(), c.cause)
		})
	}
}

func TestAForeignSuccessIsNotARenewal(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	session := must(s.NewSession(testContext(t), SessionOptions{}))
	s.answer(body(`{}`))
	s.advance(time.Second)
	wantError(t, session.renew(testContext(t), false), ErrProtocol)
	wantText(t, session.lease.remaining(), (usableTTL - time.Second).String())
}

func TestASlowGrantIsConfirmedBeforeItIsUsed(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	s.onClaim = func(http.ResponseWriter, *http.Request) bool { s.advance(time.Second); return false }
	s.answer(body(`{"ttl_ms":15000}`))
	wantError(t, errorOf(s.Lock(testContext(t), "a", Wait(0))), ErrRevoked)
	wantText(t, len(s.deleted), "1")
}

func TestAWaitOnAFrozenNodeIsRepeated(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	var first atomic.Value
	s.onClaim = func(w http.ResponseWriter, r *http.Request) bool {
		isFirst := first.CompareAndSwap(nil, path.Base(r.URL.Path))
		if isFirst {
			freeze(w, r)
		}
		return isFirst
	}
	lock := must(s.Lock(testContext(t), "a", TTL(time.Second)))
	wantText(t, first.Load(), lock.ID())
}

func TestTheLeaseOfAWaiterStartsAtTheKeepaliveAfterItsGrant(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	s.onClaim = func(_ http.ResponseWriter, r *http.Request) bool {
		s.claim.Store(path.Base(r.URL.Path))
		s.clock.CompareAndSwap(0, int64(time.Hour))
		return false
	}
	lock := must(s.Lock(testContext(t), "a"))
	wantText(t, len(s.deleted), "0")
	s.answer(freeze)
	s.advance(usableTTL - 1)
	wantError(t, lock.Context().Err(), nil)
	s.advance(1)
	wantError(t, lock.Context().Err(), context.Canceled)
}

func (s *leaseServer) rejectFirstRelease(status int, code string) {
	var denied atomic.Bool
	s.onClaim = func(w http.ResponseWriter, r *http.Request) bool {
		deny := r.Method == http.MethodDelete && !denied.Swap(true)
		if deny {
			reject(status, code, "no", false)(w, r)
		}
		return deny
	}
}

func TestAFailedReleaseInASharedSessionIsRepeated(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	s.rejectFirstRelease(401, "unauthenticated")
	session := must(s.NewSession(testContext(t), SessionOptions{}))
	lock := must(s.Lock(testContext(t), "a", InSession(session)))
	wantError(t, lock.Release(), ErrUnauthenticated)
	wantLoss(t, lock.Context(), ErrReleased)
	wantText(t, <-s.deleted, lock.ID())
	check(session.Context().Err())
}

func TestALockOutlivesItsAcquireContextButNotItsClient(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	ctx, cancel := context.WithCancel(testContext(t))
	lock := must(s.Lock(ctx, "a"))
	cancel()
	check(lock.Context().Err())
	s.Close()
	wantLoss(t, lock.Context(), ErrClosed)
	wantError(t, errorOf(s.Get(testContext(t), "k")), ErrClosed)
}
