package holdfast

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"
)

func TestOneKeepaliveRenewsAllLiveSessions(t *testing.T) {
	ctx, client := onNode(t)
	var skipped atomic.Int64
	client.now = func() time.Duration { return leaseClock() + time.Duration(skipped.Load()) }
	var locks [3]*Lock
	for i := range locks {
		locks[i] = must(client.Lock(ctx, fmt.Sprint("l", i), TTL(time.Hour)))
	}
	check(client.delete(ctx, locks[1].path, time.Minute))
	check(client.delete(ctx, locks[2].session.path(), time.Minute))
	// The shared keepalive is due after 18 minutes, and a session's own after 20.
	skipped.Store(int64(19 * time.Minute))
	wantLoss(t, locks[1].Context(), ErrRevoked)
	for locks[0].session.lease.remaining() < 55*time.Minute {
		check(ctx.Err())
		time.Sleep(time.Millisecond)
	}
	if left := locks[2].session.lease.remaining(); left == 0 || left > 45*time.Minute {
		t.Fatalf("the omitted session has %v left", left)
	}
	skipped.Store(int64(21 * time.Minute))
	wantLoss(t, locks[2].Context(), ErrSessionEnded)
	check(locks[0].Context().Err())
}

const anySession = `{"ttl_ms":3600000}`

func renewAll(w http.ResponseWriter, r *http.Request) {
	var asked struct{ Sessions []string }
	json.NewDecoder(r.Body).Decode(&asked)
	renewed := map[string]json.RawMessage{}
	for _, id := range asked.Sessions {
		renewed[id] = json.RawMessage(anySession)
	}
	w.Write(encode(map[string]any{"renewed": renewed}))
}

// freezeRequest reads the body first, without which the server does not notice that the client hangs up.
func freezeRequest(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	freeze(w, r)
}

// wantOutlived waits until the newest session has been renewed beyond its first lease, and checks all sessions.
func wantOutlived(t *testing.T, sessions []*Session) {
	t.Helper()
	newest := sessions[len(sessions)-1]
	end := newest.lease.renewedAt() + newest.ttl
	eventually(t, func() bool { return newest.lease.renewedAt() > end || newest.Context().Err() != nil })
	for _, session := range sessions {
		wantError(t, session.Context().Err(), nil)
	}
}

func TestManySessionsSurviveAFrozenEndpointWithFewRequests(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		shared   http.HandlerFunc
		needsOwn bool
	}{
		"renewed":    {renewAll, false},
		"omitted":    {body(`{"renewed":{}}`), true},
		"no route":   {reject(404, "not-found", "no", false), true},
		"overloaded": {reject(429, "overloaded", "no", true), true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var frozen atomic.Bool
			var stalled, own atomic.Int32
			healthy := func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/v1/keepalives" {
					c.shared(w, r)
					return
				}
				if r.Method == http.MethodPost && frozen.Load() {
					own.Add(1)
				}
				fmt.Fprint(w, anySession)
			}
			first := serve(t, func(w http.ResponseWriter, r *http.Request) {
				if !frozen.Load() {
					healthy(w, r)
					return
				}
				stalled.Add(1)
				freezeRequest(w, r)
			})
			client := connect(t, Config{Endpoints: []string{first, serve(t, healthy)}})
			ttls := []time.Duration{time.Hour, 7 * time.Second, 4 * time.Second}
			var sessions []*Session
			for i := range 600 {
				sessions = append(sessions, must(client.NewSession(testContext(t), SessionOptions{TTL: ttls[i%3]})))
			}
			frozen.Store(true)
			wantOutlived(t, sessions)
			if stalled.Load() > 32 || (own.Load() > 0) != c.needsOwn {
				t.Fatalf("%d requests to the frozen node, %d keepalives of one session", stalled.Load(), own.Load())
			}
		})
	}
}

func TestAnOutageDoesNotMultiplyKeepalives(t *testing.T) {
	t.Parallel()
	for name, outage := range map[string]http.HandlerFunc{
		"silence":       freezeRequest,
		"no leader":     reject(503, "no-leader", "no", true),
		"expired token": reject(401, "unauthenticated", "no", false),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var attempts atomic.Int32
			s := newLeaseServer(t)
			s.answer(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/v1/keepalives" {
					t.Errorf("sent %s", r.URL)
				}
				attempts.Add(1)
				outage(w, r)
			})
			for range 20 {
				must(s.NewSession(testContext(t), SessionOptions{}))
			}
			s.advance(6 * time.Second)
			eventually(t, func() bool { return attempts.Load() >= 4 })
		})
	}
}

func TestAKeepaliveGoesOnWhileAnEarlierAttemptHangs(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	var attempts atomic.Int32
	s.answer(func(w http.ResponseWriter, r *http.Request) {
		if attempts.Add(1) == 12 {
			defer attempts.Store(-1000) // from now on, a further attempt comes too late
		}
		if n := attempts.Load(); n == 1 || n == 12 {
			freeze(w, r)
		} else if n > 12 {
			fmt.Fprint(w, anySession)
		} else {
			reject(503, "no-leader", "no", true)(w, r)
		}
	})
	session := must(s.NewSession(testContext(t), SessionOptions{}))
	wantError(t, session.renew(testContext(t), false), nil)
}
