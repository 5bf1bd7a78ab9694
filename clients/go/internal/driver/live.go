package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"

	holdfast "holdfast.dev/client"
)

func (d *driver) startLive(ctx context.Context, c command) error {
	prefixes := c.Prefixes
	options := holdfast.LiveOptions{Released: c.Release != "", CacheFile: c.Cache}
	if options.Released {
		prefixes = []string{c.Release}
	}
	options.OnChange = func(config *holdfast.Snapshot) error {
		text, err := json.Marshal(tree(config))
		if c.Reject != "" && strings.Contains(string(text), c.Reject) {
			return errors.New("the config contains " + c.Reject)
		}
		return err
	}
	if c.HealthFile != "" {
		options.Health = func(context.Context) error {
			_, err := os.Stat(c.HealthFile)
			return err
		}
	}
	live, err := d.client.Live(ctx, prefixes, options)
	if err == nil {
		d.live = live
	}
	return err
}

func (d *driver) liveStatus() object {
	status := object{"config": tree(d.live.Current())}
	if err := d.live.FollowError(); err != nil {
		status["follow_error"] = err.Error()
	}
	return status
}

// tree nests the items of a config, whose names are paths.
func tree(config *holdfast.Snapshot) object {
	root := object{}
	for name, item := range config.Items {
		segments := strings.Split(name, "/")
		parent := root
		for _, segment := range segments[:len(segments)-1] {
			child, ok := parent[segment].(object)
			if !ok {
				child = object{}
				parent[segment] = child
			}
			parent = child
		}
		leaf := segments[len(segments)-1]
		if parent[leaf] == nil {
			parent[leaf] = value(item)
		}
	}
	return root
}

func value(item holdfast.Item) any {
	text := string(item.Value)
	if text == "{}" || strings.Contains(item.ContentType, "json") && json.Valid(item.Value) {
		return json.RawMessage(text)
	}
	return text
}
