package holdfast

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"
)

// wants finds deadlocks among goroutines. The server knows only sessions, which they may share or not.
type wants struct {
	mutex sync.Mutex
	all   []*want // the oldest first
}

// want is the locks that a goroutine holds or waits for. It is also a key in the context of the grant.
type want struct {
	locks     map[lockName]Mode
	goroutine string
	scoped    bool // whether WithLock holds it; otherwise the goroutine may have passed it on
	held      bool
	ended     chan struct{}
}

type lockName struct{ namespace, lock, election string }

// add records a want, and returns a function that ends it.
func (ws *wants) add(locks map[lockName]Mode, scoped bool) (*want, func()) {
	stack := make([]byte, 40)
	goroutine, _, _ := bytes.Cut(stack[:runtime.Stack(stack, false)], []byte("["))
	w := &want{locks: locks, goroutine: string(goroutine), scoped: scoped, ended: make(chan struct{})}
	ws.mutex.Lock()
	defer ws.mutex.Unlock()
	ws.all = append(ws.all, w)
	return w, sync.OnceFunc(func() {
		ws.mutex.Lock()
		defer ws.mutex.Unlock()
		ws.all = slices.DeleteFunc(ws.all, func(other *want) bool { return other == w })
		close(w.ended)
	})
}

func (ws *wants) grant(w *want) {
	ws.mutex.Lock()
	defer ws.mutex.Unlock()
	w.held = true
}

func (w *want) overlaps(locks map[lockName]Mode) bool {
	for name := range w.locks {
		if _, ok := locks[name]; ok {
			return true
		}
	}
	return false
}

// isNested reports whether a wait would be for a lock that is released only after the wait.
func (ws *wants) isNested(ctx context.Context, w *want) bool {
	ws.mutex.Lock()
	defer ws.mutex.Unlock()
	for name, mode := range w.locks {
		for _, outer := range ws.all {
			held, ok := outer.locks[name]
			if !ok || !outer.held || !(outer.scoped && outer.goroutine == w.goroutine || ctx.Done() != nil && ctx.Value(outer) != nil) {
				continue
			}
			mode.permits += held.permits
			// A reader waits only for a writer, and that waits for the first reader. A set has other reasons.
			if mode.name != held.name || mode.name == "" || mode.permits > mode.of || mode == Shared() && len(w.locks) == 1 {
				return true
			}
		}
	}
	return false
}

// isInCycle reports whether the cycle of sessions in a problem document depends on the goroutine of w, rather than on
// another user of its session.
func (ws *wants) isInCycle(ctx context.Context, w *want, problem string) bool {
	var cycle struct {
		Stuck []struct {
			Namespace string
			WaitsFor  struct{ Lock, Election string } `json:"waits_for"`
		}
	}
	if json.Unmarshal([]byte(problem), &cycle) != nil {
		return true
	}
	awaited, blocking := maps.Clone(w.locks), map[string]bool{}
	for _, wait := range cycle.Stuck {
		awaited[lockName{wait.Namespace, wait.WaitsFor.Lock, wait.WaitsFor.Election}] = Mode{}
	}
	ws.mutex.Lock()
	defer ws.mutex.Unlock()
	for known := 0; known < len(awaited)+len(blocking); {
		known = len(awaited) + len(blocking)
		for _, other := range ws.all {
			if other.held && other.overlaps(awaited) {
				if other.goroutine == w.goroutine || ctx.Value(other) != nil {
					return true
				}
				blocking[other.goroutine] = true
			} else if !other.held && blocking[other.goroutine] {
				maps.Copy(awaited, other.locks)
			}
		}
	}
	return false
}

// awaitTurn waits for the other users of a session, because the server does not queue a session behind itself.
func (ws *wants) awaitTurn(ctx context.Context, w *want, until time.Time, rounds int) {
	var last chan struct{}
	pause := jitter(backoff(rounds))
	ws.mutex.Lock()
	for _, other := range ws.all[:slices.Index(ws.all, w)] {
		if other.overlaps(w.locks) {
			last, pause = other.ended, pause+overdueAfter
		}
	}
	ws.mutex.Unlock()
	select {
	case <-last:
	case <-ctx.Done():
	case <-time.After(min(pause, time.Until(until))):
	}
}
