// Lists that take many messages of RangeStream, with the calls counted on the wire.

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/apis/example"
	"k8s.io/apiserver/pkg/storage"
)

// Together more than the 4 MiB of a gRPC message.
const largePods, largePodBytes = 300, 20_000

// createPods returns the pods as they are stored, in the order of their keys.
func createPods(t *testing.T, f *fixture) []example.Pod {
	created := make([]example.Pod, largePods)
	for i := range created {
		name := fmt.Sprintf("p%04d", i)
		padding := map[string]string{"padding": strings.Repeat(name, largePodBytes/len(name))}
		pod := &example.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, Annotations: padding}}
		require.NoError(t, f.Create(t.Context(), podsPrefix+"ns/"+name, pod, &created[i], 0))
	}
	return created
}

func list(t *testing.T, f *fixture, opts storage.ListOptions) *example.PodList {
	found := &example.PodList{}
	opts.Recursive, opts.Predicate.Label, opts.Predicate.Field = true, storage.Everything.Label, storage.Everything.Field
	require.NoError(t, f.GetList(t.Context(), podsPrefix, opts, found))
	return found
}

func requirePods(t *testing.T, expected, found []example.Pod) {
	require.Equal(t, len(expected), len(found), "number of pods")
	for i := range expected {
		require.Equal(t, expected[i], found[i])
	}
}

// requireStreamed requires so many calls of RangeStream, several messages in each on average, and no list by Range.
func requireStreamed(t *testing.T, f *fixture, calls int64) {
	ranges, streams, chunks := f.traffic.ranges.Load(), f.traffic.streams.Load(), f.traffic.chunks.Load()
	t.Logf("%d calls of RangeStream with %d messages, %d lists by Range", streams, chunks, ranges)
	require.Equal(t, calls, streams, "calls of RangeStream")
	require.Greater(t, chunks, streams, "messages of RangeStream")
	require.Zero(t, ranges, "lists by Range")
}

func streamedList(t *testing.T, f *fixture) {
	created := createPods(t, f)
	whole := list(t, f, storage.ListOptions{})
	requirePods(t, created, whole.Items)

	page := list(t, f, storage.ListOptions{Predicate: storage.SelectionPredicate{Limit: largePods - 10}})
	require.EqualValues(t, 10, *page.RemainingItemCount)
	last := podsPrefix + "ns/" + created[largePods-1].Name
	require.NoError(t, f.Delete(t.Context(), last, newPod(), nil, storage.ValidateAllObjectFunc, nil, storage.DeleteOptions{}))
	rest := list(t, f, storage.ListOptions{Predicate: storage.SelectionPredicate{Continue: page.Continue}})
	requirePods(t, created, append(page.Items, rest.Items...))

	exact := storage.ListOptions{ResourceVersion: whole.ResourceVersion, ResourceVersionMatch: metav1.ResourceVersionMatchExact}
	requirePods(t, created, list(t, f, exact).Items)
	requirePods(t, created[:largePods-1], list(t, f, storage.ListOptions{}).Items)
	requireStreamed(t, f, 5)
}

// The cache fills itself by one stream, and then serves consistent lists without another.
func streamedCacheStart(t *testing.T, f *fixture) {
	created := createPods(t, f)
	f.startCache(t, false)
	f.increaseRevision(t.Context(), t)
	requirePods(t, created, list(t, f, storage.ListOptions{}).Items)
	requireStreamed(t, f, 1)
}
