package holdfast

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Snapshot is the keys of one or more prefixes at one revision. Do not change it.
type Snapshot struct {
	// Revision is that of the keys or of the release.
	Revision uint64
	// Release is the name of the release, if it is one.
	Release string
	// Items has the keys without their prefix.
	Items map[string]Item

	layers layers
	counts []int // the keys under each prefix
}

// Text returns a value, or "" if there is none.
func (s *Snapshot) Text(name string) string { return string(s.Items[name].Value) }

// layers is a release as the server encodes it, or the watched keys in the same form.
type layers struct {
	Name     string     `json:"name"`
	Revision uint64     `json:"revision"`
	Prefixes []string   `json:"prefixes"`
	Items    []itemJSON `json:"items"`
}

func parents(name string) (names []string) {
	for at, character := range name {
		if character == '/' {
			names = append(names, name[:at])
		}
	}
	return names
}

func folders(items map[string]Item) map[string]bool {
	found := map[string]bool{}
	for name := range items {
		for _, parent := range parents(name) {
			found[parent] = true
		}
	}
	return found
}

// merge gives each key to its longest prefix. It replaces what earlier prefixes have at, above or below its name, except
// that an empty map, {}, leaves the keys below it.
func (l layers) merge() *Snapshot {
	s := &Snapshot{l.Revision, l.Name, map[string]Item{}, l, make([]int, len(l.Prefixes))}
	for at, prefix := range l.Prefixes {
		layer, earlier := map[string]Item{}, folders(s.Items)
		for _, item := range l.Items {
			if name, ok := strings.CutPrefix(item.Key, prefix); ok {
				s.counts[at]++
				isLonger := func(other string) bool { return len(other) > len(prefix) && strings.HasPrefix(item.Key, other) }
				if !slices.ContainsFunc(l.Prefixes, isLonger) && !(earlier[name] && string(item.bytes()) == "{}") {
					layer[name] = item.item()
				}
			}
		}
		above := folders(layer)
		maps.DeleteFunc(s.Items, func(name string, _ Item) bool {
			return above[name] || slices.ContainsFunc(parents(name), func(parent string) bool { return layer[parent].Key != "" })
		})
		maps.Copy(s.Items, layer)
	}
	return s
}

// loadSnapshot returns a saved copy, if it is intact and of this source.
func loadSnapshot(path, source string) *Snapshot {
	var saved map[string]*layers
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &saved) != nil || saved[source] == nil {
		return nil
	}
	return saved[source].merge()
}

// save replaces the copy atomically. Only its owner can read it.
func (s *Snapshot) save(path, source string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path))
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = file.Write(encode(map[string]any{source: s.layers}))
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}
