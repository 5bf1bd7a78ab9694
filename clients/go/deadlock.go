package holdfast

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
)

// holdingMax is the most claims that the field "holding" can name.
const holdingMax = 64

// wants orders the goroutines that share a session, and finds deadlocks among them. The server sees only the
// first waiter of a session for each lock.
type wants struct {
	mutex sync.Mutex // also guards the fields of a want that change
	all   []*want    // the oldest first
}

// want is the locks that a goroutine holds or waits for. It is also a key in the context of the grant.
type want struct {
	lockOptions
	id          string // of the claim
	locks       lockModes
	cancelledBy []*want       // the locks whose end is certain to cancel the wait
	settled     chan struct{} // closed when it no longer waits
	wake        chan struct{} // receives when another claim of the session has ended

	cycle lockModes // the locks in the last would-deadlock that the server gave it
	held  bool
}

type lockName struct{ namespace, lock, election string }

type lockModes map[lockName]Mode

func (m lockModes) overlaps(other lockModes) bool {
	return m.anyCommon(other, func(Mode, Mode) bool { return true })
}

func (m lockModes) anyCommon(other lockModes, matches func(a, b Mode) bool) bool {
	for name, a := range m {
		if b, ok := other[name]; ok && matches(a, b) {
			return true
		}
	}
	return false
}

func conflict(a, b Mode) bool { return a.name != b.name || a.name == "" || a.permits+b.permits > a.of }

func notBothShared(a, b Mode) bool { return a != Shared() || b != Shared() }

func (ws *wants) update(change func()) {
	ws.mutex.Lock()
	defer ws.mutex.Unlock()
	change()
}

func (ws *wants) remove(w *want) {
	ws.update(func() { ws.all = slices.DeleteFunc(ws.all, func(other *want) bool { return other == w }) })
}

// owns reports whether the caller of w works under other.
func (w *want) owns(other *want) bool {
	return other.held && slices.Contains(w.cancelledBy, other)
}

// holding returns the field "holding" of a wait. It names the locks in its way: the server then does not queue the wait,
// so that their holders can pass it. It also names those of the caller, and for a probe those of the goroutines behind it.
func (ws *wants) holding(w *want, isProbe bool) []string {
	ws.mutex.Lock()
	defer ws.mutex.Unlock()
	var holders, waiters []*want
	for _, other := range ws.all {
		if other.session == w.session && other.held {
			holders = append(holders, other)
		} else if other == w || isProbe && other.session == w.session && other.waits() {
			waiters = append(waiters, other)
		}
	}
	kept := map[*want]bool{}
	for known := -1; known < len(kept); {
		known = len(kept)
		closed := lockModes{}
		for holder := range kept {
			maps.Copy(closed, holder.locks)
		}
		for _, waiter := range waiters {
			if waiter != w && !waiter.locks.overlaps(closed) {
				continue
			}
			maps.Copy(closed, waiter.locks)
			for _, holder := range holders {
				if waiter.owns(holder) {
					kept[holder] = true
				}
			}
		}
	}
	inTheWay, others := []string{}, []string{}
	for _, holder := range holders {
		if holder.locks.overlaps(w.locks) {
			inTheWay = append(inTheWay, holder.id)
		} else if kept[holder] {
			others = append(others, holder.id)
		}
	}
	ids := append(inTheWay, others...)
	return ids[:min(len(ids), holdingMax)]
}

// isNested reports whether w is certain to conflict with locks whose end cancels its wait.
func (ws *wants) isNested(w *want) bool {
	ws.mutex.Lock()
	defer ws.mutex.Unlock()
	for name, mode := range w.locks {
		for _, outer := range ws.all {
			held, ok := outer.locks[name]
			if !ok || !w.owns(outer) {
				continue
			}
			if conflict(mode, held) {
				return true
			}
			mode.permits += held.permits
		}
	}
	return false
}

// warnIfNested logs a wait that may be for a lock of its own caller.
func (t *transport) warnIfNested(ctx context.Context, w *want) {
	var suspects []*want
	t.wants.update(func() {
		for _, outer := range t.wants.all {
			if !w.held && outer.held && outer.locks.overlaps(w.locks) {
				suspects = append(suspects, outer)
			}
		}
	})
	for _, outer := range suspects {
		if ctx.Value(outer) != nil {
			t.warnAlways("this wait may be nested in the lock that it waits for", "waits_at", w.place, "acquired_at", outer.place)
			return
		}
	}
}

// warnIfUnchecked logs a long wait that may depend on a lock which the check for deadlocks takes for another's.
func (t *transport) warnIfUnchecked(w *want) {
	var suspect *want
	t.wants.update(func() {
		for _, outer := range t.wants.all[:slices.Index(t.wants.all, w)+1] {
			if !w.held && outer.held && outer.session == w.session && !outer.locks.overlaps(w.locks) && !w.owns(outer) {
				suspect = outer
			}
		}
	})
	if suspect != nil && !w.session.hasWarned.Swap(true) {
		t.warnAlways("if this wait is nested in the other lock, pass that lock's context: it may be an unreported deadlock",
			"waits_at", w.place, "acquired_at", suspect.place)
	}
}

// ahead returns the last earlier waiter of the session that w has to let go first, or nil.
func (ws *wants) ahead(w *want, patient bool) *want {
	ws.mutex.Lock()
	defer ws.mutex.Unlock()
	for _, other := range slices.Backward(ws.all[:slices.Index(ws.all, w)]) {
		if other.session != w.session || other.held || !other.waits() {
			continue
		}
		competes := notBothShared
		if !patient && other.cycle == nil {
			competes = conflict // a semaphore may have room for both, which only the server knows
		}
		// Queueing behind a wait for the caller itself would be a deadlock that the server never sees.
		if w.locks.anyCommon(other.locks, competes) && !ws.leadsTo(w, other, true) {
			return other
		}
	}
	return nil
}

// isInCycle records the cycle of sessions in a problem document. It reports whether that depends on the caller
// of w, rather than on another user of its session.
func (ws *wants) isInCycle(w *want, problem string) bool {
	var cycle struct {
		Stuck []struct {
			Namespace string
			WaitsFor  struct{ Lock, Election string } `json:"waits_for"`
		}
	}
	if json.Unmarshal([]byte(problem), &cycle) != nil {
		return true
	}
	ws.mutex.Lock()
	defer ws.mutex.Unlock()
	w.cycle = lockModes{}
	for _, wait := range cycle.Stuck {
		w.cycle[lockName{wait.Namespace, wait.WaitsFor.Lock, wait.WaitsFor.Election}] = Mode{}
	}
	return ws.leadsTo(w, w, false)
}

// leadsTo reports whether waiter depends on a lock that the caller of w owns, directly or through holders that
// wait. With viaQueues, it also depends on all that wait for the same locks.
func (ws *wants) leadsTo(w, waiter *want, viaQueues bool) bool {
	if !slices.ContainsFunc(ws.all, w.owns) {
		return false
	}
	awaited := maps.Clone(waiter.locks)
	maps.Copy(awaited, waiter.cycle)
	var holders []*want
	for known := 0; known < len(awaited)+len(holders); {
		known = len(awaited) + len(holders)
		for _, other := range ws.all {
			if !other.held {
				if slices.ContainsFunc(holders, other.owns) || viaQueues && other.locks.overlaps(awaited) {
					maps.Copy(awaited, other.locks)
					maps.Copy(awaited, other.cycle)
				}
			} else if other.locks.overlaps(awaited) && !slices.Contains(holders, other) {
				holders = append(holders, other)
			}
		}
	}
	return slices.ContainsFunc(holders, w.owns)
}

// scope describes a context that the client has given to a holder. It is a value of that context.
type scope struct {
	done        <-chan struct{}
	cancelledBy []*want
}

type scopeKey struct{}

// cancellers returns the locks whose end is certain to cancel ctx. The scope alone proves nothing, because values
// pass through WithoutCancel.
func cancellers(ctx context.Context) []*want {
	if s, ok := ctx.Value(scopeKey{}).(*scope); ok && ctx.Done() == s.done {
		return s.cancelledBy
	}
	return nil
}

// mark returns ctx with the values by which a later acquire recognizes the lock of w. The outer locks cancel ctx too.
func (w *want) mark(ctx context.Context, outer []*want) context.Context {
	s := &scope{ctx.Done(), append([]*want{w}, outer...)}
	return context.WithValue(context.WithValue(ctx, w, true), scopeKey{}, s)
}
