package holdfast

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// Item is one version of a config key.
type Item struct {
	Key         string `json:"key"`
	Value       []byte `json:"-"`
	ContentType string `json:"content_type"`
	// ModRevision is the revision at which this version was written.
	ModRevision uint64 `json:"mod_revision"`
}

// itemJSON is an [Item] as the server encodes it.
type itemJSON struct {
	Item
	valueJSON
}

func (i itemJSON) item() Item {
	i.Value = i.bytes()
	return i.Item
}

// valueJSON is a value as the server encodes it: as text if it is UTF-8, and otherwise in base64.
type valueJSON struct {
	Text   *string `json:"value"`
	Binary []byte  `json:"value_base64"`
}

func (v valueJSON) bytes() []byte {
	if v.Text != nil {
		return []byte(*v.Text)
	}
	return v.Binary
}

// ReadOption changes the consistency of a read, which is linearizable by default.
type ReadOption func(url.Values)

// AtRevision reads the state as of an earlier revision.
func AtRevision(revision uint64) ReadOption {
	return func(query url.Values) { query.Set("at_revision", fmt.Sprint(revision)) }
}

// Stale reads the local state of a node, which works without a quorum.
func Stale() ReadOption { return func(query url.Values) { query.Set("consistency", "stale") } }

func read(path string, options []ReadOption) request {
	r := request{method: http.MethodGet, path: path, query: url.Values{}}
	for _, option := range options {
		option(r.query)
	}
	return r
}

// WriteOption configures a write. A write that does not support a condition fails instead of ignoring it.
type WriteOption func(*request)

// IfRevision writes only if the key's ModRevision is revision, or for 0 if the key does not exist.
// Otherwise the write fails with [ErrRevisionMismatch].
func IfRevision(revision uint64) WriteOption {
	if revision == 0 {
		return header("If-None-Match", "*")
	}
	return header("If-Match", fmt.Sprintf(`"%d"`, revision))
}

// Fenced writes only while the guard holds. Otherwise the write fails with [ErrStaleToken]. If the same client has
// acquired that lock and has not released it yet, an unrelated cluster that has issued the same token rejects it too.
func Fenced(guard Guard) WriteOption {
	kind := "lock"
	if guard.Election {
		kind = "election"
	}
	setHeader := header("Holdfast-Guard", fmt.Sprintf("%s=%s; token=%d", kind, strings.ReplaceAll(url.PathEscape(guard.Name), "%2F", "/"), guard.Token))
	return func(r *request) {
		setHeader(r)
		r.guard = guard
	}
}

// ContentType sets the media type of a put. The default is application/octet-stream.
func ContentType(mediaType string) WriteOption { return header("Content-Type", mediaType) }

// Ephemeral makes a put create a key that is deleted when the session ends.
func Ephemeral(session *Session) WriteOption {
	return func(r *request) { r.query.Set("session", session.id) }
}

// Message records a text with the change, which the key's history shows.
func Message(text string) WriteOption { return func(r *request) { r.query.Set("message", text) } }

// IdempotencyKey replaces the random key of a write. A call with the same key returns the first result and
// has no second effect, so it is the safe way to retry after [ErrOutcomeUnknown].
func IdempotencyKey(key string) WriteOption { return header("Idempotency-Key", key) }

func header(name, value string) WriteOption {
	return func(r *request) {
		if earlier, ok := r.header[name]; ok && earlier != value {
			r.err = invalid("two options set %s", name)
		}
		r.header[name] = value
	}
}

func write(method, path string, body []byte, options []WriteOption) request {
	// An attempt that timed out may still be reading the body after the call has returned.
	r := request{method: method, path: path, body: bytes.Clone(body), query: url.Values{}, header: map[string]string{}}
	for _, option := range options {
		option(&r)
	}
	if _, ok := r.header["Idempotency-Key"]; !ok {
		r.header["Idempotency-Key"] = randomID()
	}
	return r
}

func (c *Client) keyPath(key string) string {
	return c.path(append([]string{"config"}, strings.Split(key, "/")...)...)
}

// Get reads a key. It fails with [ErrKeyNotFound] if the key does not exist.
func (c *Client) Get(ctx context.Context, key string, options ...ReadOption) (Item, error) {
	reply, err := c.call(ctx, read(c.keyPath(key), options))
	if err != nil {
		return Item{}, err
	}
	revision, err := reply.modRevision()
	if err != nil {
		return Item{}, err
	}
	return Item{key, reply.body, reply.header.Get("Content-Type"), revision}, nil
}

// List returns all keys with a prefix in key order, and the revision at which they were all read.
func (c *Client) List(ctx context.Context, prefix string, options ...ReadOption) (items []Item, revision uint64, err error) {
	r := read(c.path("config"), options)
	r.query.Set("prefix", prefix)
	r.query.Set("values", "true")
	for {
		reply, err := c.call(ctx, r)
		if err != nil {
			return nil, 0, err
		}
		var page struct {
			Items    []itemJSON `json:"items"`
			Revision uint64     `json:"revision"`
			Cursor   string     `json:"next_cursor"`
		}
		if json.Unmarshal(reply.body, &page) != nil || page.Items == nil {
			return nil, 0, reply.malformed("not a list of keys")
		}
		for _, item := range page.Items {
			items = append(items, item.item())
		}
		if page.Cursor == "" {
			return items, page.Revision, nil
		}
		r.query.Del("at_revision") // the cursor pins it
		r.query.Set("cursor", page.Cursor)
	}
}

// Put writes a key, and returns its new ModRevision.
func (c *Client) Put(ctx context.Context, key string, value []byte, options ...WriteOption) (uint64, error) {
	reply, err := c.call(ctx, c.withGuardCluster(write(http.MethodPut, c.keyPath(key), value, options)))
	if err != nil {
		return 0, err
	}
	return reply.modRevision()
}

// Delete deletes a key. A key that does not exist is not an error.
func (c *Client) Delete(ctx context.Context, key string, options ...WriteOption) error {
	r := c.withGuardCluster(write(http.MethodDelete, c.keyPath(key), nil, options))
	if r.query.Has("session") {
		return invalid("Ephemeral applies only to a put")
	}
	_, err := c.call(ctx, r)
	return err
}

func (r *response) modRevision() (uint64, error) {
	// A proxy that compresses the body makes the tag weak.
	revision, err := strconv.ParseUint(strings.Trim(strings.TrimPrefix(r.header.Get("ETag"), "W/"), `"`), 10, 64)
	if err != nil {
		return 0, r.malformed("the ETag is not a revision")
	}
	return revision, nil
}
