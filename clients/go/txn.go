package holdfast

import (
	"context"
	"net/http"
	"net/url"
	"unicode/utf8"
)

// Txn is a transaction. If all conditions are true it runs Then, and otherwise Else, atomically and in one
// revision. Conditions and reads see the state before the transaction.
type Txn struct {
	If         []Condition
	Then, Else []Op
}

// Condition is a condition of a [Txn].
type Condition struct{ fields map[string]any }

// Operator compares a property of a key, on its left, with a given value.
type Operator string

// The values of [Operator].
const (
	Equal    Operator = "="
	NotEqual Operator = "!="
	Less     Operator = "<"
	Greater  Operator = ">"
)

// CompareRevision compares a key's ModRevision, which is 0 if the key does not exist.
func CompareRevision(key string, op Operator, revision uint64) Condition {
	return Condition{map[string]any{"key": key, "target": "mod_revision", "op": op, "value": revision}}
}

// CompareValue compares a key's value byte by byte. It is false if the key does not exist.
func CompareValue(key string, op Operator, value []byte) Condition {
	return Condition{withValue(map[string]any{"key": key, "target": "value", "op": op}, value)}
}

// LockHeld is true while the lock is held with this fencing token.
func LockHeld(name string, token uint64) Condition {
	return Condition{map[string]any{"lock": name, "token": token}}
}

// Op is an operation of a [Txn]. A key can appear once in each branch.
type Op struct {
	kind   string
	fields map[string]any
	err    error
}

// OpPut writes a key. It takes the options [ContentType] and [Ephemeral].
func OpPut(key string, value []byte, options ...WriteOption) Op {
	r := request{query: url.Values{}, header: map[string]string{}}
	for _, option := range options {
		option(&r)
	}
	op := Op{"put", withValue(map[string]any{"key": key}, value), r.err}
	if r.query.Has("session") {
		op.fields["session"] = r.query.Get("session")
	}
	if value, ok := r.header["Content-Type"]; ok {
		op.fields["content_type"] = value
	}
	if delete(r.header, "Content-Type"); len(r.header) > 0 || r.query.Has("message") {
		op.err = invalid("OpPut takes only the options ContentType and Ephemeral")
	}
	return op
}

// OpDelete deletes a key, if it exists.
func OpDelete(key string) Op { return Op{kind: "delete", fields: map[string]any{"key": key}} }

// OpGet reads a key into [TxnResult.Items].
func OpGet(key string) Op { return Op{kind: "get", fields: map[string]any{"key": key}} }

// TxnResult is the result of a [Txn].
type TxnResult struct {
	// Succeeded is true if Then ran, and false if Else ran.
	Succeeded bool
	// Revision is the store's revision after the transaction, and the ModRevision of the keys that it wrote.
	Revision uint64
	// Items has the keys that [OpGet] found.
	Items map[string]Item
}

// Txn runs a transaction. A false condition is not an error. It takes the options [Fenced], [Message] and
// [IdempotencyKey].
func (c *Client) Txn(ctx context.Context, txn Txn, options ...WriteOption) (TxnResult, error) {
	body, err := txn.encode()
	if err != nil {
		return TxnResult{}, err
	}
	r := c.withGuardCluster(write(http.MethodPost, c.path("txn"), body, append([]WriteOption{ContentType("application/json")}, options...)))
	if r.query.Has("session") {
		return TxnResult{}, invalid("Ephemeral applies only to a put")
	}
	reply, err := c.call(ctx, r)
	if err != nil {
		return TxnResult{}, err
	}
	var view struct {
		Succeeded *bool  `json:"succeeded"`
		Revision  uint64 `json:"revision"`
		Results   []struct {
			Get struct {
				Item *itemJSON `json:"item"`
			} `json:"get"`
		} `json:"results"`
	}
	if reply.decode(&view) != nil || view.Succeeded == nil {
		return TxnResult{}, reply.malformed("not the result of a transaction")
	}
	result := TxnResult{*view.Succeeded, view.Revision, map[string]Item{}}
	for _, entry := range view.Results {
		if item := entry.Get.Item; item != nil {
			result.Items[item.Key] = item.item()
		}
	}
	return result, nil
}

func (t Txn) encode() ([]byte, error) {
	compare := []any{}
	for _, condition := range t.If {
		if err := checkText(condition.fields); err != nil {
			return nil, err
		}
		compare = append(compare, condition.fields)
	}
	body := map[string]any{"compare": compare}
	for branch, ops := range map[string][]Op{"success": t.Then, "failure": t.Else} {
		list := []any{}
		for _, op := range ops {
			if op.err != nil {
				return nil, op.err
			}
			if err := checkText(op.fields); err != nil {
				return nil, err
			}
			list = append(list, map[string]any{op.kind: op.fields})
		}
		body[branch] = list
	}
	return encode(body), nil
}

// checkText refuses invalid UTF-8, which encoding/json would replace, so that it named another key.
func checkText(fields map[string]any) error {
	for name, value := range fields {
		if text, ok := value.(string); ok && !utf8.ValidString(text) {
			return invalid("the %s %q is not UTF-8", name, text)
		}
	}
	return nil
}

func withValue(fields map[string]any, value []byte) map[string]any {
	if utf8.Valid(value) {
		fields["value"] = string(value)
	} else {
		fields["value_base64"] = value
	}
	return fields
}
