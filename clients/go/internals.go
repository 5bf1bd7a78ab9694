package holdfast

// This file has all that depends on internals of Go: the text of a stack trace, and the fields of package context.
// It is deprecated, and exists for the behaviour that version 0.3.0 documents. If Go changes, each function finds
// nothing. A nested wait is then refused only if it has the holder's own context, and any other goes on.

import (
	"context"
	"reflect"
	"regexp"
	"runtime"
)

// goroutine identifies a goroutine, or is empty if that is unknown.
type goroutine string

func (g goroutine) is(other goroutine) bool { return g != "" && g == other }

var stackHeader = regexp.MustCompile(`^goroutine \d+ `)

func (t *transport) currentGoroutine() goroutine {
	if t.avoidsInternals {
		return ""
	}
	stack := make([]byte, 40)
	return goroutine(stackHeader.Find(stack[:runtime.Stack(stack, false)]))
}

// descendsFrom reports whether an ancestor with this Done channel is certain to cancel ctx. Package context has no
// accessor for a parent, so this reads the embedded field of the types that it knows, and stops at any other.
func (t *transport) descendsFrom(ctx context.Context, done <-chan struct{}) bool {
	if t.avoidsInternals {
		return false
	}
	switch reflect.TypeOf(ctx).String() {
	case "*context.cancelCtx", "*context.timerCtx", "*context.valueCtx":
		if field := reflect.ValueOf(ctx).Elem().FieldByName("Context"); field.IsValid() && field.CanInterface() {
			parent, ok := field.Interface().(context.Context)
			return ok && (parent.Done() == done || t.descendsFrom(parent, done))
		}
	}
	return false
}
