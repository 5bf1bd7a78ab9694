package main

import (
	"context"
	"reflect"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// logIn asks for the status of authentication without a credential, and then presents a token in each way that the client has.
func logIn(ctx context.Context, endpoint, caFile, token string) {
	anonymous := clientv3.Config{
		Endpoints:   []string{endpoint},
		DialTimeout: 30 * time.Second,
		TLS:         must(transport.TLSInfo{TrustedCAFile: caFile}.ClientConfig()),
	}
	client := must(clientv3.New(anonymous))
	check(must(client.AuthStatus(ctx)).Enabled, "authentication is reported as off")
	_, err := client.Get(ctx, "key")
	check(err != nil, "a client without a credential can read")

	withPassword := anonymous
	withPassword.Username = "any"
	withPassword.Password = token
	configs := []clientv3.Config{withPassword}
	// The field is new in 3.7, and this program is also built with 3.6.
	withToken := anonymous
	if field := reflect.ValueOf(&withToken).Elem().FieldByName("Token"); field.IsValid() {
		field.SetString(token)
		configs = append(configs, withToken)
	}
	for _, config := range configs {
		config.RejectOldCluster = true
		must(must(clientv3.New(config)).Put(ctx, "key", "value"))
	}
}
