package holdfast

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"
)

func TestAResponseThatIsNotFromANodeIsNoResponse(t *testing.T) {
	for name, c := range map[string]struct {
		status int
		body   string
	}{
		"lost route":    {404, "not found"},
		"sign-in":       {302, ""},
		"gateway error": {403, `{"status":403,"code":"denied"}`},
		"any success":   {200, `{"ttl_ms":3600000,"state":"held","fencing_token":1000000}`},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, admin := onNode(t)
			var asked atomic.Int32
			config := startNode()
			config.Endpoints = append([]string{serveForeign(t, func(w http.ResponseWriter, _ *http.Request) {
				asked.Add(1)
				w.WriteHeader(c.status)
				fmt.Fprint(w, c.body)
			})}, config.Endpoints...)
			client := connect(t, config).InNamespace(admin.namespace)
			var skipped atomic.Int64
			client.now = func() time.Duration { return leaseClock() + time.Duration(skipped.Load()) }
			step := func(want error, call func() error) {
				t.Helper()
				before := asked.Load()
				client.current.Store(0)
				wantError(t, call(), want)
				eventually(t, func() bool { return asked.Load() > before })
			}
			step(nil, func() error { return errorOf(client.Put(ctx, "k", []byte("v"))) })
			step(ErrKeyNotFound, func() error { return errorOf(client.Get(ctx, "other")) })
			step(nil, func() error {
				for _, err := range client.Watch(ctx, "", WatchOptions{InitialState: true}) {
					return err
				}
				return context.Canceled
			})
			step(ErrNoConfig, func() error { return errorOf(client.Live(ctx, []string{"app/"}, LiveOptions{Released: true})) })

			var session *Session
			var lock *Lock
			step(nil, func() (err error) {
				session, err = client.NewSession(ctx, SessionOptions{TTL: time.Hour})
				return err
			})
			step(nil, func() (err error) {
				lock, err = client.Lock(ctx, "a", InSession(session))
				return err
			})
			step(nil, func() error {
				skipped.Store(int64(30 * time.Minute))
				eventually(t, func() bool { return session.lease.remaining() > 50*time.Minute })
				return errorOf(admin.Put(lock.Context(), "k", nil, Fenced(lock.Guard())))
			})
			step(nil, lock.Release)
			wantError(t, errorOf(admin.Lock(ctx, "a", Wait(0))), nil)
		})
	}
}

func TestOnlyForeignResponsesFailACallAsAnOutageDoes(t *testing.T) {
	t.Parallel()
	client := connect(t, Config{Endpoints: []string{serveForeign(t, http.NotFound)}, Timeout: 200 * time.Millisecond})
	wantError(t, errorOf(client.Get(testContext(t), "k")), ErrUnreachable)
	// On a slow machine, a call can end before any response.
	eventually(t, func() bool {
		err := errorOf(client.Put(testContext(t), "k", nil))
		return errors.Is(err, ErrOutcomeUnknown) && errors.Is(err, ErrProtocol)
	})
}
