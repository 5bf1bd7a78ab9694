package holdfast

import (
	"slices"
	"sync"
)

const guardClusterHeader = "Guard-Cluster"

// grants has the clusters that granted the client's locks. Programs compare, print and build a [Guard], so it cannot
// have a field for that.
type grants struct {
	mutex sync.Mutex
	// clusters are oldest first. There are several if an empty cluster has repeated a token.
	clusters map[grantKey][]string
}

type grantKey struct {
	namespace string
	guard     Guard
}

// record remembers the grants of a claim until forget is called.
func (g *grants) record(entries []listedClaim, cluster string) (forget func()) {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	var keys []grantKey
	for _, entry := range entries {
		guard := Guard{Name: entry.Lock + entry.Election, Token: entry.Token, Election: entry.Election != ""}
		key := grantKey{entry.Namespace, guard}
		keys = append(keys, key)
		g.clusters[key] = append(g.clusters[key], cluster)
	}
	return sync.OnceFunc(func() { g.remove(keys, cluster) })
}

func (g *grants) remove(keys []grantKey, cluster string) {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	for _, key := range keys {
		index := slices.Index(g.clusters[key], cluster)
		g.clusters[key] = slices.Delete(g.clusters[key], index, index+1)
		if len(g.clusters[key]) == 0 {
			delete(g.clusters, key)
		}
	}
}

// withGuardCluster makes a write name the cluster of its guard, if the client has that grant. Of two that have issued
// the token it is the earlier, because the write may be that of the earlier holder.
func (c *Client) withGuardCluster(r request) request {
	c.grants.mutex.Lock()
	defer c.grants.mutex.Unlock()
	if clusters := c.grants.clusters[grantKey{c.namespace, r.guard}]; len(clusters) > 0 {
		r.header[guardClusterHeader] = clusters[0]
	}
	return r
}
