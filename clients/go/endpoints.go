package holdfast

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// endpoint is one way to reach a configured URL.
type endpoint struct {
	url       string
	pool      *http.Transport
	isProxied bool
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// newEndpoints lists each URL, and then once more each that the environment's proxy may reach.
func newEndpoints(urls []string, newTLSConfig func() *tls.Config, attemptTimeout time.Duration) []endpoint {
	dialer := &net.Dialer{Timeout: min(attemptTimeout, 2*time.Second)}
	var endpoints []endpoint
	direct := newPool(dialer.DialContext, newTLSConfig, dialer.Timeout)
	for _, url := range urls {
		endpoints = append(endpoints, endpoint{url: url, pool: direct})
	}
	if proxy := proxyFromEnvironment(dialer); proxy != nil {
		tunnels := newPool(proxy.dial, newTLSConfig, attemptTimeout)
		for _, url := range urls {
			if proxy.appliesTo(url) {
				endpoints = append(endpoints, endpoint{url: url, pool: tunnels, isProxied: true})
			}
		}
	}
	return endpoints
}

// newPool does TLS itself, so that each connection gets the current certificates.
func newPool(dial dialFunc, newTLSConfig func() *tls.Config, timeout time.Duration) *http.Transport {
	dialTLS := func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		plain, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		config := newTLSConfig()
		if config.ServerName == "" {
			config.ServerName, _, _ = net.SplitHostPort(address) // net/http has joined them
		}
		secure := tls.Client(plain, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			plain.Close()
			if errors.As(err, new(tls.RecordHeaderError)) {
				err = fmt.Errorf("the server does not speak TLS; for plain HTTP, start the endpoint with http:// (%w)", err)
			}
			return nil, err
		}
		return secure, nil
	}
	return &http.Transport{
		DialContext:         dial,
		DialTLSContext:      dialTLS,
		DisableCompression:  true,
		MaxIdleConnsPerHost: 64,
		IdleConnTimeout:     30 * time.Second,
	}
}

func (t *transport) closeIdleConnections() {
	for _, endpoint := range t.endpoints {
		endpoint.pool.CloseIdleConnections()
	}
}

func parseEndpoint(text string, useTLS bool) (string, error) {
	if !strings.Contains(text, "://") {
		if useTLS {
			text = "https://" + text
		} else {
			text = "http://" + text
		}
	}
	u, err := url.Parse(text)
	if strings.Contains(text, "@") {
		return "", invalid("an endpoint must not contain credentials")
	}
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || strings.ContainsAny(text, "?#") {
		return "", invalid("endpoint %q: expected http://host:port, https://host:port or host:port", text)
	}
	return u.Scheme + "://" + strings.ToLower(u.Host) + strings.TrimRight(u.EscapedPath(), "/"), nil
}
