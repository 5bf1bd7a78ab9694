package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

type version struct {
	Revision int64  `json:"mod_revision"`
	Deleted  bool   `json:"deleted"`
	Value    string `json:"value"`
}

// writesInHistory returns what etcd's judge reads from etcd's log: the writes that took effect, in their order. They come from the
// config history, because the watches are being judged.
func writesInHistory(rest string, reports []report.ClientReport) ([]model.EtcdRequest, error) {
	keys := map[string]bool{}
	var unanswered []model.EtcdRequest
	for _, client := range reports {
		for _, call := range client.KeyValue {
			request := call.Input.(model.EtcdRequest)
			if request.Type == model.Compact && call.Output.(model.MaybeEtcdResponse).Error != "" {
				unanswered = append(unanswered, request)
			}
			if request.Type != model.Txn {
				continue
			}
			for _, operation := range request.Txn.AllOperations() {
				if operation.Type == model.PutOperation {
					keys[operation.Put.Key] = true
				}
			}
		}
	}

	// Holdfast orders the events of one revision by key.
	changes := map[int64][]model.EtcdOperation{}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		versions, err := history(rest, key)
		if err != nil {
			return nil, err
		}
		for _, version := range versions {
			change := model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: key}}
			if !version.Deleted {
				put := model.PutOptions{Key: key, Value: model.ToValueOrHash(version.Value)}
				change = model.EtcdOperation{Type: model.PutOperation, Put: put}
			}
			changes[version.Revision] = append(changes[version.Revision], change)
		}
	}

	var writes []model.EtcdRequest
	for revision := int64(2); len(writes) < len(changes); revision++ {
		if changes[revision] == nil {
			return nil, fmt.Errorf("the history lacks revision %d", revision)
		}
		writes = append(writes, model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{OperationsOnSuccess: changes[revision]}})
	}
	// Compactions leave no history. The judge drops an unanswered one that is not listed, although it may have taken effect.
	return append(writes, unanswered...), nil
}

func history(rest, key string) ([]version, error) {
	var versions []version
	query := url.Values{"any_key": {"true"}, "limit": {"1000"}}
	for {
		response, err := http.Get(rest + "/v1/namespaces/default/history/" + url.PathEscape(key) + "?" + query.Encode())
		if err != nil {
			return nil, err
		}
		var page struct {
			Versions []version `json:"versions"`
			Next     string    `json:"next_cursor"`
		}
		err = json.NewDecoder(response.Body).Decode(&page)
		response.Body.Close()
		switch {
		case response.StatusCode == http.StatusNotFound:
			return nil, nil
		case response.StatusCode != http.StatusOK || err != nil:
			return nil, fmt.Errorf("the history of %s: %s, %v", key, response.Status, err)
		}
		versions = append(versions, page.Versions...)
		if page.Next == "" {
			return versions, nil
		}
		query.Set("cursor", page.Next)
	}
}

// withoutUnappliedPuts drops the unanswered transactions that have puts, none of which took effect. The judge does that too, unless
// another client has deleted a key that the transaction deletes. It then takes the transaction for applied, and searches for ever.
func withoutUnappliedPuts(reports []report.ClientReport, persisted []model.EtcdRequest) []report.ClientReport {
	applied := map[model.PutOptions]bool{}
	for _, request := range persisted {
		for _, put := range puts(request) {
			applied[put] = true
		}
	}
	isUnapplied := func(call porcupine.Operation) bool {
		own := puts(call.Input.(model.EtcdRequest))
		isApplied := slices.ContainsFunc(own, func(put model.PutOptions) bool { return applied[put] })
		return call.Output.(model.MaybeEtcdResponse).Error != "" && len(own) > 0 && !isApplied
	}
	kept := slices.Clone(reports)
	for index, client := range kept {
		kept[index].KeyValue = slices.DeleteFunc(slices.Clone(client.KeyValue), isUnapplied)
	}
	return kept
}

func puts(request model.EtcdRequest) []model.PutOptions {
	if request.Type != model.Txn {
		return nil
	}
	var found []model.PutOptions
	for _, operation := range request.Txn.AllOperations() {
		if operation.Type == model.PutOperation {
			found = append(found, operation.Put)
		}
	}
	return found
}
