package holdfast

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"
)

// selfSigned returns a certificate for 127.0.0.1 and its key, as PEM.
func selfSigned(serial int64) string {
	public, key, err := ed25519.GenerateKey(rand.Reader)
	check(err)
	template := &x509.Certificate{SerialNumber: big.NewInt(serial), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{{127, 0, 0, 1}}}
	cert := must(x509.CreateCertificate(rand.Reader, template, template, public, key))
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})) +
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}))
}

// echoCredentials answers every read with the credentials that it got.
func echoCredentials(w http.ResponseWriter, r *http.Request) {
	written(w, r)
	w.Header().Set("Cluster-Id", "one")
	w.Header().Set("Connection", "close")
	fmt.Fprint(w, r.Header.Get("Authorization"))
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
		fmt.Fprint(w, "certificate ", r.TLS.PeerCertificates[0].SerialNumber)
	}
}

func serveTLS(t *testing.T, identity string) string {
	server := httptest.NewUnstartedServer(http.HandlerFunc(echoCredentials))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	pair := must(tls.X509KeyPair([]byte(identity), []byte(identity)))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequestClientCert}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.URL
}

func wantCredentials(t *testing.T, client *Client, want string) {
	t.Helper()
	wantText(t, string(must(client.Get(testContext(t), "k")).Value), want)
}

func TestRotatedFilesTakeEffect(t *testing.T) {
	dir, identity := t.TempDir(), selfSigned(1)
	endpoints := []string{strings.TrimPrefix(serveTLS(t, identity), "https://")}
	ca := writeFile(dir, "ca", selfSigned(2))
	client := connect(t, Config{Endpoints: endpoints, CAFile: ca, TokenFile: writeFile(dir, "token", "\ufeff# ci\r\n one \r\nold")})
	_, err := client.Put(testContext(t), "k", nil)
	wantError(t, err, ErrUnreachable)
	if !strings.Contains(err.Error(), "unknown authority") {
		t.Fatalf("the cause is missing: %v", err)
	}
	writeFile(dir, "ca", identity)
	wantCredentials(t, client, "Bearer one")
	writeFile(dir, "token", "\xff\xfet\x00w\x00o\x00")
	wantCredentials(t, client, "Bearer two")
	writeFile(dir, "token", "")
	writeFile(dir, "ca", "damaged")
	wantCredentials(t, client, "Bearer two")
	wantError(t, errorOf(New(Config{Endpoints: endpoints, CAFile: ca})), ErrInvalid)

	writeFile(dir, "ca", identity)
	client = connect(t, Config{Endpoints: endpoints, CAFile: ca, CertFile: writeFile(dir, "cert", selfSigned(3))})
	wantCredentials(t, client, "certificate 3")
	writeFile(dir, "cert", selfSigned(4))
	wantCredentials(t, client, "certificate 4")

	client = connect(t, Config{Endpoints: endpoints, CAFile: ca, ServerName: "other.invalid"})
	wantError(t, errorOf(client.Get(testContext(t), "k")), ErrUnreachable)
}

func TestThePodsTokenGoesOnlyToItsOwnEndpoint(t *testing.T) {
	dir, identity := t.TempDir(), selfSigned(1)
	writeFile(dir, "endpoint", serveTLS(t, identity)+"\n")
	writeFile(dir, "ca.crt", identity)
	writeFile(dir, "namespace", "billing\n")
	token, other, plain := writeFile(dir, "token", "pod"), serveTLS(t, identity), serve(t, echoCredentials)
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "HOLDFAST_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("HOLDFAST_POD_DIR", dir)
	for name, c := range map[string]struct {
		variables map[string]string
		want      string
	}{
		"no settings":          {nil, "Bearer pod"},
		"other endpoint":       {map[string]string{"ENDPOINT": other}, ""},
		"named file":           {map[string]string{"ENDPOINT": other, "TOKEN_FILE": token}, "Bearer pod"},
		"named file, no TLS":   {map[string]string{"ENDPOINT": plain, "TOKEN_FILE": token}, ""},
		"token in a variable":  {map[string]string{"ENDPOINT": plain + " , " + other, "TOKEN": "mine\n"}, "Bearer mine"},
		"certificate, instead": {map[string]string{"CERT_FILE": writeFile(dir, "cert", selfSigned(5))}, "certificate 5"},
	} {
		t.Run(name, func(t *testing.T) {
			for name, value := range c.variables {
				t.Setenv("HOLDFAST_"+name, value)
			}
			client := connect(t, must(ConfigFromEnvironment()))
			wantCredentials(t, client, c.want)
			wantText(t, client.namespace, "billing")
		})
	}
	writeFile(dir, "endpoint", plain)
	wantError(t, errorOf(FromEnvironment()), ErrInvalid)
}
