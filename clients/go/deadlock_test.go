package holdfast

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func noWork(context.Context, *Lock) error { return nil }

// enqueue starts a call, and returns when it has its place in the client's queue.
func enqueue(t *testing.T, client *Client, call func() error) chan error {
	count := func() int {
		client.wants.mutex.Lock()
		defer client.wants.mutex.Unlock()
		return len(client.wants.all)
	}
	before := count()
	result := background(call)
	eventually(t, func() bool { return count() > before })
	return result
}

func newSession(ctx context.Context, client *Client) LockOption {
	return InSession(must(client.NewSession(ctx, SessionOptions{})))
}

func TestTheUsersOfASessionAreServedInOrder(t *testing.T) {
	for name, mode := range map[string]Mode{"lock": Exclusive(), "semaphore": Permits(2, 3)} {
		t.Run(name, func(t *testing.T) {
			ctx, client := onNode(t)
			session := newSession(ctx, client)
			var order lines
			use := func(ctx context.Context, user int) error {
				return client.WithLock(ctx, "a", func(context.Context, *Lock) error { return errorOf(fmt.Fprint(&order, user)) }, session, mode)
			}
			first := must(client.Lock(ctx, "a", session, mode))
			leaving, leave := context.WithCancel(ctx)
			var results []chan error
			for user, ctx := range []context.Context{ctx, ctx, leaving, ctx, ctx} {
				results = append(results, enqueue(t, client, func() error { return use(ctx, user) }))
			}
			leave()
			wantError(t, <-results[2], context.Canceled)
			check(first.Release())
			wantError(t, use(ctx, 5), nil)
			wantText(t, &order, "0, 1, 3, 4, 5")
		})
	}
}

func TestReadersDoNotPassAWriterOfTheirSession(t *testing.T) {
	ctx, client := onNode(t)
	session := newSession(ctx, client)
	_, finish := startWork(t, client, session, Shared())
	writer := enqueue(t, client, func() error { return client.WithLock(ctx, "a", noWork, session) })
	wantError(t, errorOf(client.Lock(ctx, "a", session, Shared(), Wait(0))), ErrLockHeld)
	wantError(t, errorOf(client.Lock(ctx, "a", session, Shared(), Wait(50*time.Millisecond))), ErrWaitTimeout)
	wantError(t, errorOf(client.Lock(ctx, "b", session, Wait(0))), nil)
	wantError(t, finish(), nil)
	wantError(t, <-writer, nil)
}

func TestTheQueueOfASessionDoesNotRefuseAvailableLocks(t *testing.T) {
	ctx, client := onNode(t)
	session := newSession(ctx, client)
	var results []chan error
	for name, mode := range map[string]Mode{"read": Shared(), "pool": Permits(1, 10)} {
		for i := range 10 {
			wait := Wait(time.Duration(i%2) * time.Minute)
			results = append(results, background(func() error { return errorOf(client.Lock(ctx, name, session, mode, wait)) }))
		}
	}
	for _, result := range results {
		wantError(t, <-result, nil)
	}
}

func TestAHolderDoesNotQueueBehindAWaitForItself(t *testing.T) {
	ctx, client := onNode(t)
	session := newSession(ctx, client)
	holding := must(client.Lock(ctx, "a", session, Shared())).Context()
	for _, set := range []map[string]Mode{{"a": {}, "b": {}}, {"b": {}, "c": {}}} {
		enqueue(t, client, func() error {
			held, err := client.LockSet(ctx, set, session)
			if err != nil {
				return err
			}
			return held.Release()
		})
	}
	wantError(t, errorOf(client.Lock(holding, "c", session)), nil)
	wantError(t, errorOf(client.Lock(holding, "a", session, Shared())), nil)
	wantError(t, errorOf(client.Lock(holding, "a", session)), ErrWouldDeadlock)
}

func TestADeadlockBetweenClientsIsReportedFromBehindABystander(t *testing.T) {
	ctx, client := onNode(t)
	other := connect(t, startNode()).InNamespace(client.namespace)
	ours := newSession(ctx, client)
	theirs := newSession(ctx, other)
	held := must(client.Lock(ctx, "a", ours))
	rival := background(func() error {
		return other.WithLock(ctx, "b", func(ctx context.Context, _ *Lock) error { return other.WithLock(ctx, "a", noWork, theirs) }, theirs)
	})
	awaitQueue(ctx, client, "a", 1)
	bystander := enqueue(t, client, func() error { return client.WithLock(ctx, "b", noWork, ours) })
	wantError(t, errorOf(client.Lock(held.Context(), "b", ours)), ErrWouldDeadlock)
	check(held.Release())
	wantError(t, <-rival, nil)
	wantError(t, <-bystander, nil)
}

func TestADeadlockWithoutTheContextOfItsLockWarns(t *testing.T) {
	ctx, other := onNode(t)
	var log lines
	config := startNode()
	config.Logger = slog.New(slog.NewTextHandler(&log, nil))
	client := connect(t, config).InNamespace(other.namespace)
	ours, theirs := newSession(ctx, client), newSession(ctx, other)
	held := must(client.Lock(ctx, "a", ours))
	rival := background(func() error {
		return other.WithLock(ctx, "b", func(ctx context.Context, _ *Lock) error { return other.WithLock(ctx, "a", noWork, theirs) }, theirs)
	})
	awaitQueue(ctx, client, "a", 1)
	result := background(func() error { return client.WithLock(ctx, "b", noWork, ours) })
	eventually(t, func() bool { return strings.Contains(log.String(), "nested") })
	wantText(t, strings.Count(log.String(), "deadlock_test.go:"), "2")
	check(held.Release())
	wantError(t, <-rival, nil)
	wantError(t, <-result, nil)
}

func TestARefusedWaitMatchesTheErrorOfItsLimit(t *testing.T) {
	ctx, client := onNode(t)
	check(client.WithLock(ctx, "a", func(withDeadline context.Context, lock *Lock) error {
		matches := func(ctx context.Context, options ...LockOption) string {
			_, err := client.Lock(ctx, "a", options...)
			wantError(t, err, ErrWouldDeadlock)
			return fmt.Sprint(errors.Is(err, ErrWaitTimeout), errors.Is(err, context.DeadlineExceeded))
		}
		wantText(t, matches(lock.Context()), "false false")
		wantText(t, matches(withDeadline, Wait(time.Second)), "true false")
		wantText(t, matches(withDeadline), "true true")
		return nil
	}))
}

func TestAWaitThatTheReleaseCancelsIsRefusedInAnyGoroutine(t *testing.T) {
	_, client := onNode(t)
	outer, _ := startWork(t, client)
	err := client.WithLock(outer, "b", func(inner context.Context, _ *Lock) error {
		return <-background(func() error { return errorOf(client.Lock(inner, "a")) })
	})
	wantError(t, err, ErrWouldDeadlock)
}

func TestAWaitWithTheContextOfItsLockIsRefused(t *testing.T) {
	ctx, client := onNode(t)
	for _, options := range [][]LockOption{nil, {newSession(ctx, client)}} {
		err := client.WithLock(ctx, "a", func(outer context.Context, lock *Lock) error {
			wantError(t, errorOf(client.Lock(outer, "a", options...)), ErrWouldDeadlock)
			wantError(t, errorOf(client.Lock(lock.Context(), "a", options...)), ErrWouldDeadlock)
			return client.WithLock(context.WithValue(outer, t, 1), "b", func(inner context.Context, _ *Lock) error {
				return errorOf(client.Lock(context.WithValue(inner, t, 2), "a", options...))
			}, options...)
		}, options...)
		wantError(t, err, ErrWouldDeadlock)
	}
	_, finish := startWork(t, client)
	_, err := client.Lock(ctx, "a", Wait(time.Millisecond))
	wantText(t, errors.Is(err, ErrWouldDeadlock), "false")
	wantError(t, finish(), nil)
}

// valuesOf is how programs detached a context before WithoutCancel existed.
type valuesOf struct{ context.Context }

func (valuesOf) Done() <-chan struct{} { return nil }
func (valuesOf) Err() error            { return nil }

func TestAWaitThatOnlyInheritsValuesWarnsAndSucceeds(t *testing.T) {
	t.Parallel()
	for name, detach := range map[string]func(context.Context) context.Context{
		"WithoutCancel": context.WithoutCancel,
		"own type":      func(ctx context.Context) context.Context { return valuesOf{ctx} },
	} {
		t.Run(name, func(t *testing.T) {
			ctx, admin := onNode(t)
			for _, sharesSession := range []bool{false, true} {
				var log lines
				config := startNode()
				config.Logger = slog.New(slog.NewTextHandler(&log, nil))
				client := connect(t, config).InNamespace(admin.namespace)
				var options []LockOption
				if sharesSession {
					options = append(options, newSession(ctx, client))
				}
				working, finish := startWork(t, client, options...)
				later, cancel := context.WithTimeout(detach(working), time.Minute)
				defer cancel()
				result := background(func() error { return client.WithLock(later, "a", noWork, options...) })
				eventually(t, func() bool { return strings.Contains(log.String(), "nested") || len(result) > 0 })
				wantError(t, finish(), nil)
				wantError(t, <-result, nil)
				for _, place := range []string{"close_test.go:", "deadlock_test.go:"} {
					wantText(t, strings.Count(log.String(), place), "1")
				}
			}
		})
	}
}

func TestAWaitWithADerivedContextWarnsAndEndsWithIt(t *testing.T) {
	ctx, admin := onNode(t)
	var log lines
	config := startNode()
	config.Logger = slog.New(slog.NewTextHandler(&log, nil))
	client := connect(t, config).InNamespace(admin.namespace)
	lock := must(client.Lock(ctx, "a"))
	derived, cancel := context.WithCancel(lock.Context())
	result := background(func() error { return errorOf(client.Lock(derived, "a")) })
	eventually(t, func() bool { return strings.Contains(log.String(), "nested") || len(result) > 0 })
	cancel()
	wantError(t, <-result, context.Canceled)
}

func TestANestedReaderOutwaitsAWriter(t *testing.T) {
	ctx, client := onNode(t)
	outer, _ := startWork(t, client, Shared())
	writing, giveUp := context.WithCancel(ctx)
	defer giveUp()
	background(func() error { return errorOf(client.Lock(writing, "a")) })
	awaitQueue(ctx, client, "a", 1)
	_, err := client.Lock(outer, "a", Shared(), Wait(time.Millisecond))
	wantText(t, errors.Is(err, ErrWouldDeadlock), "false")
	reader := background(func() error { return client.WithLock(outer, "a", noWork, Shared()) })
	awaitQueue(ctx, client, "a", 2)
	giveUp()
	wantError(t, <-reader, nil)
}
