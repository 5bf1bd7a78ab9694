package holdfast

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestAWriteReportsTheOutcomeOfAllItsAttempts(t *testing.T) {
	noLeader := reject(503, "no-leader", "no", true)
	forbidden := reject(403, "forbidden", "no", false)
	foreign := func(status int) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/elsewhere", status) }
	}
	type steps = []http.HandlerFunc
	for name, c := range map[string]struct {
		steps   steps
		err     error
		applied Applied
	}{
		"lost response":       {steps: steps{dropConnection, written}},
		"no leader":           {steps: steps{noLeader, written}},
		"timeout":             {steps: steps{reject(504, "outcome-unknown", "unknown", true), written}},
		"key in flight":       {steps: steps{reject(409, "idempotency-in-flight", "no", true), written}},
		"overloaded":          {steps: steps{reject(429, "overloaded", "no", true), written}},
		"proxy error":         {steps: steps{foreign(503), written}},
		"new retryable code":  {steps: steps{reject(500, "new", "no", true), written}},
		"new final code":      {steps{reject(409, "new", "no", false)}, Code("new"), AppliedNo},
		"new applied value":   {steps{reject(409, "new", "partly", false)}, ErrOutcomeUnknown, AppliedUnknown},
		"limit of the store":  {steps{reject(429, "overloaded", "no", false)}, Code("overloaded"), AppliedNo},
		"not replayable":      {steps{reject(504, "outcome-unknown", "unknown", false)}, ErrOutcomeUnknown, AppliedUnknown},
		"denied":              {steps{noLeader, forbidden}, ErrForbidden, AppliedNo},
		"denied after a loss": {steps{dropConnection, noLeader, forbidden}, ErrForbidden, AppliedUnknown},
		"replayed rejection":  {steps{dropConnection, reject(412, "revision-mismatch", "no", false)}, ErrRevisionMismatch, AppliedNo},
		"invalid on a retry":  {steps{dropConnection, reject(400, "invalid-field", "no", false)}, Code("invalid-field"), AppliedUnknown},
		"full disk":           {steps{reject(507, "disk-reserve", "no", true)}, Code("disk-reserve"), AppliedNo},
		"redirect":            {steps{foreign(307)}, ErrProtocol, AppliedUnknown},
		"no revision":         {steps{foreign(200)}, ErrProtocol, AppliedYes},
	} {
		t.Run(name, func(t *testing.T) {
			var mutex sync.Mutex
			attempts, keys := 0, map[string]bool{}
			client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodGet {
					written(w, r)
					return
				}
				mutex.Lock()
				defer mutex.Unlock()
				attempts++
				keys[r.Header.Get("Idempotency-Key")] = true
				c.steps[min(attempts, len(c.steps))-1](w, r)
			})
			// On a reused connection, net/http repeats a request with an idempotency key by itself.
			must(client.Get(testContext(t), "k"))
			revision, err := client.Put(testContext(t), "k", []byte("v"))
			wantError(t, err, c.err)
			if e := new(Error); errors.As(err, &e) {
				wantText(t, e.Applied, string(c.applied))
			} else {
				wantText(t, revision, "7")
			}
			mutex.Lock()
			defer mutex.Unlock()
			if attempts != len(c.steps) || len(keys) != 1 || keys[""] {
				t.Fatalf("%d attempts with the keys %v", attempts, keys)
			}
		})
	}
}

func TestALaterRefusalDoesNotHideAnUnknownOutcome(t *testing.T) {
	ctx, cancel := context.WithCancel(testContext(t))
	var attempts atomic.Int32
	client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
		switch attempts.Add(1) {
		case 1:
			dropConnection(w, r)
		case 3:
			cancel()
		}
		reject(503, "no-leader", "no", true)(w, r)
	})
	_, err := client.Put(ctx, "k", nil)
	wantError(t, err, ErrOutcomeUnknown)
	wantError(t, err, context.Canceled)
}

func TestAReadIsNeverOfUnknownOutcome(t *testing.T) {
	client := connect(t, Config{Endpoints: []string{serve(t, dropConnection)}, Timeout: 50 * time.Millisecond})
	wantError(t, errorOf(client.Get(testContext(t), "k")), ErrUnreachable)
}

func TestCallsStayWithTheEndpointThatResponded(t *testing.T) {
	var failed atomic.Int32
	broken := serve(t, func(w http.ResponseWriter, r *http.Request) { failed.Add(1); dropConnection(w, r) })
	client := connect(t, Config{Endpoints: []string{broken, serve(t, written)}})
	must(client.Put(testContext(t), "k", nil))
	must(client.Put(testContext(t), "k", nil))
	wantText(t, failed.Load(), "1")
}

func TestInvalidArgumentsAreNotSent(t *testing.T) {
	ctx := testContext(t)
	client := mockClient(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("sent %s", r.URL) })
	session := &Session{id: "s"}
	for name, err := range map[string]error{
		"empty key":         errorOf(client.Get(ctx, "")),
		"dot segment":       client.Delete(ctx, "a/../b"),
		"empty lock name":   errorOf(client.Lock(ctx, "")),
		"line break":        errorOf(client.Put(ctx, "k", nil, IdempotencyKey("a\nb"))),
		"empty retry key":   errorOf(client.Put(ctx, "k", nil, IdempotencyKey(""))),
		"two guards":        errorOf(client.Put(ctx, "k", nil, Fenced(Guard{Name: "a"}), Fenced(Guard{Name: "b"}))),
		"ephemeral delete":  client.Delete(ctx, "k", Ephemeral(session)),
		"condition on op":   errorOf(client.Txn(ctx, Txn{Then: []Op{OpPut("k", nil, IfRevision(1))}})),
		"key is not UTF-8":  errorOf(client.Txn(ctx, Txn{Else: []Op{OpDelete("\xff")}})),
		"TTL and session":   errorOf(client.Lock(ctx, "a", TTL(time.Second), InSession(session))),
		"negative wait":     errorOf(client.Lock(ctx, "a", Wait(-1))),
		"mode of a set":     errorOf(client.LockSet(ctx, map[string]Mode{"a": {}}, Shared())),
		"no endpoint":       errorOf(New(Config{})),
		"endpoint password": errorOf(New(Config{Endpoints: []string{"http://a:b@node.invalid"}})),
		"endpoint scheme":   errorOf(New(Config{Endpoints: []string{"ftp://node.invalid"}})),
	} {
		if !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestAnEncodedPathIsRepeatedForProxies(t *testing.T) {
	for name, encoded := range map[string]string{"a/b": "a%2Fb", "a?b": "a%3Fb", "100%": "100%25"} {
		path := "/v1/namespaces/default/elections/" + encoded
		endpoint := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.RequestURI != "/holdfast"+path || r.Header.Get("Holdfast-Path") != path {
				t.Errorf("got %s with %v", r.RequestURI, r.Header)
			}
			w.Write(encode(map[string]any{"name": name, "leader": nil}))
		})
		client := connect(t, Config{Endpoints: []string{endpoint + "/holdfast/"}})
		wantText(t, must(client.Leader(testContext(t), name)), "<nil>")
	}
}

func TestAResponseThatIsArrivingIsNotHedged(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int32
	client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
		attempts.Add(1)
		for i := 0; i < 80 && sleep(r.Context(), 10*time.Millisecond); i++ {
			w.Write([]byte(" "))
			w.(http.Flusher).Flush()
		}
	})
	// A stall of the machine is a reason to hedge, so one call without a hedge is enough.
	eventually(t, func() bool {
		attempts.Store(0)
		must(client.call(testContext(t), request{method: http.MethodGet, path: "/v1", hedge: hedgeDelay}))
		return attempts.Load() == 1
	})
}

func TestAnAddressFromAResponseIsNeverUsed(t *testing.T) {
	other := serve(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("sent %s %s", r.Method, r.URL) })
	client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Leader-Address", strings.TrimPrefix(other, "http://"))
		written(w, r)
		if r.Method == http.MethodGet {
			http.Redirect(w, r, other, http.StatusTemporaryRedirect)
		}
	})
	ctx := testContext(t)
	for range 300 {
		must(client.Put(ctx, "k", nil))
	}
	wantError(t, errorOf(client.Get(ctx, "k")), ErrProtocol)
}
