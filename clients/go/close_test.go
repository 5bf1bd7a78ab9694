package holdfast

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// lines collects what concurrent goroutines write.
type lines struct {
	mutex sync.Mutex
	all   []string
}

func (l *lines) Write(text []byte) (int, error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.all = append(l.all, string(text))
	return len(text), nil
}

func (l *lines) String() string {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return strings.Join(l.all, ", ")
}

// deleteServer grants everything, and passes each DELETE to a handler.
func deleteServer(t *testing.T, onDelete http.HandlerFunc) string {
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodDelete {
			onDelete(w, r)
			return
		}
		fmt.Fprint(w, `{"ttl_ms":3600000,"state":"held","fencing_token":7}`)
	})
}

// stoppedClock keeps a slow machine from causing keepalives.
func stoppedClock() time.Duration { return 0 }

func background(work func() error) chan error {
	result := make(chan error, 1)
	go func() { result <- work() }()
	return result
}

// startWork holds the lock "a" in WithLock until finish is called, which returns the result.
func startWork(t *testing.T, client *Client, options ...LockOption) (working context.Context, finish func() error) {
	started := make(chan context.Context)
	running, stop := context.WithCancel(testContext(t))
	result := background(func() error {
		return client.WithLock(context.Background(), "a", func(ctx context.Context, _ *Lock) error {
			started <- ctx
			<-running.Done()
			return nil
		}, options...)
	})
	return <-started, func() error {
		stop()
		return <-result
	}
}

// eachClose runs a test for both ways to close a session.
func eachClose(t *testing.T, test func(t *testing.T, end func(*Client, *Session) error, cause error)) {
	t.Parallel()
	t.Run("session", func(t *testing.T) {
		test(t, func(_ *Client, s *Session) error { return s.Close() }, ErrReleased)
	})
	t.Run("client", func(t *testing.T) {
		test(t, func(c *Client, _ *Session) error {
			c.Close()
			return nil
		}, ErrClosed)
	})
}

func TestCloseKeepsALockUntilItsWorkHasEnded(t *testing.T) {
	eachClose(t, func(t *testing.T, end func(*Client, *Session) error, cause error) {
		ctx, rival := onNode(t)
		client := connect(t, startNode()).InNamespace(rival.namespace)
		session := must(client.NewSession(ctx, SessionOptions{TTL: 4 * time.Second, LockDelay: time.Hour}))
		must(rival.Lock(ctx, "b"))
		waiter := background(func() error { return errorOf(client.Lock(ctx, "b", InSession(session))) })
		awaitQueue(ctx, rival, "b", 1)
		working, finish := startWork(t, client, InSession(session))
		closed := background(func() error { return end(client, session) })

		wantLoss(t, working, cause)
		wantLoss(t, session.Context(), cause)
		closingAt := client.now()
		wantError(t, <-waiter, cause)
		wantError(t, errorOf(client.Lock(ctx, "c", InSession(session))), cause)
		wantError(t, errorOf(rival.Lock(ctx, "a", Wait(300*time.Millisecond))), ErrWaitTimeout)
		eventually(t, func() bool { return session.lease.renewedAt() > closingAt })

		wantError(t, finish(), cause)
		wantError(t, <-closed, nil)
		wantError(t, errorOf(rival.Lock(ctx, "a", Wait(0))), nil)
	})
}

func TestCloseLeavesTheSessionOfStuckWorkToExpire(t *testing.T) {
	eachClose(t, func(t *testing.T, end func(*Client, *Session) error, cause error) {
		t.Parallel()
		s := newLeaseServer(t)
		session := must(s.NewSession(testContext(t), SessionOptions{}))
		_, finish := startWork(t, s.Client, InSession(session))
		end(s.Client, session)
		wantText(t, len(s.deleted), "0")
		wantText(t, session.lease.remaining(), "0s")
		wantError(t, finish(), cause)
	})
}

func TestCloseInsideTheWorkDoesNotFreeItsLock(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	err := s.WithLock(testContext(t), "a", func(ctx context.Context, _ *Lock) error {
		s.Close()
		wantText(t, len(s.deleted), "0")
		return nil
	})
	wantError(t, err, ErrClosed)
}

func TestCloseAppliesTheLockDelayToAHandle(t *testing.T) {
	eachClose(t, func(t *testing.T, end func(*Client, *Session) error, _ error) {
		ctx, rival := onNode(t)
		client := connect(t, startNode()).InNamespace(rival.namespace)
		session := must(client.NewSession(ctx, SessionOptions{LockDelay: time.Hour}))
		must(client.Campaign(ctx, "boss", InSession(session)))
		must(client.Put(ctx, "k", nil, Ephemeral(session)))
		wantError(t, end(client, session), nil)
		wantError(t, errorOf(rival.Get(ctx, "k")), ErrKeyNotFound)
		wantError(t, errorOf(rival.Campaign(ctx, "boss", Wait(0))), ErrLockHeld)
	})
}

func TestACloseThatIsRejectedNeverSkipsTheLockDelay(t *testing.T) {
	var queries lines
	client := connect(t, Config{Endpoints: []string{deleteServer(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(&queries, r.URL.RawQuery)
		reject(403, "forbidden", "no", false)(w, r)
	})}})
	client.now = stoppedClock
	session := must(client.NewSession(testContext(t), SessionOptions{LockDelay: time.Second}))
	must(client.Lock(testContext(t), "a", InSession(session)))
	wantError(t, session.Close(), ErrForbidden)
	wantError(t, session.Close(), ErrForbidden)
	wantText(t, &queries, "lost=true, lost=true")
}

func TestCloseSendsFewRequestsToASilentCluster(t *testing.T) {
	t.Parallel()
	var asked sync.Map
	var sessions atomic.Int32
	client := connect(t, Config{Endpoints: []string{deleteServer(t, func(w http.ResponseWriter, r *http.Request) {
		if _, again := asked.LoadOrStore(r.URL.Path, nil); !again {
			sessions.Add(1)
		}
		freeze(w, r)
	})}})
	client.now = stoppedClock
	for range 40 {
		must(client.NewSession(testContext(t), SessionOptions{}))
	}
	client.Close()
	wantText(t, sessions.Load(), "8")
}

func TestCloseKeepingSessionsReleasesNothing(t *testing.T) {
	s := newLeaseServer(t)
	lock := must(s.Lock(testContext(t), "a"))
	s.CloseKeepingSessions()
	s.Close()
	wantLoss(t, lock.Context(), ErrClosed)
	wantText(t, len(s.deleted), "0")
}

func TestClosingTheClientWaitsForASessionThatIsClosing(t *testing.T) {
	arrived := make(chan struct{}, inFlightMax)
	endpoint := deleteServer(t, func(w http.ResponseWriter, r *http.Request) {
		arrived <- struct{}{}
		sleep(r.Context(), 200*time.Millisecond) // a slow commit
		w.WriteHeader(http.StatusNoContent)
	})
	client := connect(t, Config{Endpoints: []string{endpoint}})
	closed := background(must(client.NewSession(testContext(t), SessionOptions{})).Close)
	<-arrived
	client.Close()
	wantError(t, <-closed, nil)
}
