package holdfast

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// goroutines returns the stack of each goroutine by its id.
func goroutines() map[string]string {
	dump := make([]byte, 16<<20)
	stacks := map[string]string{}
	for _, stack := range strings.Split(string(dump[:runtime.Stack(dump, true)]), "\n\n") {
		stacks[strings.Fields(stack)[1]] = stack
	}
	return stacks
}

func renewedSessions(client *Client) int {
	client.renewer.mutex.Lock()
	defer client.renewer.mutex.Unlock()
	client.renewer.prune()
	return len(client.renewer.sessions)
}

// endAbruptly runs a block in a goroutine of its own. Depending on way, the work returns, panics or exits.
func endAbruptly(ctx context.Context, client *Client, lock string, way int, options []LockOption) (entered bool) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer func() {
			if value := recover(); value != nil && value != "crash" {
				panic(value)
			}
		}()
		_ = client.WithLock(ctx, lock, func(ctx context.Context, _ *Lock) error {
			entered = true
			sleep(ctx, time.Millisecond)
			switch way {
			case 0:
				panic("crash")
			case 1:
				runtime.Goexit()
			}
			return nil
		}, options...)
	}()
	<-ended
	return entered
}

// This test is not parallel, because it looks at all goroutines.
func TestCancelledCallsLeaveNothingBehind(t *testing.T) {
	if os.Getenv("HOLDFAST_BIN") == "" {
		t.Skip("HOLDFAST_BIN is not set")
	}
	const workers, rounds, locks = 10, 100, 5
	client := connect(t, startNode())
	session := must(client.NewSession(testContext(t), SessionOptions{TTL: time.Hour}))
	name := func(lock int) string { return fmt.Sprint(session.ID(), "/", lock) }
	client.closeIdleConnections()
	before := goroutines()

	startedAt := time.Now()
	for way := range 3 {
		wantText(t, endAbruptly(testContext(t), client, name(0), way, nil), "true")
	}
	spanMax := 300*time.Millisecond + 2*time.Since(startedAt)
	var group sync.WaitGroup
	var entered atomic.Int32
	for worker := range workers {
		spawn(&group, func() {
			random := rand.New(rand.NewPCG(95, uint64(worker)))
			// The moments follow the speed of the machine, so that about half of the calls get their lock.
			span := 20 * time.Millisecond
			for range rounds {
				var options []LockOption
				if random.IntN(2) == 0 {
					options = append(options, InSession(session))
				}
				ctx, cancel := context.WithTimeout(context.Background(), time.Duration(random.Float64()*float64(span)))
				if endAbruptly(ctx, client, name(random.IntN(locks)), random.IntN(4), options) {
					entered.Add(1)
					span -= span / 10
				} else {
					span = min(span+span/10, spanMax)
				}
				cancel()
			}
		})
	}
	group.Wait()
	t.Logf("%d of %d calls got their lock", entered.Load(), workers*rounds)

	wantText(t, renewedSessions(client), "1")
	wantText(t, len(client.wants.all), "0")
	for lock := range locks {
		wantError(t, client.WithLock(testContext(t), name(lock), noWork), nil)
	}
	for ctx := testContext(t); ; {
		client.closeIdleConnections()
		leaked := goroutines()
		for id := range before {
			delete(leaked, id)
		}
		if len(leaked) == 0 {
			break
		}
		if !sleep(ctx, 10*time.Millisecond) {
			t.Fatalf("leaked %v", leaked)
		}
	}
}

// panicOnce is a log that panics at its first line.
type panicOnce struct{ done atomic.Bool }

func (p *panicOnce) Write(text []byte) (int, error) {
	if !p.done.Swap(true) {
		panic("crash")
	}
	return len(text), nil
}

func TestAPanicDuringAnAcquireLeavesNoSessionRenewed(t *testing.T) {
	s := newLeaseServer(t)
	s.logger = slog.New(slog.NewTextHandler(&panicOnce{}, nil))
	s.onClaim = func(w http.ResponseWriter, r *http.Request) bool {
		reject(504, "outcome-unknown", "unknown", true)(w, r)
		return true
	}
	defer func() {
		wantText(t, recover(), "crash")
		wantText(t, renewedSessions(s.Client), "0")
	}()
	s.Lock(testContext(t), "a")
}

func TestAReleaseIsRepeatedAfterAnyError(t *testing.T) {
	t.Parallel()
	s := newLeaseServer(t)
	s.rejectFirstRelease(403, "forbidden")
	lock := must(s.Lock(testContext(t), "a", newSession(testContext(t), s.Client)))
	wantError(t, lock.Release(), ErrForbidden)
	eventually(t, func() bool { return len(s.deleted) > 0 })
}

func TestACallbackCanCloseItsClient(t *testing.T) {
	ctx, client := onNode(t)
	must(client.Put(ctx, "a/k", nil))
	lock := must(client.Lock(ctx, "a"))
	closed, finish := context.WithCancel(context.Background())
	defer finish()
	must(client.Live(ctx, []string{"a/"}, LiveOptions{OnChange: func(config *Snapshot) error {
		if config.Text("k") == "stop" {
			client.Close()
			finish()
		}
		return nil
	}}))
	must(connect(t, startNode()).InNamespace(client.namespace).Put(ctx, "a/k", []byte("stop")))
	wantLoss(t, closed, context.Canceled)
	wantLoss(t, lock.Context(), ErrClosed)
}
