package holdfast

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// blockedAddress closes every connection, as a firewall does.
func blockedAddress(t *testing.T) string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { listener.Close() })
	go func() {
		for connection, err := listener.Accept(); err == nil; connection, err = listener.Accept() {
			connection.Close()
		}
	}()
	return listener.Addr().String()
}

func TestAnEndpointIsTriedThroughTheProxyLast(t *testing.T) {
	identity := selfSigned(1)
	node, blocked := serveTLS(t, identity), blockedAddress(t)
	var tunnels lines
	proxy := serveForeign(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(&tunnels, r.Method, " ", r.Host, " ", r.Header.Get("Proxy-Authorization"), r.Header.Get("Authorization"))
		upstream := must(net.Dial("tcp", strings.TrimPrefix(node, "https://")))
		defer upstream.Close()
		connection, _, err := http.NewResponseController(w).Hijack()
		check(err)
		defer connection.Close()
		fmt.Fprint(connection, "HTTP/1.1 200 OK\r\n\r\n")
		go io.Copy(upstream, connection)
		io.Copy(connection, upstream)
	})
	t.Setenv("HTTPS_PROXY", strings.Replace(proxy, "//", "//ann:secret@", 1))
	t.Setenv("NO_PROXY", "")
	t.Setenv("no_proxy", "")
	config := Config{Endpoints: []string{blocked, node}, CAFile: writeFile(t.TempDir(), "ca", identity), Token: "t"}
	wantCredentials(t, connect(t, config), "Bearer t")
	wantText(t, &tunnels, "")
	config.Endpoints = []string{blocked}
	wantCredentials(t, connect(t, config), "Bearer t")
	wantText(t, &tunnels, "CONNECT "+blocked+" Basic YW5uOnNlY3JldA==")
}

func TestWhichEndpointsGoThroughTheProxy(t *testing.T) {
	urls := []string{"https://a.one.invalid:1", "https://two.invalid/path", "http://three.invalid"}
	for variables, want := range map[string]string{
		"HTTPS_PROXY=":                                         "[]",
		"HTTPS_PROXY=socks5://p.invalid":                       "[]",
		"https_proxy=p.invalid:3128":                           "[https://a.one.invalid:1 https://two.invalid/path]",
		"HTTPS_PROXY=http://p.invalid;NO_PROXY=*":              "[]",
		"HTTPS_PROXY=http://p.invalid;NO_PROXY=, .ONE.invalid": "[https://two.invalid/path]",
		"HTTPS_PROXY=http://p.invalid;no_proxy=x,two.invalid":  "[https://a.one.invalid:1]",
	} {
		t.Run(variables, func(t *testing.T) {
			for _, variable := range strings.Split("NO_PROXY=;no_proxy=;"+variables, ";") {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv(name, value)
			}
			var proxied []string
			for _, endpoint := range connect(t, Config{Endpoints: urls}).endpoints[len(urls):] {
				proxied = append(proxied, endpoint.url)
			}
			wantText(t, proxied, want)
		})
	}
}
