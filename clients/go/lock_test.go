package holdfast

import (
	"context"
	"iter"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"
)

// awaitQueue returns when a lock has this many waiters.
func awaitQueue(ctx context.Context, client *Client, lock string, length int) {
	for {
		var view struct{ Queue []any }
		check(must(client.call(ctx, read(client.path("locks", lock), nil))).decode(&view))
		if len(view.Queue) == length {
			return
		}
	}
}

func TestWithLockExcludesOtherHolders(t *testing.T) {
	ctx, client := onNode(t)
	must(client.Put(ctx, "count", []byte("0")))
	var group sync.WaitGroup
	for range 8 {
		group.Add(1)
		go func() {
			defer group.Done()
			check(client.WithLock(ctx, "a/events", func(ctx context.Context, lock *Lock) error {
				count := must(strconv.Atoi(string(must(client.Get(ctx, "count")).Value)))
				return errorOf(client.Put(ctx, "count", []byte(strconv.Itoa(count+1)), Fenced(lock.Guard())))
			}))
		}()
	}
	group.Wait()
	wantText(t, string(must(client.Get(ctx, "count")).Value), "8")
}

func TestModesAndWaits(t *testing.T) {
	ctx, client := onNode(t)
	must(client.Lock(ctx, "rw", Shared()))
	must(client.Lock(ctx, "rw", Shared(), Wait(0)))
	wantError(t, errorOf(client.Lock(ctx, "rw", Wait(0))), ErrLockHeld)
	wantError(t, errorOf(client.Lock(ctx, "rw", Wait(time.Microsecond))), ErrWaitTimeout)
	must(client.Lock(ctx, "pool", Permits(2, 3)))
	wantError(t, errorOf(client.Lock(ctx, "pool", Permits(2, 3), Wait(0))), ErrLockHeld)
	must(client.Lock(ctx, "pool", Permits(1, 3), Wait(0)))
	wantError(t, errorOf(client.Lock(ctx, "a", TTL(time.Millisecond))), Code("out-of-range"))
}

func TestACancelledWaitLeavesTheQueue(t *testing.T) {
	ctx, client := onNode(t)
	holder := must(client.Lock(ctx, "a"))
	session := must(client.NewSession(ctx, SessionOptions{Name: "waiter"}))
	for _, options := range [][]LockOption{nil, {InSession(session)}} {
		waiting, cancel := context.WithCancel(ctx)
		go func() { awaitQueue(ctx, client, "a", 1); cancel() }()
		wantError(t, errorOf(client.Lock(waiting, "a", options...)), context.Canceled)
	}
	check(holder.Release())
	check(holder.Release())
	if next := must(client.Lock(ctx, "a", Wait(0))); next.Token() <= holder.Token() {
		t.Fatalf("token %d follows %d", next.Token(), holder.Token())
	}
}

func TestAForcedReleaseEndsTheWholeSetButNotItsSession(t *testing.T) {
	ctx, client := onNode(t)
	session := must(client.NewSession(ctx, SessionOptions{TTL: 4 * time.Second}))
	other := must(client.Lock(ctx, "other", InSession(session)))
	set := must(client.LockSet(ctx, map[string]Mode{"a": Exclusive(), "b": Shared()}, InSession(session)))
	check(session.renew(ctx, false))
	check(set.Context().Err())
	must(client.Lock(ctx, "b", Shared(), Wait(0)))

	force := encode(map[string]any{"fencing_token": set.Tokens()["a"], "reason": "test"})
	must(client.call(ctx, write(http.MethodPost, client.path("locks", "a", "force-release"), force, nil)))
	wantLoss(t, set.Context(), ErrRevoked)
	wantError(t, errorOf(client.Put(ctx, "k", nil, Fenced(Guard{Name: "a", Token: set.Tokens()["a"]}))), ErrStaleToken)
	check(other.Context().Err())
	check(session.Close())
	wantLoss(t, other.Context(), ErrReleased)
	wantError(t, errorOf(client.Lock(ctx, "c", InSession(session))), ErrReleased)
}

func TestObserveFollowsAnElection(t *testing.T) {
	ctx, client := onNode(t)
	next, stop := iter.Pull2(client.Observe(ctx, "boss"))
	defer stop()
	observe := func() *Leader { leader, err, _ := next(); return must(leader, err) }
	wantText(t, observe(), "<nil>")
	leadership := must(client.Campaign(ctx, "boss", Label("one")))
	if leader := observe(); leader.Token != leadership.Token() || leader.Label != "one" || leader.Value != nil {
		t.Fatalf("got %+v", leader)
	}
	check(leadership.Session().renew(ctx, false))
	check(leadership.Publish(leadership.Context(), []byte{0xff, 1}))
	wantText(t, observe().Value, "[255 1]")
	wantError(t, errorOf(client.Campaign(ctx, "boss", Wait(0))), ErrLockHeld)
	check(leadership.Release())
	wantText(t, observe(), "<nil>")
	wantError(t, leadership.Publish(ctx, nil), ErrStaleToken)
}

func TestNestingFailsAtOnce(t *testing.T) {
	ctx, client := onNode(t)
	wantError(t, client.WithLock(ctx, "a", func(ctx context.Context, _ *Lock) error { return errorOf(client.Lock(ctx, "a")) }), ErrWouldDeadlock)
	wantError(t, errorOf(client.Lock(must(client.Lock(ctx, "a")).Context(), "a")), ErrWouldDeadlock)
}

func TestTheGoroutinesOfASessionQueue(t *testing.T) {
	ctx, client := onNode(t)
	shared, results := InSession(must(client.NewSession(ctx, SessionOptions{}))), make(chan error)
	first := must(client.Lock(ctx, "a", shared))
	wantError(t, errorOf(client.Lock(first.Context(), "a", shared)), ErrWouldDeadlock)
	for _, wait := range []time.Duration{time.Minute, time.Minute, 100 * time.Millisecond} {
		go func() {
			results <- client.WithLock(ctx, "a", func(context.Context, *Lock) error { return nil }, shared, Wait(wait))
		}()
	}
	wantError(t, <-results, ErrWaitTimeout)
	check(first.Release())
	check(<-results)
	check(<-results)
}

func TestHoldTimes(t *testing.T) {
	ctx, client := onNode(t)
	job := must(client.Lock(ctx, "größe; 100%", MinHold(time.Minute)))
	must(client.Put(ctx, "k", nil, Fenced(job.Guard())))
	check(job.Release())
	wantError(t, errorOf(client.Lock(ctx, "größe; 100%", MinHold(time.Minute))), ErrLockHeld)
	stuck := must(client.Lock(ctx, "b", TTL(time.Hour), MaxHold(50*time.Millisecond)))
	must(client.Lock(ctx, "b"))
	wantLoss(t, stuck.Context(), ErrMaxHold)
}

func TestCloseReleasesLocks(t *testing.T) {
	ctx, client := onNode(t)
	other := connect(t, startNode()).InNamespace(client.namespace)
	lock := must(other.Lock(ctx, "a"))
	other.Close()
	wantLoss(t, lock.Context(), ErrClosed)
	must(client.Lock(ctx, "a", Wait(0)))
}
