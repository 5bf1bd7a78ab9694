package holdfast

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// describe has the form of the fixtures' keys.txt and release.txt.
func describe(config *Snapshot) string {
	text := fmt.Sprintln(config.Revision, cmp.Or(config.Release, "-"))
	for _, name := range slices.Sorted(maps.Keys(config.Items)) {
		item := config.Items[name]
		text += fmt.Sprintf("%s %s %s %d %x\n", name, item.Key, item.ContentType, item.ModRevision, item.Value)
	}
	return text
}

func TestAProgramStartsFromTheCacheFileOfEachRelease(t *testing.T) {
	client := connect(t, Config{Endpoints: []string{serve(t, dropConnection)}, Timeout: 100 * time.Millisecond})
	for _, release := range []string{"fbbdfd7f", "295b785a", "4d293e7d"} {
		folder := filepath.Join("../../tests/fixtures", release, "caches")
		for kind, prefixes := range map[string][]string{"keys": {"base/", "app/"}, "release": {"app/"}} {
			t.Run(release+"/"+kind, func(t *testing.T) {
				copied := writeFile(t.TempDir(), "copy", string(must(os.ReadFile(filepath.Join(folder, "go-"+kind+".json")))))
				config := must(client.Live(testContext(t), prefixes, LiveOptions{Released: kind == "release", CacheFile: copied}))
				defer config.Close()
				wantText(t, describe(config.Current()), string(must(os.ReadFile(filepath.Join(folder, kind+".txt")))))
			})
		}
	}
}
