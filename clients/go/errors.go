package holdfast

import (
	"errors"
	"fmt"
)

// Code is an error code of the server. Match one with [errors.Is]; Code("queue-full") works for any code
// that has no constant here.
type Code string

func (c Code) Error() string { return "holdfast: " + string(c) }

// The error codes that programs usually handle.
const (
	ErrLockHeld         Code = "lock-held"
	ErrWaitTimeout      Code = "wait-timeout"
	ErrWouldDeadlock    Code = "would-deadlock"
	ErrKeyNotFound      Code = "key-not-found"
	ErrRevisionMismatch Code = "revision-mismatch"
	ErrStaleToken       Code = "stale-token"
	ErrCompacted        Code = "revision-compacted"
	ErrHistoryChanged   Code = "history-changed"
	ErrUnauthenticated  Code = "unauthenticated"
	ErrForbidden        Code = "forbidden"
)

// Failures without a definite response from the server. Match them with [errors.Is].
var (
	// ErrOutcomeUnknown matches every error after which a write may or may not have been applied.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrUnreachable means that no endpoint responded in time, and that nothing was applied.
	ErrUnreachable = errors.New("no endpoint responded")
	// ErrProtocol means that a response is not valid for the API, for example because it came from a proxy.
	ErrProtocol = errors.New("invalid response")
	// ErrInvalid means that the client refused a setting or an argument.
	ErrInvalid = errors.New("invalid argument")
)

// The reasons why a session or lock ends, as [context.Cause] reports them for its context.
var (
	ErrLeaseExpired   = errors.New("no keepalive succeeded before the lease expired")
	ErrSessionEnded   = errors.New("the server has ended the session")
	ErrRevoked        = errors.New("the server no longer lists the lock as held")
	ErrClusterChanged = errors.New("the endpoint belongs to a different cluster now")
	ErrMaxHold        = errors.New("the maximum hold time has passed")
	ErrReleased       = errors.New("released by this process")
	ErrClosed         = errors.New("the client is closed")
)

// Applied tells whether a failed call took effect.
type Applied string

// The values of [Applied].
const (
	AppliedNo      Applied = "no"
	AppliedYes     Applied = "yes"
	AppliedUnknown Applied = "unknown"
)

// Error is the error of a failed call.
type Error struct {
	// Applied covers all attempts of the call.
	Applied Applied `json:"applied"`

	// The other fields are set only if the server rejected the call.
	Code      Code   `json:"code"`
	Status    int    `json:"status"`
	Detail    string `json:"detail"`
	Retryable bool   `json:"retryable"`
	Hint      string `json:"hint"`
	RequestID string `json:"request_id"`
	// Cause tells the errors that share a code apart, such as "release-exists". It is empty for most.
	Cause string `json:"cause"`
	// Revision is the key's ModRevision for ErrRevisionMismatch, and the oldest revision for ErrCompacted.
	Revision uint64 `json:"revision"`

	cause     error
	problem   string // the whole document
	reason    string // why a claim or session has ended
	clusterID string

	isIndefinite    bool // whether the call has ended without a definite response
	isMisconfigured bool // whether that is because of a fault of the settings at every endpoint
}

func (e *Error) Error() string {
	if e.Code == "" {
		return fmt.Sprintf("holdfast: %v", e.cause)
	}
	text := e.Code.Error() + ": " + e.Detail
	if e.Applied == AppliedUnknown {
		text += " (the request may have been applied)"
	}
	return text
}

// Unwrap returns the underlying failure, such as a network error or the error of the call's context.
func (e *Error) Unwrap() error { return e.cause }

// Problem returns the server's whole problem document as JSON, or "". It has the members that depend on the
// code, such as the hold that keeps a lock closed.
func (e *Error) Problem() string { return e.problem }

// Is matches the error's [Code], and [ErrOutcomeUnknown].
func (e *Error) Is(target error) bool {
	return e.Code != "" && target == e.Code || target == ErrOutcomeUnknown && e.Applied == AppliedUnknown
}

// problem is a problem document (RFC 9457), with the fields that only the client needs.
type problem struct {
	Error
	RetryAfterMS int64  `json:"retry_after_ms"`
	Replayable   *bool  `json:"replayable"`
	Reason       string `json:"reason"`
	Resume       string `json:"resume"`
}

func failure(applied Applied, kind error, format string, args ...any) *Error {
	return &Error{Applied: applied, cause: fmt.Errorf("%w: %w", kind, fmt.Errorf(format, args...))}
}

func invalid(format string, args ...any) error {
	return failure(AppliedNo, ErrInvalid, format, args...)
}

// isTransient reports whether repeating an idempotent call that failed with err may succeed.
func isTransient(err error) bool {
	var e *Error
	if !errors.As(err, &e) {
		return false
	}
	if e.Code != "" {
		return e.Retryable
	}
	return e.isIndefinite || errors.Is(err, ErrUnreachable)
}

// isRefusal reports whether a node has rejected a call.
func isRefusal(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Code != ""
}
