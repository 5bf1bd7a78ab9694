package kubernetes

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	etcdkube "go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/api/apitesting"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/utils/clock"
)

// The suite expects this in front of every stored value.
const valuePrefix = "test!"

var (
	pods      = schema.GroupResource{Resource: "pods"}
	errBroken = errors.New("bits flipped")
)

// store is the API server's own storage for etcd, with the hooks that the suite asks for.
type store struct {
	storage.Interface
	client      *etcdkube.Client
	lists       *suite.KubernetesRecorder
	calls       *suite.KVRecorder
	codec       *breakableCodec
	prefixer    *suite.PrefixTransformer
	transformer *swappableTransformer
}

func newStore(t *testing.T, endpoint string) *store {
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	require(t, errors.Join(example.AddToScheme(scheme), examplev1.AddToScheme(scheme)))
	client, err := etcdkube.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: time.Minute, Logger: zap.NewNop()})
	require(t, err)
	s := &store{
		client:      client,
		lists:       suite.NewKubernetesRecorder(client.Kubernetes),
		codec:       &breakableCodec{Codec: apitesting.TestCodec(serializer.NewCodecFactory(scheme), examplev1.SchemeGroupVersion)},
		prefixer:    suite.NewPrefixTransformer([]byte(valuePrefix), false),
		transformer: &swappableTransformer{},
	}
	s.transformer.swap(s.prefixer)
	s.calls = suite.NewKVRecorder(client.KV, s.lists)
	client.KV = s.calls
	client.Kubernetes = s.lists

	compactor := etcd3.NewCompactor(client.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	leases := etcd3.NewDefaultLeaseManagerConfig()
	// A reused lease would outlast the waits of the tests.
	leases.ReuseDurationSeconds = 1
	versioner := storage.APIObjectVersioner{}
	newPod := func() runtime.Object { return &example.Pod{} }
	newList := func() runtime.Object { return &example.PodList{} }
	decoder := etcd3.NewDefaultDecoder(s.codec, versioner)
	created, err := etcd3.New(client, compactor, s.codec, newPod, newList, "", "/pods/", pods, s.transformer, leases, decoder, versioner)
	require(t, err)
	t.Cleanup(created.Close)
	s.Interface = created
	return s
}

func require(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *store) UpdatePrefixTransformer(modify suite.PrefixTransformerModifier) func() {
	return s.transformer.swap(modify(suite.NewPrefixTransformer([]byte(valuePrefix), false)))
}

func (s *store) UpdateTransformer(modify suite.TransformerModifier) func() {
	return s.transformer.swap(modify(*s.transformer.current.Load()))
}

// checkStored reads an object around the store.
func (s *store) checkStored(ctx context.Context, t *testing.T, key string) {
	found, err := s.client.KV.Get(ctx, key)
	require(t, err)
	if found.Count != 1 {
		t.Fatalf("%s is not stored", key)
	}
	object, err := runtime.Decode(s.codec, found.Kvs[0].Value[len(valuePrefix):])
	require(t, err)
	if version := object.(*example.Pod).ResourceVersion; version != "" {
		t.Errorf("%s is stored with the resource version %s", key, version)
	}
}

// checkDecoded checks that a list has decoded as many objects as the suite expects.
func (s *store) checkDecoded(t *testing.T, _, objects uint64) {
	if decoded := s.prefixer.GetReadsAndReset(); decoded != objects {
		t.Errorf("%d objects were decoded, and not %d", decoded, objects)
	}
}

func (s *store) takeRevision(ctx context.Context, t *testing.T) int64 {
	written, err := s.client.KV.Put(ctx, "unrelated", "")
	require(t, err)
	return written.Header.Revision
}

// compact does what the API server does every five minutes, and waits until the store has seen it.
func (s *store) compact(ctx context.Context, t *testing.T, resourceVersion string) {
	revision, err := strconv.ParseInt(resourceVersion, 10, 64)
	require(t, err)
	// An attempt with a wrong version of the compactors' key only learns the right one.
	var version, compacted int64
	for range 2 {
		if compacted != revision {
			version, _, compacted, err = etcd3.Compact(ctx, s.client.Client, version, revision)
		}
	}
	require(t, err)
	for s.CompactRevision() != revision {
		require(t, ctx.Err())
		time.Sleep(10 * time.Millisecond)
	}
}

// names lists the keys for the store's estimate of sizes.
func (s *store) names(ctx context.Context) ([]string, error) {
	found, err := s.client.KV.Get(ctx, "/pods/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	var names []string
	for _, item := range found.Kvs {
		names = append(names, string(item.Key))
	}
	return names, nil
}

// corruption returns the error with which the store marks an object that it cannot read. Its type is not exported.
func corruption(ctx context.Context) error {
	broken := &swappableTransformer{}
	broken.isBroken.Store(true)
	_, _, err := etcd3.WithCorruptObjErrorHandlingTransformer(broken).TransformFromStorage(ctx, nil, nil)
	return err
}

// swappableTransformer stands in for the store's field, which the suite's own callers can set.
type swappableTransformer struct {
	current  atomic.Pointer[value.Transformer]
	isBroken atomic.Bool
}

// swap returns the function that undoes it.
func (s *swappableTransformer) swap(next value.Transformer) func() {
	former := s.current.Swap(&next)
	return func() { s.current.Store(former) }
}

func (s *swappableTransformer) TransformFromStorage(ctx context.Context, data []byte, of value.Context) ([]byte, bool, error) {
	if s.isBroken.Load() {
		return nil, false, errBroken
	}
	return (*s.current.Load()).TransformFromStorage(ctx, data, of)
}

func (s *swappableTransformer) TransformToStorage(ctx context.Context, data []byte, of value.Context) ([]byte, error) {
	return (*s.current.Load()).TransformToStorage(ctx, data, of)
}

type breakableCodec struct {
	runtime.Codec
	isBroken atomic.Bool
}

func (c *breakableCodec) Decode(data []byte, kind *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	if c.isBroken.Load() {
		return nil, nil, errBroken
	}
	return c.Codec.Decode(data, kind, into)
}
