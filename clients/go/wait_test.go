package holdfast

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

type waiter struct{ Claim, Session string }

func queueOf(ctx context.Context, client *Client, lock string) []waiter {
	var view struct{ Queue []waiter }
	check(must(client.call(ctx, read(client.path("locks", lock), nil))).decode(&view))
	return view.Queue
}

func TestAWaitIsMadeOfShortCalls(t *testing.T) {
	for name, c := range map[string]struct {
		options     []LockOption
		waitMax     int
		keepWaiting bool
	}{
		"no limit":    {[]LockOption{TTL(time.Hour)}, 5000, true},
		"long limit":  {[]LockOption{Wait(48 * time.Hour)}, 5000, true},
		"short TTL":   {[]LockOption{TTL(3 * time.Second)}, 1000, true},
		"short limit": {[]LockOption{Wait(4 * time.Second)}, 4000, false},
	} {
		t.Run(name, func(t *testing.T) {
			var paths sync.Map
			var calls atomic.Int32
			client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
				if strings.Contains(r.URL.Path, "/claims/") {
					var sent struct {
						Wait        int  `json:"wait_ms"`
						KeepWaiting bool `json:"keep_waiting"`
						NewSession  any  `json:"new_session"`
					}
					if json.NewDecoder(r.Body).Decode(&sent) != nil {
						return // a hedge that was cancelled
					}
					waitMax, keepWaiting := c.waitMax, c.keepWaiting
					if sent.NewSession != nil {
						// This call only queues, so that it is hedged early.
						waitMax, keepWaiting = 1, true
					}
					_, isKnown := paths.LoadOrStore(r.URL.Path, nil)
					if sent.Wait < 1 || sent.Wait > waitMax || sent.KeepWaiting != keepWaiting || isKnown != (calls.Load() > 0) {
						t.Errorf("sent %s %+v", r.URL.Path, sent)
					}
					if calls.Add(1) < 3 && sent.KeepWaiting {
						w.WriteHeader(http.StatusAccepted)
						fmt.Fprint(w, `{"state":"queued"}`)
						return
					}
				}
				fmt.Fprint(w, `{"ttl_ms":3600000,"state":"held","fencing_token":7}`)
			})
			client.now = stoppedClock
			wantError(t, errorOf(client.Lock(testContext(t), "a", c.options...)), nil)
		})
	}
}

func TestOnlyARefusalOrItsLimitEndsAWait(t *testing.T) {
	t.Parallel()
	timedOut := func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusGone)
		fmt.Fprint(w, `{"status":410,"code":"claim-ended","applied":"no","reason":"timed-out"}`)
	}
	noLeader := reject(503, "no-leader", "no", true)
	for name, c := range map[string]struct {
		path  string
		fault http.HandlerFunc
		limit time.Duration
		err   error
	}{
		"no leader":             {path: "/claims/", fault: noLeader},
		"lost responses":        {path: "/claims/", fault: dropConnection},
		"full queue":            {path: "/claims/", fault: reject(429, "queue-full", "no", true)},
		"full disk":             {path: "/claims/", fault: reject(507, "disk-reserve", "no", true)},
		"forbidden":             {"/claims/", reject(403, "forbidden", "no", false), time.Hour, ErrForbidden},
		"limit in an outage":    {"/claims/", dropConnection, time.Millisecond, ErrOutcomeUnknown},
		"response to the limit": {"/claims/", timedOut, time.Hour, ErrWaitTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var log lines
			client := connect(t, Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), Endpoints: []string{serve(t, func(w http.ResponseWriter, r *http.Request) {
				hasOutlastedACall := c.err == nil && strings.Contains(log.String(), "the wait for a lock goes on")
				if r.Method == http.MethodPut && strings.Contains(r.URL.Path, c.path) && !hasOutlastedACall {
					c.fault(w, r)
					return
				}
				fmt.Fprint(w, `{"ttl_ms":3600000,"state":"held","fencing_token":7}`)
			})}, Timeout: 2 * time.Second})
			client.now = stoppedClock
			options := []LockOption{TTL(time.Second)}
			if c.limit > 0 {
				options = append(options, Wait(c.limit))
			}
			wantError(t, errorOf(client.Lock(testContext(t), "a", options...)), c.err)
		})
	}
}

func TestAnOutageIsLoggedOnce(t *testing.T) {
	var log lines
	client := connect(t, Config{Endpoints: []string{serve(t, written)}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	calls := 0
	check(acquisition{Client: client}.outlastOutage(testContext(t), func() error {
		if calls++; calls <= 3 {
			return &Error{isIndefinite: true, cause: ErrUnreachable}
		}
		return nil
	}))
	wantText(t, fmt.Sprint(calls, strings.Count(log.String(), "WARN")), "4 1")
}

func TestAFaultOfTheSettingsEndsAWait(t *testing.T) {
	client := connect(t, Config{Endpoints: []string{serveTLS(t, selfSigned(1))}, CAFile: writeFile(t.TempDir(), "ca", selfSigned(2))})
	wantError(t, errorOf(client.Lock(testContext(t), "a")), ErrUnreachable)
}

func TestAWaiterKeepsItsPlaceWhileTheClusterKeepsItsSession(t *testing.T) {
	ctx, rival := onNode(t)
	client := connect(t, startNode()).InNamespace(rival.namespace)
	var skipped atomic.Int64
	client.now = func() time.Duration { return leaseClock() + time.Duration(skipped.Load()) }
	holder := must(rival.Lock(ctx, "a", TTL(time.Hour)))
	granted := make(chan *LockSet, 1)
	result := background(func() error {
		set, err := client.LockSet(ctx, map[string]Mode{"a": {}}, TTL(time.Hour))
		granted <- set
		return err
	})
	awaitQueue(ctx, rival, "a", 1)
	first := queueOf(ctx, rival, "a")[0]
	// To the client, this is an outage of twice the TTL.
	skipped.Store(int64(2 * time.Hour))
	check(holder.Release())
	wantError(t, <-result, nil)
	set := <-granted
	wantText(t, set.ID(), first.Claim)
	wantError(t, set.Context().Err(), nil)
}

func TestAWaiterQueuesAgainAfterItsClaimHasEnded(t *testing.T) {
	for name, c := range map[string]struct {
		sharesSession, endsSession, isRefusal bool
	}{
		"claim":                      {},
		"claim in a program session": {sharesSession: true},
		"its own session":            {endsSession: true},
		"the program's session":      {true, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, client := onNode(t)
			holder := must(client.Lock(ctx, "a"))
			var options []LockOption
			if c.sharesSession {
				options = append(options, newSession(ctx, client))
			}
			result := background(func() error { return errorOf(client.Lock(ctx, "a", options...)) })
			awaitQueue(ctx, client, "a", 1)
			first := queueOf(ctx, client, "a")[0]
			path := client.path("locks", "a", "claims", first.Claim)
			if c.endsSession {
				path = "/v1/sessions/" + url.PathEscape(first.Session)
			}
			check(client.delete(ctx, path, time.Minute))
			check(holder.Release())
			if err := <-result; !c.isRefusal {
				wantError(t, err, nil)
			} else if !errors.Is(err, Code("session-expired")) {
				wantError(t, err, ErrSessionEnded)
			}
		})
	}
}

func TestAGrantThatIsRevokedUnseenDoesNotEndAWait(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	s.onClaim = func(http.ResponseWriter, *http.Request) bool {
		if len(s.deleted) == 0 {
			s.advance(time.Second)
		}
		return false
	}
	s.answer(body(`{"ttl_ms":15000}`))
	lock, err := s.Lock(testContext(t), "a")
	wantError(t, err, nil)
	if len(s.deleted) == 0 || <-s.deleted == lock.Session().ID() {
		t.Fatal("the revoked grant was used")
	}
}

func TestAClaimCreatesItsSession(t *testing.T) {
	var seen lines
	client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
		kind := "session"
		if strings.Contains(r.URL.Path, "/claims/") {
			kind = "claim"
		}
		if strings.Contains(string(must(io.ReadAll(r.Body))), "new_session") {
			kind += "+session"
		}
		fmt.Fprintf(&seen, "%s %s", r.Method, kind)
		fmt.Fprint(w, `{"ttl_ms":3600000,"state":"held","fencing_token":7}`)
	})
	client.now = stoppedClock
	check(must(client.Lock(testContext(t), "a")).Release())
	wantText(t, seen.String(), "PUT claim+session, DELETE session")
}
