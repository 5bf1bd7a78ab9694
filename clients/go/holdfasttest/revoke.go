package holdfasttest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
)

// direct uses no proxy, and keeps no connection open.
var direct = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: timeout}

type holder struct {
	Token uint64 `json:"fencing_token"`
}

// Revoke is [Node.RevokeIn] for the namespace "default".
func (n *Node) Revoke(lock string) error { return n.RevokeIn("default", lock) }

// RevokeIn takes a lock away from its holders by a forced release. It fails if the lock has no holder.
//
// Their guarded writes fail at once. Their contexts end at the next keepalive, within a fifth of the TTL.
// Only then can another client get the lock.
func (n *Node) RevokeIn(namespace, lock string) error {
	if err := revoke(n.Endpoint + "/v1/namespaces/" + url.PathEscape(namespace) + "/locks/" + url.PathEscape(lock)); err != nil {
		return fmt.Errorf("holdfasttest: cannot revoke the lock %q in the namespace %q: %w", lock, namespace, err)
	}
	return nil
}

func revoke(lockURL string) error {
	holders, err := readHolders(lockURL)
	if err != nil {
		return err
	}
	if len(holders) == 0 {
		return errors.New("it has no holder")
	}
	for _, h := range holders {
		body := fmt.Appendf(nil, `{"fencing_token":%d,"reason":"revoked by a test"}`, h.Token)
		if _, err := send(http.MethodPost, lockURL+"/force-release", body); err != nil {
			// A holder may release the lock by itself when it sees the loss of another.
			if left, unread := readHolders(lockURL); unread != nil || slices.Contains(left, h) {
				return err
			}
		}
	}
	return nil
}

func readHolders(lockURL string) ([]holder, error) {
	body, err := send(http.MethodGet, lockURL, nil)
	if err != nil {
		return nil, err
	}
	var view struct{ Holders []holder }
	err = json.Unmarshal(body, &view)
	return view.Holders, err
}

func send(method, target string, body []byte) ([]byte, error) {
	request, err := http.NewRequest(method, target, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	reply, err := direct.Do(request)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	received, err := io.ReadAll(reply.Body)
	if err == nil && reply.StatusCode/100 != 2 {
		err = fmt.Errorf("status %d: %s", reply.StatusCode, received)
	}
	return received, err
}
