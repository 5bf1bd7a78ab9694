package holdfast

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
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

// attempt sends a request to one endpoint.
func (t *transport) attempt(ctx context.Context, r *request, endpoint int) outcome {
	body, wait := r.body, time.Duration(0)
	if r.waitingBody != nil {
		body, wait = r.waitingBody()
	}
	base := t.endpoints[endpoint]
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
	if strings.Contains(r.path, "%2F") {
		wire.Header.Set("Holdfast-Path", r.path) // in case a proxy decodes the path
	}
	if token := t.token(base); token != "" {
		wire.Header.Set("Authorization", "Bearer "+token)
	}

	result := &response{endpoint: endpoint, sentAt: t.now(), applied: AppliedYes}
	if r.method == http.MethodGet {
		result.applied = AppliedNo
	}
	reply, err := t.pool.RoundTrip(wire)
	if err == nil {
		result.status, result.header = reply.StatusCode, reply.Header
		if r.stream && result.status == http.StatusOK && detach() {
			result.stream, result.hangUp = reply.Body, hangUp
			return outcome{response: result}
		}
		result.body, err = readAtMost(reply.Body, responseBytesMax)
		reply.Body.Close()
		if r.stream && result.status == http.StatusOK {
			err = ctx.Err() // the stream arrived too late to be kept
		}
	}
	if err != nil {
		if ctx.Err() != nil {
			err = errors.New("no response in time")
		}
		return outcome{
			err:       &Error{cause: fmt.Errorf("%s: %w", base, err)},
			retry:     true,
			uncertain: connections.Load() > 0,
			tlsFault:  errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError)),
		}
	}
	o := classify(result)
	o.uncertain = o.uncertain || connections.Load() > 1
	return o
}

// classify decides what a complete response means for its call.
func classify(r *response) outcome {
	if r.status/100 == 2 {
		return outcome{response: r}
	}
	var p problem
	if json.Unmarshal(r.body, &p) != nil || p.Code == "" || p.Status != r.status {
		// A proxy can return any status for a request that it has already forwarded.
		if r.status >= 500 {
			return outcome{err: &Error{cause: fmt.Errorf("status %d from a proxy", r.status)}, retry: true, uncertain: true}
		}
		return outcome{err: failure(AppliedUnknown, ErrProtocol, "status %d without a problem document", r.status)}
	}
	p.clusterID, p.problem = r.header.Get("Cluster-Id"), string(r.body)
	o := outcome{err: &p.Error, retryAfter: time.Duration(min(p.RetryAfterMS, 60_000)) * time.Millisecond}
	switch {
	case p.Applied == AppliedYes:
	case p.Applied != AppliedNo || r.status == http.StatusGatewayTimeout || p.Code == "idempotency-in-flight":
		p.Applied, o.uncertain = AppliedUnknown, true
		p.Retryable = p.Retryable && (p.Replayable == nil || *p.Replayable)
		o.retry = p.Retryable
	default:
		o.retry = p.Retryable && (r.status == http.StatusTooManyRequests || r.status >= 500 && r.status != http.StatusInsufficientStorage)
	}
	return o
}
