package holdfast

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// testContext bounds a test that would otherwise hang.
func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

// wantText compares values by their printed form.
func wantText(t *testing.T, got any, want string) {
	t.Helper()
	if text := fmt.Sprint(got); text != want {
		t.Fatalf("got %s, want %s", text, want)
	}
}

func wantLoss(t *testing.T, ctx context.Context, cause error) {
	t.Helper()
	select {
	case <-ctx.Done():
		wantError(t, context.Cause(ctx), cause)
	case <-testContext(t).Done():
		t.Fatalf("the context was not cancelled with %v", cause)
	}
}

func connect(t *testing.T, config Config) *Client {
	client := must(New(config))
	t.Cleanup(client.Close)
	return client
}

// serve starts a mock of a node.
func serve(t *testing.T, handler http.HandlerFunc) string {
	return serveForeign(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cluster-Id", "one")
		handler(w, r)
	})
}

// serveForeign starts a server that is not a node.
func serveForeign(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func mockClient(t *testing.T, handler http.HandlerFunc) *Client {
	return connect(t, Config{Endpoints: []string{serve(t, handler)}})
}

func reject(status int, code, applied string, retryable bool) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"status":%d,"code":%q,"applied":%q,"retryable":%t,"new":[]}`, status, code, applied, retryable)
	}
}

func dropConnection(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func written(w http.ResponseWriter, _ *http.Request) { w.Header().Set("ETag", `W/"7"`) }

func writeFile(dir, name, text string) string {
	path := filepath.Join(dir, name)
	check(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// eventually polls until a condition holds.
func eventually(t *testing.T, holds func() bool) {
	t.Helper()
	for ctx := testContext(t); !holds(); {
		if !sleep(ctx, time.Millisecond) {
			t.Fatal("the condition never held")
		}
	}
}
