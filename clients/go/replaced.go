package holdfast

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
)

const replacedMax = 16

var clusterIDPattern = regexp.MustCompile(`^[A-Za-z0-9_.-]{1,64}$`)

// replacedClusters are those that the client must not return to, because one that it has used replaced them.
type replacedClusters struct {
	mutex sync.Mutex
	ids   []string // newest first
}

// learn remembers the predecessors that a response names, unless its own cluster is replaced.
func (c *replacedClusters) learn(r *response) {
	listed := strings.Join(r.header.Values("Cluster-Replaces"), ",")
	if listed == "" || r.clusterID() == "" {
		return
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if slices.Contains(c.ids, r.clusterID()) {
		return
	}
	var ids []string
	for _, entry := range append(strings.Split(listed, ","), c.ids...) {
		id := strings.Trim(entry, " \t")
		if len(ids) < replacedMax && id != r.clusterID() && !slices.Contains(ids, id) && clusterIDPattern.MatchString(id) {
			ids = append(ids, id)
		}
	}
	c.ids = ids
}

// addTo lists the clusters in a request, so that their nodes do not execute it.
func (c *replacedClusters) addTo(header http.Header) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if len(c.ids) > 0 {
		header.Set("Replaced-Clusters", strings.Join(c.ids, ", "))
	}
}

// check returns an error if a response is from one of the clusters.
func (c *replacedClusters) check(r *response) error {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if slices.Contains(c.ids, r.clusterID()) {
		return fmt.Errorf("the response is from cluster %s, which has been replaced", r.clusterID())
	}
	return nil
}
