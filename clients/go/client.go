// Package holdfast is a client for Holdfast, a distributed lock and config service.
//
// The client fails over between endpoints, retries a request only if that cannot apply it twice, renews
// sessions in the background and resumes watches. A held lock has a context that is cancelled when the lock
// is lost. All methods are safe for concurrent use.
package holdfast

import (
	"cmp"
	"context"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
)

// Config configures a [Client]. Only Endpoints is required.
type Config struct {
	// Endpoints are nodes or load balancers, each a URL or host:port. The latter means https if a token or
	// any TLS field is set. Behind a reverse proxy, a URL can have a path. An https endpoint that does not
	// respond directly is also tried through HTTPS_PROXY, unless NO_PROXY lists it.
	Endpoints []string
	// Namespace scopes locks, elections and keys. The default is "default".
	Namespace string

	// Token is a bearer token. It is sent to every endpoint.
	Token string
	// TokenFile overrides Token, and is read again for every request.
	TokenFile string
	// CAFile has the CAs to trust instead of the system's. It is read again for every connection.
	CAFile string
	// CertFile and KeyFile have a client certificate, and are read again for every connection. KeyFile
	// defaults to CertFile.
	CertFile, KeyFile string
	// ServerName is the name in the nodes' certificate. The default is the endpoint's host.
	ServerName string

	// AttemptTimeout limits one attempt, excluding any wait for a lock. The default is 5 s.
	AttemptTimeout time.Duration
	// Timeout limits a call with all its retries, excluding any wait for a lock. The default is 30 s.
	Timeout time.Duration
	// Logger, if set, receives warnings, and failed attempts at the level Info. The warnings about a wait that
	// looks nested or meets an outage, and about a live config that is refused, go to [slog.Default] otherwise.
	Logger *slog.Logger

	pod podVolume
}

// Client is a connection pool to one cluster, and the namespace that its calls use.
type Client struct {
	*transport
	namespace string
}

// New returns a client. It reads the files that config names, and sends no request.
func New(config Config) (*Client, error) {
	if len(config.Endpoints) == 0 {
		return nil, invalid("no endpoint")
	}
	if config.AttemptTimeout < 0 || config.Timeout < 0 {
		return nil, invalid("a timeout is negative")
	}
	t := &transport{
		attemptTimeout: cmp.Or(config.AttemptTimeout, 5*time.Second),
		timeout:        cmp.Or(config.Timeout, 30*time.Second),
		logger:         config.Logger,
		now:            leaseClock,
		grants:         grants{clusters: map[grantKey][]string{}},
	}
	t.renewer = &renewer{transport: t, sessions: map[*Session]*renewal{}}
	hasToken := config.Token+config.TokenFile+config.pod.tokenFile != ""
	var urls []string
	for _, text := range config.Endpoints {
		endpoint, err := parseEndpoint(text, hasToken || config.CAFile+config.CertFile+config.ServerName != "")
		if err != nil {
			return nil, err
		}
		urls = append(urls, endpoint)
	}
	var err error
	if t.token, err = newTokenSource(config); err != nil {
		return nil, err
	}
	newTLSConfig, err := newTLSSource(config)
	if err != nil {
		return nil, err
	}
	t.rotates = config.TokenFile+config.CertFile+config.pod.tokenFile != ""
	t.endpoints = newEndpoints(urls, newTLSConfig, t.attemptTimeout)
	t.open, t.close = context.WithCancel(context.Background())
	return &Client{t, cmp.Or(config.Namespace, "default")}, nil
}

// InNamespace returns a client for another namespace. It shares connections with c, and closing either
// closes both.
func (c *Client) InNamespace(namespace string) *Client { return &Client{c.transport, namespace} }

// transport is the state that the clients of all namespaces share.
type transport struct {
	endpoints []endpoint
	current   atomic.Int64 // the index of the endpoint that calls try first
	token     func(endpoint string) string
	rotates   bool // whether a credential comes from a file, so that a later attempt may have a new one

	attemptTimeout, timeout time.Duration
	logger                  *slog.Logger
	now                     func() time.Duration

	open      context.Context
	close     context.CancelFunc
	closeOnce sync.Once
	closers   sync.Map
	wants     wants
	grants    grants
	replaced  replacedClusters
	renewer   *renewer
}

// atClose makes Close call a function, unless ctx is done before.
func (t *transport) atClose(ctx context.Context, end func()) {
	t.closers.Store(&end, nil)
	context.AfterFunc(ctx, func() { t.closers.Delete(&end) })
}

// clientName returns the default name of this program's sessions and consumers.
var clientName = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	program, _ := os.Executable()
	name := cmp.Or(os.Getenv("HOLDFAST_CLIENT_NAME"), host+":"+filepath.Base(program))
	return strings.Join(strings.FieldsFunc(strings.ToValidUTF8(name[:min(len(name), 250)], ""), unicode.IsControl), "")
})

func (t *transport) log(level slog.Level, message string, args ...any) {
	if t.logger != nil {
		t.logger.Log(context.Background(), level, "holdfast: "+message, args...)
	}
}

func (t *transport) warn(message string, args ...any) { t.log(slog.LevelWarn, message, args...) }

// warnAlways is for a state in which a program that has no logger would otherwise be stuck in silence.
func (t *transport) warnAlways(message string, args ...any) {
	cmp.Or(t.logger, slog.Default()).Warn("holdfast: "+message, args...)
}

// path returns the path of a resource in the client's namespace.
func (c *Client) path(segments ...string) string {
	path := "/v1/namespaces/" + url.PathEscape(c.namespace)
	for _, segment := range segments {
		path += "/" + url.PathEscape(segment)
	}
	return path
}
