// The library's storage layer and watch cache on one member, and the hooks that its test functions call.

package main

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"k8s.io/apimachinery/pkg/api/apitesting"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/cacher"
	"k8s.io/apiserver/pkg/storage/etcd3"
	"k8s.io/apiserver/pkg/storage/feature"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/component-base/featuregate"
	gatetesting "k8s.io/component-base/featuregate/testing"
	"k8s.io/utils/clock"
)

const (
	podsPrefix = "/pods/"
	// The test functions expect stored values to begin with this.
	valuePrefix = "test!"
)

var pods = schema.GroupResource{Resource: "pods"}

func newPod() runtime.Object     { return &example.Pod{} }
func newPodList() runtime.Object { return &example.PodList{} }

type options struct {
	cached        bool
	clusterScoped bool
	flags         []string
	// Feature gates that differ from Kubernetes' defaults.
	gates map[featuregate.Feature]bool
}

// A fixture is the layer under test: the watch cache if there is one, or else the storage layer.
type fixture struct {
	storage.Interface
	storage storage.Interface
	cache   *cacher.Cacher
	client  *kubernetes.Client
	codec   runtime.Codec
	traffic traffic
	kv      *suite.KVRecorder
	lists   *suite.KubernetesRecorder
	prefix  *suite.PrefixTransformer
	// Replaces prefix while it is set.
	override atomic.Pointer[value.Transformer]
}

func newFixture(t *testing.T, o options) *fixture {
	for gate, enabled := range o.gates {
		gatetesting.SetFeatureGateDuringTest(t, utilfeature.DefaultFeatureGate, gate, enabled)
	}
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	utilruntime.Must(example.AddToScheme(scheme))
	utilruntime.Must(examplev1.AddToScheme(scheme))
	f := &fixture{
		codec:  apitesting.TestCodec(serializer.NewCodecFactory(scheme), examplev1.SchemeGroupVersion),
		prefix: suite.NewPrefixTransformer([]byte(valuePrefix), false),
	}
	f.client = startMember(t, &f.traffic, o.flags)
	f.lists = suite.NewKubernetesRecorder(f.client.Kubernetes)
	f.kv = suite.NewKVRecorder(f.client.KV, f.lists)
	f.client.KV, f.client.Kubernetes = f.kv, f.lists

	compactor := etcd3.NewCompactor(f.client.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	versioner, leases := storage.APIObjectVersioner{}, etcd3.NewDefaultLeaseManagerConfig()
	leases.ReuseDurationSeconds = 1
	store, err := etcd3.New(f.client, compactor, f.codec, newPod, newPodList, "", podsPrefix, pods, f, leases,
		etcd3.NewDefaultDecoder(f.codec, versioner), versioner)
	require.NoError(t, err)
	t.Cleanup(store.Close)
	f.Interface, f.storage = store, store

	// The library falls back silently on a store that lacks either feature.
	supports := feature.DefaultFeatureSupportChecker.Supports
	require.Eventually(t, func() bool { return supports(storage.RequestWatchProgress) }, time.Minute, 10*time.Millisecond)
	t.Cleanup(func() {
		require.True(t, supports(storage.RangeStream), "the library fell back from RangeStream to Range")
	})
	if o.cached {
		f.startCache(t, o.clusterScoped)
	}
	return f
}

func (f *fixture) startCache(t *testing.T, clusterScoped bool) {
	key := storage.NamespaceKeyFunc
	if clusterScoped {
		key = storage.NoNamespaceKeyFunc
	}
	var err error
	f.cache, err = cacher.NewCacherFromConfig(cacher.Config{
		Storage: f.storage, Versioner: storage.APIObjectVersioner{}, Codec: f.codec, Clock: clock.RealClock{},
		GroupResource: pods, ResourcePrefix: podsPrefix, NewFunc: newPod, NewListFunc: newPodList,
		EventsHistoryWindow: cacher.DefaultEventFreshDuration,
		KeyFunc:             func(object runtime.Object) (string, error) { return key(podsPrefix, object) },
		GetAttrsFunc: func(object runtime.Object) (labels.Set, fields.Set, error) {
			pod := object.(*example.Pod)
			return pod.Labels, fields.Set{
				"metadata.name": pod.Name, "metadata.namespace": pod.Namespace, "spec.nodeName": pod.Spec.NodeName,
				"spec.restartPolicy": string(pod.Spec.RestartPolicy), "status.phase": string(pod.Status.Phase),
			}, nil
		},
	})
	require.NoError(t, err)
	t.Cleanup(f.cache.Stop)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, f.cache.Wait(ctx))
	delegator := cacher.NewCacheDelegator(f.cache, f.storage)
	t.Cleanup(delegator.Stop)
	f.Interface = delegator
}

func (f *fixture) transformer() value.Transformer {
	if override := f.override.Load(); override != nil {
		return *override
	}
	return f.prefix
}

func (f *fixture) TransformFromStorage(ctx context.Context, data []byte, c value.Context) ([]byte, bool, error) {
	return f.transformer().TransformFromStorage(ctx, data, c)
}

func (f *fixture) TransformToStorage(ctx context.Context, data []byte, c value.Context) ([]byte, error) {
	return f.transformer().TransformToStorage(ctx, data, c)
}

func (f *fixture) UpdatePrefixTransformer(modify suite.PrefixTransformerModifier) func() {
	modified := modify(suite.NewPrefixTransformer([]byte(valuePrefix), false))
	before := f.override.Swap(&modified)
	return func() { f.override.Store(before) }
}

func (f *fixture) isStored(ctx context.Context, t *testing.T, key string) {
	found, err := f.client.KV.Get(ctx, key)
	require.NoError(t, err)
	require.Len(t, found.Kvs, 1)
	_, err = runtime.Decode(f.codec, found.Kvs[0].Value[len(valuePrefix):])
	require.NoError(t, err)
}

func (f *fixture) increaseRevision(ctx context.Context, t *testing.T) int64 {
	put, err := f.client.KV.Put(ctx, "unrelated", "")
	require.NoError(t, err)
	return put.Header.Revision
}

// compact does what an apiserver's compactor does, and waits until the layers have noticed.
func (f *fixture) compact(ctx context.Context, t *testing.T, resourceVersion string) {
	revision, err := strconv.ParseInt(resourceVersion, 10, 64)
	require.NoError(t, err)
	marker, err := f.client.KV.Get(ctx, "compact_rev_key", clientv3.WithKeysOnly())
	require.NoError(t, err)
	var version int64
	for _, kv := range marker.Kvs {
		version = kv.Version
	}
	_, _, _, err = etcd3.Compact(ctx, f.client.Client, version, revision)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return f.CompactRevision() == revision }, time.Minute, 20*time.Millisecond)
}

// checkReads requires that a paged list on the storage layer decoded no more objects than it needed.
func (f *fixture) checkReads(t *testing.T, _, objects uint64) {
	if f.cache == nil {
		require.Equal(t, objects, f.prefix.GetReadsAndReset())
	}
}
