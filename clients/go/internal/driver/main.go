// Driver exposes the client to a test harness, with the protocol in clients/DRIVER.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"log"
	"os"
	"time"

	holdfast "holdfast.dev/client"
)

type object = map[string]any

type command struct {
	Op, Lock, Key, Value string
	Token                uint64
	IfRevision           *uint64       `json:"if_revision"`
	TTL                  time.Duration `json:"ttl_ms"`
	Wait                 time.Duration `json:"wait_ms"`
}

type driver struct {
	client *holdfast.Client
	locks  map[string]*holdfast.Lock
	next   func() (holdfast.Event, error, bool)
	stop   func()
}

var reasons = map[error]string{
	holdfast.ErrLeaseExpired: "deadline", holdfast.ErrSessionEnded: "revoked", holdfast.ErrRevoked: "revoked",
}

func main() {
	client, err := holdfast.FromEnvironment()
	if err != nil {
		log.Fatal(err)
	}
	d := driver{client: client, locks: map[string]*holdfast.Lock{}, stop: func() {}}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c command
		if err := input.Decode(&c); err != nil {
			log.Fatal(err)
		}
		result, err := d.execute(context.Background(), c)
		if err != nil {
			failure := &holdfast.Error{}
			errors.As(err, &failure)
			result = object{"error": object{"code": failure.Code, "message": err.Error()}}
		}
		if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
			log.Fatal(err)
		}
	}
}

func (d *driver) execute(ctx context.Context, c command) (object, error) {
	lock := d.locks[c.Lock]
	options := []holdfast.WriteOption{holdfast.Fenced(holdfast.Guard{Name: c.Lock, Token: c.Token})}
	switch c.Op {
	case "lock":
		lock, err := d.client.Lock(ctx, c.Lock, holdfast.TTL(c.TTL*time.Millisecond), holdfast.Wait(c.Wait*time.Millisecond))
		if err != nil {
			return nil, err
		}
		d.locks[c.Lock] = lock
		return object{"token": lock.Token()}, nil
	case "held":
		return object{"held": lock.Context().Err() == nil}, nil
	case "lost":
		<-lock.Context().Done()
		return object{"reason": reasons[context.Cause(lock.Context())]}, nil
	case "release":
		return object{}, lock.Release()
	case "get":
		item, err := d.client.Get(ctx, c.Key)
		return object{"value": string(item.Value), "revision": item.ModRevision}, err
	case "put":
		if c.IfRevision != nil {
			options = append(options, holdfast.IfRevision(*c.IfRevision))
		}
		revision, err := d.client.Put(ctx, c.Key, []byte(c.Value), options...)
		return object{"revision": revision}, err
	case "txn":
		result, err := d.client.Txn(ctx, holdfast.Txn{
			If:   []holdfast.Condition{holdfast.CompareRevision(c.Key, holdfast.Equal, *c.IfRevision)},
			Then: []holdfast.Op{holdfast.OpPut(c.Key, []byte(c.Value))},
		}, options...)
		if !result.Succeeded {
			result.Revision = 0
		}
		return object{"revision": result.Revision}, err
	case "watch":
		d.stop()
		d.next, d.stop = iter.Pull2(d.client.Watch(ctx, c.Key, holdfast.WatchOptions{InitialState: true}))
		return object{}, nil
	case "next":
		event, err, _ := d.next()
		values := []string{}
		for _, item := range event.Items {
			values = append(values, string(item.Value))
		}
		for _, change := range event.Changes {
			values = append(values, string(change.Value))
		}
		return object{"values": values}, err
	}
	return nil, errors.New("unknown op " + c.Op)
}
