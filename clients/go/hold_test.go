package holdfast

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

func TestAMaximumHoldIsReadFromTheClock(t *testing.T) {
	s := newLeaseServer(t)
	working, finish := startWork(t, s.Client, MaxHold(4*time.Second))
	s.advance(4*time.Second - 1)
	wantError(t, working.Err(), nil)
	s.advance(1)
	wantError(t, working.Err(), context.Canceled)
	wantError(t, finish(), ErrMaxHold)
}

func TestAMaximumHoldKeepsAHandleForTheLockDelay(t *testing.T) {
	ctx, client := onNode(t)
	session := must(client.NewSession(ctx, SessionOptions{LockDelay: time.Hour}))
	lock := must(client.Lock(ctx, "a", InSession(session), MaxHold(time.Nanosecond)))
	wantLoss(t, lock.Context(), ErrMaxHold)
	wantError(t, errorOf(client.Lock(ctx, "a", Wait(500*time.Millisecond))), ErrWaitTimeout)
	check(lock.Release())
	wantError(t, errorOf(client.Lock(ctx, "a", Wait(0))), nil)
}

func TestAMaximumHoldGivesWorkTimeToEnd(t *testing.T) {
	ctx, client := onNode(t)
	startedAt := time.Now()
	err := client.WithLock(ctx, "a", func(context.Context, *Lock) error {
		// This wait is nested, but the maximum hold ends it.
		wantError(t, errorOf(client.Lock(ctx, "a")), nil)
		return nil
	}, TTL(4*time.Second), MaxHold(500*time.Millisecond))
	wantError(t, err, ErrMaxHold)
	if took := time.Since(startedAt); took < 5500*time.Millisecond {
		t.Fatalf("the lock was granted again after %v", took)
	}
}

func TestARefusalDescribesTheHold(t *testing.T) {
	ctx, client := onNode(t)
	check(must(client.Lock(ctx, "a", MinHold(time.Minute))).Release())
	refusal := new(Error)
	if !errors.As(errorOf(client.Lock(ctx, "a", Wait(0))), &refusal) || !strings.Contains(refusal.Problem(), `"hold":`) {
		t.Fatalf("got %q", refusal.Problem())
	}
}

func TestADowngradeAdmitsReadersButNoWriter(t *testing.T) {
	ctx, client := onNode(t)
	lock := must(client.Lock(ctx, "a"))
	reader := background(func() error { return client.WithLock(ctx, "a", noWork, Shared()) })
	awaitQueue(ctx, client, "a", 1)
	wantError(t, lock.Downgrade(ctx), nil)
	wantError(t, lock.Downgrade(ctx), nil)
	wantError(t, <-reader, nil)
	wantError(t, errorOf(client.Lock(ctx, "a", Wait(0))), ErrLockHeld)
	check(lock.session.renew(ctx, false))
	wantError(t, lock.Context().Err(), nil)
	check(lock.Release())
	wantError(t, lock.Downgrade(ctx), ErrReleased)
}

func TestPathsAndURLsAreLockNames(t *testing.T) {
	ctx, client := onNode(t)
	for _, name := range []string{"/a/../b", "/b", "b", "./b", "s3://x/", "s3:/x", "/", "https://x.invalid/?a=b+c&d=%2F#e"} {
		lock, err := client.Lock(ctx, name, Wait(0))
		wantError(t, err, nil)
		// The keepalive revokes the lock unless the server lists it under the same name.
		check(lock.session.renew(ctx, false))
		wantError(t, errorOf(client.Put(lock.Context(), "k", nil, Fenced(lock.Guard()))), nil)
	}
}
