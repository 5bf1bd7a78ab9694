package holdfast

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const responseBytesMax = 64 << 20

// response is a successful response.
type response struct {
	status   int
	header   http.Header
	body     []byte
	endpoint int
	sentAt   time.Duration // on the lease clock
	applied  Applied       // what a caller reports if it cannot use the response

	stream io.Reader // in place of body, for an event stream
	hangUp context.CancelFunc
}

func (r *response) clusterID() string { return r.header.Get("Cluster-Id") }

func (r *response) decode(into any) error {
	if err := json.Unmarshal(r.body, into); err != nil {
		return r.malformed(err.Error())
	}
	return nil
}

func (r *response) malformed(detail string) error {
	return failure(r.applied, ErrProtocol, "status %d: %s", r.status, detail)
}

// outcome is the result of one attempt. Either response or err is set.
type outcome struct {
	response *response
	err      *Error
	endpoint int

	retry      bool // whether another attempt is safe and may succeed
	uncertain  bool // whether the request may have been applied without a response that says so
	tlsFault   bool
	retryAfter time.Duration
}

// attempt sends a request to one endpoint. It counts in arriving while it reads the body of a node's response.
func (t *transport) attempt(ctx context.Context, r *request, endpoint int, arriving *atomic.Int32) outcome {
	body, wait := r.body, r.restOfWait()
	if r.waitingBody != nil {
		body = r.waitingBody(wait)
	}
	base := t.endpoints[endpoint].url
	ctx, stop := context.WithTimeout(ctx, r.attemptTimeout+wait)
	defer stop()
	// An event stream outlives its attempt, so the connection has a context of its own.
	connection, hangUp := context.WithCancel(context.WithoutCancel(ctx))
	detach := context.AfterFunc(ctx, hangUp)

	// Nothing was sent unless the request got a connection. It gets a second one if net/http repeats it by
	// itself, and the response then says nothing about the first.
	var connections atomic.Int32
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connections.Add(1) }}
	wire, err := http.NewRequestWithContext(httptrace.WithClientTrace(connection, trace), r.method, base+r.path, bytes.NewReader(body))
	if err != nil {
		return outcome{err: failure(AppliedNo, ErrInvalid, "%w", err)}
	}
	wire.URL.RawQuery = r.query.Encode()
	for name, value := range r.header {
		wire.Header.Set(name, value)
	}
	if strings.Contains(r.path, "%") {
		wire.Header.Set("Holdfast-Path", r.path) // in case a proxy decodes the path
	}
	t.replaced.addTo(wire.Header)
	if token := t.token(base); token != "" {
		wire.Header.Set("Authorization", "Bearer "+token)
	}

	result := &response{endpoint: endpoint, sentAt: t.now(), applied: AppliedYes}
	if r.method == http.MethodGet {
		result.applied = AppliedNo
	}
	reply, err := t.endpoints[endpoint].pool.RoundTrip(wire)
	if err == nil {
		result.status, result.header = reply.StatusCode, reply.Header
		t.replaced.learn(result)
		// The body of a 503 may say that the request was not executed.
		if err := t.replaced.check(result); err != nil && result.status != http.StatusServiceUnavailable {
			reply.Body.Close()
			return discarded(base, err)
		}
		isStream := r.stream && result.status == http.StatusOK && result.clusterID() != ""
		if isStream && detach() {
			result.stream, result.hangUp = reply.Body, hangUp
			return outcome{response: result}
		}
		switch {
		case isStream:
			err = ctx.Err() // the stream arrived too late to be kept
		case result.clusterID() != "":
			arriving.Add(1)
			result.body, err = readAtMost(reply.Body, responseBytesMax)
			arriving.Add(-1)
		case result.status >= 400: // a node that has no cluster yet is known by its problem document
			result.body, err = readAtMost(reply.Body, responseBytesMax)
		}
		reply.Body.Close()
	}
	if err != nil {
		if ctx.Err() != nil {
			err = errors.New("no response in time")
		}
		return outcome{
			err:       &Error{cause: fmt.Errorf("%s: %w", base, err)},
			retry:     true,
			uncertain: connections.Load() > 0,
			tlsFault:  isTLSFault(err),
		}
	}
	o := classify(result, base)
	isRefused := o.retry && o.err.Cause == "cluster-replaced" && o.err.Applied == AppliedNo
	if err := t.replaced.check(result); err != nil && !isRefused {
		return discarded(base, err)
	}
	o.uncertain = o.uncertain || connections.Load() > 1
	return o
}

// discarded returns the outcome of an attempt whose response counts as none.
func discarded(endpoint string, why error) outcome {
	return outcome{err: &Error{cause: fmt.Errorf("%s: %w", endpoint, why)}, retry: true, uncertain: true}
}

// isTLSFault reports whether a connection has failed because of the client's settings.
func isTLSFault(err error) bool {
	// Package tls has no public type for the alerts that it receives.
	var alert *net.OpError
	isRejected := errors.As(err, &alert) && alert.Op == "remote error" && strings.Contains(alert.Err.Error(), "certificate")
	return isRejected || errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError))
}

// tooLarge are the statuses that reject the request itself, so that a retry is useless even if a proxy has sent them.
var tooLarge = []int{http.StatusRequestEntityTooLarge, http.StatusRequestURITooLong, http.StatusRequestHeaderFieldsTooLarge}

// classify decides what a complete response means for its call.
func classify(r *response, endpoint string) outcome {
	if r.status/100 == 2 && r.clusterID() != "" {
		return outcome{response: r}
	}
	var p problem
	isProblem := json.Unmarshal(r.body, &p) == nil && p.Code != "" && p.Status == r.status
	// Other servers have errors with a code and a status too.
	isFromNode := r.clusterID() != "" || isProblem && p.Applied != ""
	if !isFromNode && slices.Contains(tooLarge, r.status) {
		return outcome{err: failure(AppliedUnknown, ErrProtocol, "%s: status %d: the request is too large", endpoint, r.status)}
	}
	if !isFromNode || !isProblem && r.status >= 500 {
		cause := fmt.Errorf("%s: status %d from a proxy or another server", endpoint, r.status)
		if r.status < 500 {
			cause = fmt.Errorf("%w: %w", ErrProtocol, cause)
		}
		// A proxy can return any status for a request that it has already forwarded.
		return outcome{err: &Error{cause: cause}, retry: true, uncertain: true}
	}
	if !isProblem {
		return outcome{err: failure(AppliedUnknown, ErrProtocol, "status %d without a problem document", r.status)}
	}
	p.clusterID, p.problem, p.reason = r.clusterID(), string(r.body), p.Reason
	if seconds, err := strconv.ParseUint(r.header.Get("Retry-After"), 10, 32); err == nil && p.RetryAfterMS == 0 {
		p.RetryAfterMS = int64(seconds) * 1000
	}
	o := outcome{err: &p.Error, retryAfter: time.Duration(min(p.RetryAfterMS, 60_000)) * time.Millisecond}
	switch {
	case p.Applied == AppliedYes:
	case p.Applied != AppliedNo || r.status == http.StatusGatewayTimeout || p.Code == "idempotency-in-flight":
		p.Applied, o.uncertain = AppliedUnknown, true
		if p.Replayable != nil {
			p.Retryable = *p.Replayable
		}
		o.retry = p.Retryable
	default:
		o.retry = p.Retryable && (r.status == http.StatusTooManyRequests || r.status >= 500 && r.status != http.StatusInsufficientStorage)
	}
	return o
}
