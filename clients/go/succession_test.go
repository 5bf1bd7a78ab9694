package holdfast

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestOnlyARefusalOfAReplacedClusterShowsThatAWriteWasNotApplied(t *testing.T) {
	refusal := func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprint(w, `{"status":503,"code":"no-leader","cause":"cluster-replaced","applied":"no","retryable":true}`)
	}
	for name, c := range map[string]struct {
		respond http.HandlerFunc
		applied Applied
		text    string
	}{
		"refusal":   {refusal, AppliedNo, "no-leader"},
		"other 503": {reject(503, "no-leader", "no", true), AppliedUnknown, "cluster one, which has been replaced"},
		"success":   {written, AppliedUnknown, "cluster one, which has been replaced"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := testContext(t)
			var requests atomic.Int32
			client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
				if requests.Add(1) == 1 {
					w.Header().Set("Cluster-Id", "two")
					w.Header().Set("Cluster-Replaces", "one")
					written(w, r)
					return
				}
				// The pause after a round outlasts the call.
				w.Header().Set("Retry-After", "60")
				c.respond(w, r)
			})
			must(client.Put(ctx, "k", nil))
			client.timeout = 2 * time.Second
			_, err := client.InNamespace("other").Put(ctx, "k", nil)
			if failure, ok := err.(*Error); !ok || failure.Applied != c.applied || !strings.Contains(err.Error(), c.text) {
				t.Fatalf("got error %v, want %q and applied %s", err, c.text, c.applied)
			}
		})
	}
}

func TestATokenThatTwoClustersHaveIssuedNamesTheEarlierUntilItsRelease(t *testing.T) {
	ctx := testContext(t)
	var cluster, named atomic.Value
	client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cluster-Id", cluster.Load().(string))
		if r.Header.Get("Holdfast-Guard") != "" {
			named.Store(r.Header.Get("Guard-Cluster"))
		}
		written(w, r)
		fmt.Fprint(w, `{"ttl_ms":600000,"state":"held","fencing_token":7}`)
	})
	client.now = func() time.Duration { return 0 } // no grant is old enough to need a keepalive
	wantNamed := func(client *Client, want string) {
		t.Helper()
		must(client.Put(ctx, "k", nil, Fenced(Guard{"a", 7, true})))
		wantText(t, named.Load(), want)
	}
	cluster.Store("one")
	earlier := must(client.Campaign(ctx, "a", TTL(10*time.Minute)))
	cluster.Store("two")
	later := must(client.Campaign(ctx, "a", TTL(10*time.Minute)))
	wantNamed(client, "one")
	wantNamed(client.InNamespace("other"), "")
	check(later.Publish(ctx, nil))
	wantText(t, named.Load(), "two")
	check(earlier.Release())
	wantNamed(client, "two")

	check(later.Session().Close())
	eventually(t, func() bool {
		must(client.Put(ctx, "k", nil, Fenced(later.Guard())))
		return named.Load() == ""
	})
}
