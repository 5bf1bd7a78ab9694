// Uses etcd's Go client against the endpoint in its argument. It prints "ready" once it holds a mutex and leads an
// election, and keeps counting in transactions until its input ends. Then it checks that nothing was lost.
//
// With the variable TOKEN, it instead checks how a client logs in to a secured cluster.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"
)

func must[T any](value T, err error) T {
	check(err == nil, err)
	return value
}

func check(holds bool, what any) {
	if !holds {
		log.Panic(what)
	}
}

func increment(ctx context.Context, client *clientv3.Client) error {
	_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
		count, _ := strconv.Atoi(stm.Get("/counter"))
		stm.Put("/counter", strconv.Itoa(count+1))
		return nil
	}, concurrency.WithAbortContext(ctx))
	return err
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if token := os.Getenv("TOKEN"); token != "" {
		logIn(ctx, os.Args[1], os.Getenv("CA_FILE"), token)
		return
	}
	useOtherPackages(ctx, os.Args[1])
	// Version 3.5.0 of the client sends this invalid authority.
	authority := grpc.WithAuthority("#initially=[" + os.Args[1] + "]")
	client := must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:], DialOptions: []grpc.DialOption{authority}}))
	first, second := must(concurrency.NewSession(client)), must(concurrency.NewSession(client))
	held, wanted := concurrency.NewMutex(first, "/mutex"), concurrency.NewMutex(second, "/mutex")
	leading, waiting := concurrency.NewElection(first, "/election"), concurrency.NewElection(second, "/election")
	check(errors.Join(held.Lock(ctx), leading.Campaign(ctx, "first")) == nil, "lock and campaign")
	events := client.Watch(ctx, "/counter", clientv3.WithRev(held.Header().Revision))
	elected := make(chan error)
	go func() { elected <- waiting.Campaign(ctx, "second") }()

	counting, stop := context.WithCancel(ctx)
	var workers sync.WaitGroup
	for i := 0; i < 3; i++ {
		check(increment(ctx, client) == nil, "increment")
		workers.Add(1)
		go func() {
			defer workers.Done()
			for counting.Err() == nil {
				// A transaction may fail while there is no leader.
				_ = increment(ctx, client)
			}
		}()
	}
	fmt.Println("ready")
	must(io.ReadAll(os.Stdin))
	stop()
	workers.Wait()

	check(errors.Is(wanted.TryLock(ctx), concurrency.ErrLocked), "the mutex was lost")
	check(must(client.Txn(ctx).If(held.IsOwner()).Commit()).Succeeded, "the holder is not the owner")
	check(string(must(waiting.Leader(ctx)).Kvs[0].Value) == "first", "the election was lost")
	check(errors.Join(first.Close(), <-elected, wanted.Lock(ctx), increment(ctx, client)) == nil, "hand over")
	check(string((<-waiting.Observe(ctx)).Kvs[0].Value) == "second", "the observer sees another leader")
	last := must(strconv.Atoi(string(must(client.Get(ctx, "/counter")).Kvs[0].Value)))
	for count := 0; count < last; {
		response, open := <-events
		check(open && response.Err() == nil, response.Err())
		for _, event := range response.Events {
			count++
			check(string(event.Kv.Value) == strconv.Itoa(count), event)
		}
	}
}
