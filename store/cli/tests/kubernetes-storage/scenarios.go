// The library's test functions, by the layers on which they can run.
//
// Six functions are left out. They test how the library treats undecodable objects, for the gate AllowUnsafeMalformedObjectDeletion.
// RunTestWatchFromZero runs only on the storage layer, because on the cache it needs access to the private history.

package main

import (
	"context"
	"path"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/component-base/featuregate"
)

// named has the name of the library's function.
func named(function any, run func(t *testing.T, f *fixture)) scenario {
	name := path.Ext(runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name())
	return scenario{name: strings.TrimPrefix(strings.TrimPrefix(name, ".Run"), "Test"), run: run}
}

// plain is a function that needs only the layer under test.
func plain[Layer storage.Interface](function func(context.Context, *testing.T, Layer)) scenario {
	return named(function, func(t *testing.T, f *fixture) { function(t.Context(), t, any(f).(Layer)) })
}

// withHook is a function that also needs one of the fixture's methods.
func withHook[Layer storage.Interface, Hook any](function func(context.Context, *testing.T, Layer, Hook), hook func(*fixture) Hook) scenario {
	return named(function, func(t *testing.T, f *fixture) { function(t.Context(), t, any(f).(Layer), hook(f)) })
}

func isStored(f *fixture) suite.KeyValidation          { return f.isStored }
func checkReads(f *fixture) suite.CallsValidation      { return f.checkReads }
func compact(f *fixture) suite.Compaction              { return f.compact }
func increaseRevision(f *fixture) suite.IncreaseRVFunc { return f.increaseRevision }
func isCached(f *fixture) bool                         { return f.cache != nil }

func (s scenario) with(o options) scenario {
	s.options = o
	return s
}

// settled is a function that expects the layer to know of each object as soon as Create returns.
func settled(function func(context.Context, *testing.T, storage.Interface)) scenario {
	return named(function, func(t *testing.T, f *fixture) { function(t.Context(), t, settling{f}) })
}

type settling struct{ *fixture }

func (s settling) Create(ctx context.Context, key string, object, out apiruntime.Object, ttl uint64) error {
	if err := s.fixture.Create(ctx, key, object, out, ttl); err != nil {
		return err
	}
	return wait.PollUntilContextTimeout(ctx, 10*time.Millisecond, time.Minute, true, func(ctx context.Context) (bool, error) {
		err := s.Get(ctx, key, storage.GetOptions{ResourceVersion: "0"}, newPod())
		if storage.IsNotFound(err) {
			return false, nil
		}
		return true, err
	})
}

var frequentProgress = options{flags: []string{"--watch-progress-notify-interval=1s"}}

func onBothLayers() []scenario {
	return []scenario{
		plain(suite.RunTestCreateWithTTL),
		plain(suite.RunTestCreateWithKeyExist),
		plain(suite.RunTestGet),
		plain(suite.RunTestUnconditionalDelete),
		plain(suite.RunTestConditionalDelete),
		plain(suite.RunTestDeleteWithSuggestion),
		plain(suite.RunTestDeleteWithSuggestionAndConflict),
		plain(suite.RunTestDeleteWithConflict),
		plain(suite.RunTestDeleteWithSuggestionOfDeletedObject),
		plain(suite.RunTestValidateDeletionWithSuggestion),
		plain(suite.RunTestValidateDeletionWithOnlySuggestionValid),
		plain(suite.RunTestPreconditionalDeleteWithSuggestion),
		plain(suite.RunTestPreconditionalDeleteWithOnlySuggestionPass),
		plain(suite.RunTestGetListRecursivePrefix),
		plain(suite.RunTestListPaging),
		plain(suite.RunTestNamespaceScopedList),
		plain(suite.RunTestGuaranteedUpdateWithTTL),
		plain(suite.RunTestGuaranteedUpdateWithConflict),
		plain(suite.RunTestGuaranteedUpdateWithSuggestionAndConflict),
		plain(suite.RunTestKeySchema),
		plain(suite.RunTestWatch),
		plain(suite.RunTestDeleteTriggerWatch),
		plain(suite.RunTestWatchFromNonZero),
		plain(suite.RunTestDelayedWatchDelivery),
		plain(suite.RunTestWatcherTimeout),
		plain(suite.RunTestWatchDeleteEventObjectHaveLatestRV),
		plain(suite.RunTestWatchInitializationSignal),
		plain(suite.RunTestNamespaceScopedWatch),
		plain(suite.RunSendInitialEventsBackwardCompatibility),
		plain(suite.RunTestClusterScopedWatch).with(options{clusterScoped: true}),
		settled(suite.RunWatchSemantics),
		settled(suite.RunWatchSemanticInitialEventsExtended),
		settled(suite.RunWatchListMatchSingle),
		withHook(suite.RunTestCreate, isStored),
		withHook(suite.RunTestListContinuation, checkReads),
		withHook(suite.RunTestListContinuationWithFilter, checkReads),
		withHook(suite.RunTestListPaginationRareObject, checkReads),
		{name: "List", run: func(t *testing.T, f *fixture) {
			suite.RunTestList(t.Context(), t, f, f.compact, isCached(f), f.lists)
			require.Positive(t, f.traffic.chunks.Load(), "responses of RangeStream")
		}},
		{name: "ConsistentList", run: func(t *testing.T, f *fixture) {
			suite.RunTestConsistentList(t.Context(), t, f, f.increaseRevision, isCached(f), true, isCached(f))
		}},
		{name: "GetListNonRecursive", run: func(t *testing.T, f *fixture) {
			suite.RunTestGetListNonRecursive(t.Context(), t, f.increaseRevision, f)
		}},
		{name: "CompactRevision", run: func(t *testing.T, f *fixture) {
			suite.RunTestCompactRevision(t.Context(), t, f, f.increaseRevision, f.compact)
		}},
		{name: "Stats", run: func(t *testing.T, f *fixture) {
			// The cache enables the estimate of sizes.
			suite.RunTestStats(t.Context(), t, f, f.codec, f, isCached(f))
		}},
	}
}

func onStorage() []scenario {
	return []scenario{
		plain(suite.RunTestListResourceVersionMatch),
		plain(suite.RunTestGuaranteedUpdateChecksStoredData),
		plain(suite.RunTestTransformationFailure),
		plain(suite.RunTestWatchError),
		plain(suite.RunTestWatchContextCancel),
		plain(suite.RunWatchErrorIsBlockingFurtherEvents),
		withHook(suite.RunTestGuaranteedUpdate, isStored),
		withHook(suite.RunTestListInconsistentContinuation, compact),
		withHook(suite.RunTestWatchFromZero, compact),
		withHook(suite.RunOptionalTestProgressNotify, increaseRevision).with(frequentProgress),
		withHook(suite.RunTestWatchDispatchBookmarkEvents, isCached).with(frequentProgress),
		{name: "ListWithoutRangeStream", options: options{gates: map[featuregate.Feature]bool{features.EtcdRangeStream: false}},
			run: func(t *testing.T, f *fixture) {
				suite.RunTestList(t.Context(), t, f, f.compact, false, f.lists)
				require.Zero(t, f.traffic.streams.Load(), "calls of RangeStream")
			}},
	}
}

func onCache() []scenario {
	return []scenario{
		plain(suite.RunTestOptionalWatchBookmarksWithCorrectResourceVersion),
		withHook(suite.RunTestWatchDispatchBookmarkEvents, isCached),
	}
}
