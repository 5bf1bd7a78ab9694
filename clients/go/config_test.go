package holdfast

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"reflect"
	"testing"
)

func TestKeysAndValuesAreArbitrary(t *testing.T) {
	ctx, client := onNode(t)
	for key, value := range map[string][]byte{"a b+c&d=e/?#%2F;": {0xff, 0}, "größe/🔒": []byte("<\"\n\u2028>"), "empty": {}} {
		want := Item{key, value, "application/octet-stream", must(client.Put(ctx, key, value))}
		listed, _, err := client.List(ctx, key)
		check(err)
		result := must(client.Txn(ctx, Txn{If: []Condition{CompareValue(key, Equal, value)}, Then: []Op{OpGet(key)}}))
		if got := append(listed, must(client.Get(ctx, key)), result.Items[key]); !reflect.DeepEqual(got, []Item{want, want, want}) {
			t.Fatalf("got %v, want %v three times", got, want)
		}
		check(client.Delete(ctx, key))
		wantError(t, errorOf(client.Get(ctx, key)), ErrKeyNotFound)
	}
}

func TestConditionalWrites(t *testing.T) {
	ctx, client := onNode(t)
	key := IdempotencyKey(randomID())
	first := must(client.Put(ctx, "k", []byte("1"), IfRevision(0), key))
	wantText(t, must(client.Put(ctx, "k", []byte("1"), IfRevision(0), key)), fmt.Sprint(first))
	wantError(t, errorOf(client.Put(ctx, "k", nil, IfRevision(0))), ErrRevisionMismatch)
	must(client.Put(ctx, "k", []byte("2"), IfRevision(first)))
	wantError(t, client.Delete(ctx, "k", IfRevision(first)), ErrRevisionMismatch)
	wantText(t, string(must(client.Get(ctx, "k", AtRevision(first))).Value), "1")
	wantText(t, string(must(client.Get(ctx, "k", Stale())).Value), "2")

	lock := must(client.Lock(ctx, "a"))
	txn := Txn{
		If:   []Condition{LockHeld("a", lock.Token()), CompareRevision("k", Greater, first)},
		Then: []Op{OpPut("new", []byte{0xfe}, ContentType("image/png")), OpDelete("k")},
		Else: []Op{OpGet("new"), OpGet("k")},
	}
	won, lost := must(client.Txn(ctx, txn, Fenced(lock.Guard()))), must(client.Txn(ctx, txn))
	wantText(t, []any{won.Succeeded, lost.Succeeded, lost.Items}, fmt.Sprintf("[true false map[new:{new [254] image/png %d}]]", won.Revision))
	wantError(t, errorOf(client.Txn(ctx, txn, IfRevision(1))), Code("invalid-header"))
}

func TestLargeStatesArriveWhole(t *testing.T) {
	ctx, client := onNode(t)
	var revision uint64
	for batch := range 11 {
		var txn Txn
		for i := range 100 {
			txn.Then = append(txn.Then, OpPut(fmt.Sprint("p/", batch, "/", i), bytes.Repeat([]byte("x"), 1000)))
		}
		revision = must(client.Txn(ctx, txn)).Revision
	}
	items, listedAt, err := client.List(ctx, "p/", AtRevision(revision))
	wantText(t, []any{len(items), listedAt == revision, err}, "[1100 true <nil>]")
	for event, err := range client.Watch(ctx, "p/", WatchOptions{InitialState: true}) {
		wantText(t, []any{event.Initial, reflect.DeepEqual(event.Items, items), err}, "[true true <nil>]")
		break
	}
}

func TestAWatchDeliversChangesAndResumesFromAPosition(t *testing.T) {
	ctx, client := onNode(t)
	session := must(client.NewSession(ctx, SessionOptions{}))
	first := must(client.Put(ctx, "a+/1", []byte("x"), Ephemeral(session)))
	must(client.Put(ctx, "a /other", nil))
	must(client.Txn(ctx, Txn{Then: []Op{OpPut("a+/2", nil, Ephemeral(session))}}))
	check(session.Close())

	var position string
	for event, err := range client.Watch(ctx, "a+/", WatchOptions{FromRevision: first}) {
		wantText(t, must(event, err).Changes, fmt.Sprintf("[{put {a+/1 [120] application/octet-stream %d}}]", first))
		position = event.Position
		break
	}
	watching, cancel := context.WithCancel(ctx)
	next, stop := iter.Pull2(client.Watch(watching, "a+/", WatchOptions{After: position, InitialState: true}))
	defer stop()
	for _, want := range []string{"[put a+/2]", "[expire a+/1 expire a+/2]"} {
		event, err, _ := next()
		var got []string
		for _, change := range must(event, err).Changes {
			got = append(got, change.Op, change.Key)
		}
		wantText(t, got, want)
	}
	cancel()
	_, err, _ := next()
	wantError(t, err, context.Canceled)
}

func TestAWatchOfOneKeyAndTheMessageOfAWrite(t *testing.T) {
	ctx, client := onNode(t)
	first := must(client.Put(ctx, "exact/longer", nil))
	must(client.Put(ctx, "exact", nil, Message("größe & more")))
	for event, err := range client.WatchKey(ctx, "exact", WatchOptions{FromRevision: first}) {
		check(err)
		wantText(t, event.Changes[0].Key, "exact")
		break
	}
	var history struct{ Versions []struct{ Message string } }
	check(must(client.call(ctx, read(client.path("history", "exact"), nil))).decode(&history))
	wantText(t, history.Versions, "[{größe & more}]")
	wantError(t, errorOf(client.Txn(ctx, Txn{Then: []Op{OpPut("k", nil, Message("m"))}})), ErrInvalid)
}
