package main

import (
	"context"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/leasing"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
)

// useOtherPackages connects as frameworks do, with compressed requests, and uses the client's cache and its service discovery.
func useOtherPackages(ctx context.Context, endpoint string) {
	client := must(clientv3.New(clientv3.Config{
		Endpoints:        []string{endpoint},
		DialTimeout:      30 * time.Second,
		RejectOldCluster: true,
		AutoSyncInterval: 50 * time.Millisecond,
		DialOptions:      []grpc.DialOption{grpc.WithDefaultCallOptions(grpc.UseCompressor(gzip.Name))},
	}))
	defer client.Close()
	for slices.Equal(client.Endpoints(), []string{endpoint}) {
		check(ctx.Err() == nil, "the client has not learned the members")
		time.Sleep(10 * time.Millisecond)
	}

	large := strings.Repeat("compressible ", 100_000)
	must(client.Put(ctx, "/large", large))
	check(string(must(client.Get(ctx, "/large")).Kvs[0].Value) == large, "a compressed value has changed")

	cached, closeCached, err := leasing.NewKV(client, "/leasing/")
	check(err == nil, err)
	defer closeCached()
	other, closeOther, err := leasing.NewKV(client, "/leasing/")
	check(err == nil, err)
	defer closeOther()
	for _, value := range []string{"first", "second"} {
		must(other.Put(ctx, "/cached", value))
		check(string(must(cached.Get(ctx, "/cached")).Kvs[0].Value) == value, "the cache is stale")
	}

	service := must(endpoints.NewManager(client, "/service"))
	updates := must(service.NewWatchChannel(ctx))
	lease := must(client.Grant(ctx, 60)).ID
	err = service.AddEndpoint(ctx, "/service/a", endpoints.Endpoint{Addr: "127.0.0.1:1"}, clientv3.WithLease(lease))
	check(err == nil, err)
	check((<-updates)[0].Endpoint.Addr == "127.0.0.1:1", "the endpoint was not added")
	must(client.Revoke(ctx, lease))
	check((<-updates)[0].Op == endpoints.Delete, "the endpoint was not deleted")
}
