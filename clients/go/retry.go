package holdfast

import (
	"cmp"
	"context"
	crand "crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"
)

const (
	hedgeDelay   = 250 * time.Millisecond // for a request that adds no log entry
	overdueAfter = time.Second            // for a write to a session or claim
	inFlightMax  = 12                     // attempts of one call
)

// request is one call. It must be safe to repeat: a read, a write with an idempotency key, or a write that
// names the id which it creates or ends.
type request struct {
	method, path string
	query        url.Values
	header       map[string]string
	body         []byte
	guard        Guard // that of its header, if it has one
	stream       bool
	err          error // why the request must not be sent

	// waitEnd is the time until which a node may stay silent. The timeouts and the hedge count from then.
	waitEnd time.Time
	// waitingBody replaces body, because each attempt asks for the rest of the wait.
	waitingBody func(wait time.Duration) []byte
	// continues is set if an earlier call for the same id may have taken effect.
	continues bool

	timeout, attemptTimeout time.Duration // default to the client's
	// hedge, if set, is the delay after which a further attempt starts beside those in flight.
	hedge time.Duration
	// persistent keeps retrying after a 401 or a TLS fault, in case a file is replaced meanwhile.
	persistent bool
	pauseMax   time.Duration
	// optional gives up when a node sheds load, because the caller has a request that is never shed.
	optional bool
}

// restOfWait is zero only for a request without a wait, which a node treats differently.
func (r *request) restOfWait() time.Duration {
	if r.waitEnd.IsZero() {
		return 0
	}
	return max(time.Until(r.waitEnd), time.Millisecond)
}

// call makes attempts until one has a definite result or the time is up.
func (t *transport) call(caller context.Context, r request) (*response, error) {
	if err := r.validate(); err != nil {
		return nil, err
	}
	r.attemptTimeout = cmp.Or(r.attemptTimeout, t.attemptTimeout)
	ctx, cancel := context.WithTimeout(caller, cmp.Or(r.timeout, t.timeout)+r.restOfWait())
	defer cancel()
	defer context.AfterFunc(t.open, cancel)()

	last := &Error{cause: errors.New("no attempt was made")}
	endpoint, uncertain, tlsFaults := int(t.current.Load()), false, 0
	// One endpoint may be a load balancer, where each new connection can lead to another node.
	perPause := max(len(t.endpoints), 3)
	isMisconfigured := false
	for failures := 1; ctx.Err() == nil && t.open.Err() == nil; failures++ {
		o := t.round(ctx, &r, endpoint)
		uncertain = uncertain || o.uncertain
		if !o.retry {
			t.current.Store(int64(o.endpoint))
			if o.err != nil {
				return nil, r.rejected(o.err, uncertain)
			}
			return o.response, nil
		}
		if ctx.Err() == nil || failures == 1 {
			last = o.err
		}
		// A proxy that does not lead to the endpoint says nothing about it.
		isProxyFailure := t.endpoints[o.endpoint].isProxied && o.err.Code == ""
		if o.tlsFault {
			tlsFaults++
		} else if !isProxyFailure {
			tlsFaults = 0
		}
		if tlsFaults >= perPause && !r.persistent {
			isMisconfigured = true
			break
		}
		pause := cmp.Or(o.retryAfter, backoff(failures/perPause-1))
		if o.err.Status == http.StatusTooManyRequests {
			endpoint = o.endpoint
			sleep(ctx, jitter(pause))
		} else if endpoint = t.next(o.endpoint); failures%perPause == 0 {
			sleep(ctx, jitter(min(pause, cmp.Or(r.pauseMax, pause))))
		}
	}
	err := t.gaveUp(caller, last, (uncertain || r.continues) && r.method != http.MethodGet)
	err.isIndefinite = true
	err.isMisconfigured = isMisconfigured
	return nil, err
}

// round sends an attempt and its hedges, and returns the first definite result or else the last failure. A
// frozen node accepts connections and never responds, and a lease has no time for several timeouts.
func (t *transport) round(ctx context.Context, r *request, endpoint int) outcome {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	outcomes, finished := make(chan outcome), make(chan struct{})
	defer close(finished)
	inFlight := 0
	uncertain := false
	var arriving atomic.Int32
	var due <-chan time.Time
	start := func(endpoint int) {
		inFlight++
		go func() {
			o := t.attempt(ctx, r, endpoint, &arriving)
			o.endpoint = endpoint
			select {
			case outcomes <- o:
			case <-finished:
				if o.response != nil && o.response.stream != nil {
					o.response.hangUp()
				}
			}
		}()
		if r.hedge > 0 {
			due = time.After(r.restOfWait() + r.hedge)
		}
	}
	start(endpoint)
	for {
		hedges := due
		if inFlight == inFlightMax {
			hedges = nil
		}
		select {
		case <-hedges:
			if arriving.Load() > 0 {
				due = time.After(r.hedge)
			} else if ctx.Err() == nil {
				t.closeIdleConnections()
				endpoint = t.next(endpoint)
				start(endpoint)
			}
		case o := <-outcomes:
			inFlight--
			uncertain = uncertain || o.uncertain
			o.retry = r.retries(o)
			if o.retry && ctx.Err() == nil {
				t.log(slog.LevelInfo, "attempt failed", "method", r.method, "path", r.path, "error", o.err)
				if o.err.Status != http.StatusTooManyRequests {
					t.closeIdleConnections()
				}
			}
			if !o.retry || inFlight == 0 {
				o.uncertain = uncertain || inFlight > 0
				return o
			}
		}
	}
}

// retries reports whether the call goes on after an attempt.
func (r *request) retries(o outcome) bool {
	if o.err == nil || r.optional && (o.err.Code == "overloaded" || o.err.Status == http.StatusTooManyRequests) {
		return false
	}
	return o.retry || r.persistent && o.err.Code == ErrUnauthenticated
}

func (t *transport) next(endpoint int) int { return (endpoint + 1) % len(t.endpoints) }

// settledCodes are the rejections that hold for every attempt with the same idempotency key. Any other may
// have been made without a look at the idempotency record.
var settledCodes = []Code{ErrRevisionMismatch, ErrStaleToken, "session-not-found", "session-expired"}

// rejected makes a final error describe all attempts of the call.
func (r *request) rejected(err *Error, uncertain bool) *Error {
	settled := r.header["Idempotency-Key"] != "" && slices.Contains(settledCodes, err.Code)
	if r.method == http.MethodGet {
		err.Applied = AppliedNo
	} else if uncertain && err.Applied == AppliedNo && !settled {
		err.Applied = AppliedUnknown
	}
	return err
}

// gaveUp returns the error of a call that got no definite result.
func (t *transport) gaveUp(caller context.Context, last *Error, uncertain bool) *Error {
	// The last attempt's error code must not match, because it does not describe the call.
	detail := cmp.Or(last.cause, errors.New(string(last.Code)+": "+last.Detail))
	stopped := t.stopped(caller)
	if stopped != nil {
		detail = fmt.Errorf("%w; last attempt: %w", stopped, detail)
	}
	switch {
	case uncertain:
		return failure(AppliedUnknown, ErrOutcomeUnknown, "%w", detail)
	case stopped != nil:
		return &Error{Applied: AppliedNo, cause: detail}
	case last.Code != "":
		last.Applied = AppliedNo
		return last
	}
	return failure(AppliedNo, ErrUnreachable, "%w", detail)
}

// stopped returns why work under ctx must stop, or nil.
func (t *transport) stopped(ctx context.Context) error {
	if t.open.Err() != nil {
		return ErrClosed
	}
	err := ctx.Err()
	if cause := context.Cause(ctx); err != nil && cause != err {
		return fmt.Errorf("%w: %w", err, cause)
	}
	return err
}

func (r *request) validate() error {
	for _, segment := range strings.Split(r.path, "/")[1:] {
		// A proxy could resolve such a path to another resource.
		if segment == "" || segment == "." || segment == ".." {
			return invalid(`a name or a segment of a key is empty, "." or ".."`)
		}
	}
	for name, value := range r.header {
		if value == "" || !isHeaderText(value) {
			return invalid("%q is not a valid %s header", value, name)
		}
	}
	return r.err
}

func isHeaderText(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r == 0x7f })
}

func backoff(round int) time.Duration {
	return min(50*time.Millisecond<<min(max(round, 0), 5), time.Second)
}

func jitter(d time.Duration) time.Duration { return d + rand.N(max(d/4, 1)) }

// sleep reports whether the whole duration passed before ctx was done.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func randomID() string {
	var id [16]byte
	if _, err := crand.Read(id[:]); err != nil {
		panic(err) // a predictable id could make two clients share a lock
	}
	return hex.EncodeToString(id[:])
}
