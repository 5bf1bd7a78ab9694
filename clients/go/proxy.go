package holdfast

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
)

// proxy is the HTTP proxy that HTTPS_PROXY names. [http.ProxyFromEnvironment] has other rules than the other
// Holdfast clients, and reads the environment only once.
type proxy struct {
	url        *url.URL
	exceptions []string
	dialer     *net.Dialer
}

// proxyFromEnvironment returns nil unless an HTTP proxy is set. Other programs may need another kind, so that is no error.
func proxyFromEnvironment(dialer *net.Dialer) *proxy {
	text := cmp.Or(os.Getenv("HTTPS_PROXY"), os.Getenv("https_proxy"))
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" || u.Hostname() == "" {
		return nil
	}
	p := &proxy{url: u, dialer: dialer}
	for _, entry := range strings.Split(os.Getenv("NO_PROXY")+","+os.Getenv("no_proxy"), ",") {
		if entry = strings.TrimSpace(entry); entry != "" {
			p.exceptions = append(p.exceptions, strings.ToLower(entry))
		}
	}
	return p
}

func (p *proxy) appliesTo(endpoint string) bool {
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "https" {
		return false
	}
	return !slices.ContainsFunc(p.exceptions, func(entry string) bool {
		return entry == "*" || strings.HasSuffix(u.Hostname(), entry)
	})
}

// dial opens a tunnel to an address.
func (p *proxy) dial(ctx context.Context, network, address string) (net.Conn, error) {
	connection, err := p.dialer.DialContext(ctx, network, net.JoinHostPort(p.url.Hostname(), cmp.Or(p.url.Port(), "80")))
	if err != nil {
		return nil, fmt.Errorf("proxy %s: %w", p.url.Host, err)
	}
	defer context.AfterFunc(ctx, func() { connection.Close() })()
	if err := p.connect(connection, address); err != nil {
		connection.Close()
		return nil, fmt.Errorf("proxy %s: %w", p.url.Host, cmp.Or(ctx.Err(), err))
	}
	return connection, nil
}

func (p *proxy) connect(connection net.Conn, address string) error {
	wire := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{}}
	if user := p.url.User; user != nil {
		password, _ := user.Password()
		wire.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if err := wire.Write(connection); err != nil {
		return err
	}
	// In TLS the client speaks first, so the buffer cannot take any data of the tunnel.
	reply, err := http.ReadResponse(bufio.NewReader(connection), wire)
	if err != nil {
		return err
	}
	if reply.StatusCode/100 != 2 {
		return fmt.Errorf("status %d for CONNECT", reply.StatusCode)
	}
	return nil
}
