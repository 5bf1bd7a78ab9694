package holdfast

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	writesPerQuestion = 100              // the client asks for the leader's address with one of this many writes
	directLifetime    = 30 * time.Second // how long an address is used, and no other is asked for
	directTimeout     = time.Second      // a follower notices a silent leader about as soon
	directBytesMax    = 64 << 10
)

// directRoute leads to the leader, and saves a client with many writes their forwarding. Only the first
// attempt of a small write takes it. Any doubt ends it, and the endpoints serve as before.
type directRoute struct {
	mutex  sync.Mutex
	writes int
	until  time.Time
	leader way
}

// way is where an attempt goes. The zero value is its endpoint.
type way struct {
	base     string
	identity [2]string
	asks     bool // for the leader's address
}

// identityOf returns the cluster and the node that served a response.
func identityOf(header http.Header) [2]string {
	return [2]string{header.Get("Cluster-Id"), header.Get("Served-By")}
}

// wayOf returns the way of a call's first attempt.
func (d *directRoute) wayOf(r *request) way {
	if d == nil || r.method == http.MethodGet || len(r.body) > directBytesMax || !strings.HasPrefix(r.path, "/v1/namespaces/") {
		return way{}
	}
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if time.Now().Before(d.until) {
		return d.leader
	}
	d.writes = (d.writes + 1) % writesPerQuestion
	return way{asks: d.writes == 0}
}

// set decides the way of the next writes.
func (d *directRoute) set(leader way) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	d.leader, d.until = leader, time.Now().Add(directLifetime)
}

// learn updates the direct route from the outcome of an attempt.
func (t *transport) learn(w way, o outcome) {
	if w.base != "" && (o.retry || o.err != nil && o.err.Code == "" || o.response != nil && identityOf(o.response.header) != w.identity) {
		t.direct.set(way{})
	}
	if !w.asks || o.response == nil {
		return
	}
	// A path means a reverse proxy.
	scheme, rest, _ := strings.Cut(t.endpoints[o.endpoint], "://")
	if address := o.response.header.Get("Leader-Address"); address != "" && !strings.Contains(rest, "/") {
		t.direct.set(way{})
		go t.probe(way{base: scheme + "://" + address, identity: identityOf(o.response.header)})
	}
}

// probe takes an address once a request without a token has found the same leader there.
func (t *transport) probe(leader way) {
	ctx, cancel := context.WithTimeout(t.open, directTimeout)
	defer cancel()
	wire, err := http.NewRequestWithContext(ctx, http.MethodHead, leader.base+"/errors/", nil)
	if err != nil {
		return
	}
	if reply, err := t.pool.RoundTrip(wire); err == nil {
		reply.Body.Close()
		if reply.StatusCode == http.StatusOK && leader.identity[0] != "" && identityOf(reply.Header) == leader.identity {
			t.direct.set(leader)
		}
	}
}
