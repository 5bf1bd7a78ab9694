package holdfast

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestLiveMergesLayers(t *testing.T) {
	ctx, client := onNode(t)
	for key, value := range map[string]string{"1/a": "1", "1/b/c": "1", "1/d": "1", "1/e/f": "1", "2/b": "2", "2/e": "{}"} {
		must(client.Put(ctx, key, []byte(value)))
	}
	wantError(t, errorOf(client.Live(ctx, []string{"1", "typo"}, LiveOptions{})), ErrNoConfig)
	seen := make(chan map[string]string, 2)
	must(client.Live(ctx, []string{"1", "2/"}, LiveOptions{OnChange: func(config *Snapshot) error {
		values := map[string]string{}
		for name := range config.Items {
			values[name] = config.Text(name)
		}
		seen <- values
		return nil
	}}))
	must(client.Put(ctx, "2/d/x", []byte("2")))
	wantText(t, <-seen, "map[a:1 b:2 d:1 e/f:1]")
	wantText(t, <-seen, "map[a:1 b:2 d/x:2 e/f:1]")
}

func TestARejectedReleaseIsWithdrawnAndTheCopyStaysGood(t *testing.T) {
	ctx, client := onNode(t)
	release := func(port string) string {
		must(client.Put(ctx, "app/port", []byte(port)))
		must(client.call(ctx, write(http.MethodPost, client.path("releases"), []byte(`{"prefixes":["app/"]}`), nil)))
		must(client.call(ctx, write(http.MethodPost, client.path("rollout"), []byte(`{"prefix":"app/","pause_ms":0}`), nil)))
		status := read(client.path("rollout"), nil)
		status.query.Set("prefix", "app/")
		for {
			if body := string(must(client.call(ctx, status)).body); !strings.Contains(body, `"steps"`) {
				return body
			}
		}
	}
	prefixes, options := []string{"app/"}, LiveOptions{Released: true, CacheFile: filepath.Join(t.TempDir(), "copy")}
	options.OnChange = func(config *Snapshot) error { return errorOf(strconv.Atoi(config.Text("port"))) }
	var running atomic.Pointer[LiveConfig]
	options.HealthFailures = 2
	options.Health = func(context.Context) error {
		return errorOf(strconv.ParseUint(running.Load().Current().Text("port"), 10, 16))
	}
	wantError(t, errorOf(client.Live(ctx, prefixes, options)), ErrNoConfig)
	release("80")
	job := must(client.Live(ctx, prefixes, LiveOptions{Released: true, Once: true}))
	config := must(client.Live(ctx, prefixes, options))
	running.Store(config)
	wantText(t, strings.Contains(release("eighty"), `"withdrawn":"v2"`), "true")
	wantText(t, config.Current().Text("port"), "80")
	release("82")
	wantText(t, strings.Contains(release("-1"), "failed while it ran the release: unhealthy (2x)"), "true")
	wantText(t, loadSnapshot(options.CacheFile, config.follower.source).Text("port") == "-1", "false")
	release("81")
	config.Close()
	wantText(t, job.Current().Text("port"), "80")
	down := connect(t, Config{Endpoints: []string{serve(t, dropConnection)}, Namespace: client.namespace, Timeout: 100 * time.Millisecond})
	wantText(t, must(down.Live(ctx, prefixes, options)).Current().Text("port"), "81")
}

func TestAProgramThatRejectsItsFirstReleaseWaitsForTheWithdrawal(t *testing.T) {
	t.Parallel()
	release := func(revision int, port string, isProvisional bool) string {
		const form = `{"revision":%d,"provisional":%t,"release":{"revision":%[1]d,"prefixes":["a/"],"items":[{"key":"a/port","value":%[3]q}]}}`
		return fmt.Sprintf(form, revision, isProvisional, port)
	}
	for name, c := range map[string]struct {
		afterFailure string
		err          error
	}{
		"withdrawn":        {release(1, "80", false), nil},
		"no other release": {`{"revision":0,"provisional":false}`, strconv.ErrSyntax},
		"became current":   {`{"revision":2,"provisional":false}`, strconv.ErrSyntax},
	} {
		t.Run(name, func(t *testing.T) {
			client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
				var sent report
				json.NewDecoder(r.Body).Decode(&sent)
				switch {
				case sent.Failed || sent.Leaving:
					body(c.afterFailure)(w, r)
				case sent.Received == 0:
					body(release(2, "eighty", true))(w, r)
				default:
					freeze(w, r)
				}
			})
			options := LiveOptions{Released: true, OnChange: func(s *Snapshot) error { return errorOf(strconv.Atoi(s.Text("port"))) }}
			live, err := client.Live(testContext(t), []string{"a/"}, options)
			wantError(t, err, c.err)
			if err == nil {
				wantText(t, live.Current().Text("port"), "80")
			}
		})
	}
}

func TestAPanicInTheFirstCallbackStopsFollowing(t *testing.T) {
	ctx, client := onNode(t)
	must(client.Put(ctx, "a/k", nil))
	defer func() {
		wantText(t, recover(), "crash")
		eventually(t, func() bool {
			for range client.closers.Range {
				return false
			}
			return true
		})
	}()
	client.Live(ctx, []string{"a/"}, LiveOptions{OnChange: func(*Snapshot) error { panic("crash") }})
}

func TestABacklogOfEditsIsMergedInFewSteps(t *testing.T) {
	items := make([]string, 5000)
	for n := range items {
		items[n] = `{"key":"old/` + strconv.Itoa(n) + `","value":"v"}`
	}
	stream := sse("state", "a-1", `{"revision":1,"items":[`+strings.Join(items, ",")+`]}`)
	for revision := 2; revision <= 300; revision++ {
		stream += putEvent("a", revision)
	}
	client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			w.Header().Set("Content-Type", "text/event-stream")
			if r.Header.Get("Last-Event-ID") == "" {
				body(stream)(w, r)
			}
		}
	})
	last := make(chan int, 1)
	live := must(client.Live(testContext(t), []string{""}, LiveOptions{OnChange: func(config *Snapshot) error {
		if config.Revision == 300 {
			last <- len(config.Items)
		}
		return nil
	}}))
	wantText(t, <-last, "5001")
	// Each merge and each callback changes the report once.
	if changes := live.follower.update(false, func(*report) {}).Sequence; changes > 250 {
		t.Fatalf("299 edits changed the report %d times", changes)
	}
}
