package holdfast

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestWritesGoToTheLeaderOfTheSameClusterUntilItFails(t *testing.T) {
	for _, cluster := range []string{"same", "other"} {
		var direct, probes atomic.Int32
		var dropped, retried atomic.Value
		identify := func(w http.ResponseWriter, cluster string) {
			w.Header().Set("Cluster-Id", cluster)
			w.Header().Set("Served-By", "1")
			written(w, nil)
		}
		leader := serve(t, func(w http.ResponseWriter, r *http.Request) {
			identify(w, cluster)
			if (r.Method == http.MethodHead) != (r.Header.Get("Authorization") == "") {
				t.Errorf("%s with headers %v", r.Method, r.Header)
			}
			if r.Method == http.MethodHead {
				probes.Add(1)
			} else if direct.Add(1) == 3 {
				dropped.Store(r.Header.Get("Idempotency-Key"))
				reject(503, "no-leader", "no", true)(w, r)
			}
		})
		follower := serve(t, func(w http.ResponseWriter, r *http.Request) {
			identify(w, "same")
			if r.Header.Get("Prefer") == "leader-address" {
				w.Header().Set("Leader-Address", strings.TrimPrefix(leader, "http://"))
			}
			if r.Header.Get("Idempotency-Key") == dropped.Load() {
				retried.Store(true)
			}
		})
		for _, bound := range []bool{true, false} {
			ctx, client := testContext(t), connect(t, Config{Endpoints: []string{follower}, Token: "t", EndpointsOnly: bound})
			for left := 300; left > 0; {
				must(client.Put(ctx, "k", nil))
				if bound || probes.Load() > 0 && (cluster == "other" || direct.Load() > 0) {
					left--
				}
			}
		}
		wantText(t, fmt.Sprint(probes.Load(), direct.Load(), retried.Load()), map[string]string{"same": "1 3 true", "other": "1 0 <nil>"}[cluster])
	}
}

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
