package holdfast

import (
	"context"
	"errors"
	"testing"
	"time"
)

// expiring is a context whose deadline passes when a test says so.
type expiring struct {
	context.Context
	done chan struct{}
}

func (e expiring) Done() <-chan struct{} { return e.done }

func (e expiring) Err() error {
	select {
	case <-e.done:
		return context.DeadlineExceeded
	default:
		return nil
	}
}

func TestTheWorkHasTheDeadlineOfItsCaller(t *testing.T) {
	s := newLeaseServer(t)
	caller := expiring{context.WithValue(testContext(t), t, "value"), make(chan struct{})}
	err := s.WithLock(caller, "a", func(ctx context.Context, lock *Lock) error {
		want, _ := caller.Deadline()
		if got, _ := ctx.Deadline(); !got.Equal(want) {
			t.Errorf("got the deadline %v, want %v", got, want)
		}
		wantText(t, ctx.Value(t), "value")
		child, cancel := context.WithCancel(ctx)
		defer cancel()
		close(caller.done)
		<-child.Done()
		wantError(t, child.Err(), context.DeadlineExceeded)
		wantError(t, lock.Context().Err(), nil)
		return ctx.Err()
	})
	wantError(t, err, context.DeadlineExceeded)
}

func TestTheWorkEndsAtOnceWithTheCauseOfItsCaller(t *testing.T) {
	s := newLeaseServer(t)
	caller, cancel := context.WithCancelCause(testContext(t))
	cause := errors.New("shutting down")
	check(s.WithLock(caller, "a", func(ctx context.Context, _ *Lock) error {
		cancel(cause)
		wantError(t, ctx.Err(), context.Canceled)
		wantError(t, context.Cause(ctx), cause)
		return nil
	}))
}

func TestAReleaseInsideTheWorkEndsItsChildContexts(t *testing.T) {
	s := newLeaseServer(t)
	check(s.WithLock(testContext(t), "a", func(ctx context.Context, lock *Lock) error {
		child, cancel := context.WithCancel(ctx)
		defer cancel()
		check(lock.Release())
		wantError(t, context.Cause(child), ErrReleased)
		return nil
	}))
}

func TestInnerWorkReadsTheLeaseOfTheOuterLock(t *testing.T) {
	for _, sharesSession := range []bool{false, true} {
		s := newLeaseServer(t)
		s.answer(freeze)
		err := s.WithLock(testContext(t), "a", func(outer context.Context, lock *Lock) error {
			s.advance(time.Second)
			option := TTL(15 * time.Second)
			if sharesSession {
				option = InSession(lock.Session())
			}
			return s.WithLock(outer, "b", func(inner context.Context, _ *Lock) error {
				s.advance(usableTTL - time.Second)
				wantError(t, inner.Err(), context.Canceled)
				wantError(t, context.Cause(inner), ErrLeaseExpired)
				return nil
			}, option)
		})
		wantError(t, err, ErrLeaseExpired)
	}
}
