package holdfast

import (
	"fmt"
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
