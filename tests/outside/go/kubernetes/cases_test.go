// Package kubernetes runs the storage tests of the Kubernetes API server against one endpoint.
//
// Each case needs a new store, so a run has only one: -case NAME -endpoint ADDRESS. Without those, it prints their names. The
// tests that only the watch cache can pass are left out.
package kubernetes

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	etcdfeature "k8s.io/apiserver/pkg/storage/feature"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/util/feature"
	gates "k8s.io/component-base/featuregate/testing"
)

var (
	caseName    = flag.String("case", "", "the case to run")
	endpoint    = flag.String("endpoint", "", "the etcd address of a new store")
	rangeStream = flag.Bool("range-stream", true, "the feature gate EtcdRangeStream")
)

func TestCase(t *testing.T) {
	if *caseName == "" {
		for _, name := range slices.Sorted(maps.Keys(cases)) {
			fmt.Println("case", name)
		}
		return
	}
	gates.SetFeatureGateDuringTest(t, feature.DefaultFeatureGate, features.EtcdRangeStream, *rangeStream)
	// The store reads this gate when it is created.
	aggregates := *caseName != "GetListWithoutErrorAggregation"
	gates.SetFeatureGateDuringTest(t, feature.DefaultFeatureGate, features.AllowUnsafeMalformedObjectDeletion, aggregates)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	// Parallel subtests run after this function has returned.
	t.Cleanup(cancel)
	cases[*caseName](ctx, t, newStore(t, *endpoint))
}

type testCase func(context.Context, *testing.T, *store)

func plain(run func(context.Context, *testing.T, storage.Interface)) testCase {
	return func(ctx context.Context, t *testing.T, s *store) { run(ctx, t, s) }
}

func swapping(run func(context.Context, *testing.T, suite.InterfaceWithPrefixTransformer)) testCase {
	return func(ctx context.Context, t *testing.T, s *store) { run(ctx, t, s) }
}

// supportsRangeStream is false once the store has fallen back to pages.
func supportsRangeStream() bool {
	return etcdfeature.DefaultFeatureSupportChecker.Supports(storage.RangeStream)
}

var cases = map[string]testCase{
	"CreateWithTTL":                              plain(suite.RunTestCreateWithTTL),
	"CreateWithKeyExist":                         plain(suite.RunTestCreateWithKeyExist),
	"Get":                                        plain(suite.RunTestGet),
	"UnconditionalDelete":                        plain(suite.RunTestUnconditionalDelete),
	"ConditionalDelete":                          plain(suite.RunTestConditionalDelete),
	"DeleteWithSuggestion":                       plain(suite.RunTestDeleteWithSuggestion),
	"DeleteWithSuggestionAndConflict":            plain(suite.RunTestDeleteWithSuggestionAndConflict),
	"DeleteWithConflict":                         plain(suite.RunTestDeleteWithConflict),
	"DeleteWithSuggestionOfDeletedObject":        plain(suite.RunTestDeleteWithSuggestionOfDeletedObject),
	"ValidateDeletionWithSuggestion":             plain(suite.RunTestValidateDeletionWithSuggestion),
	"ValidateDeletionWithOnlySuggestionValid":    plain(suite.RunTestValidateDeletionWithOnlySuggestionValid),
	"PreconditionalDeleteWithSuggestion":         plain(suite.RunTestPreconditionalDeleteWithSuggestion),
	"PreconditionalDeleteWithOnlySuggestionPass": plain(suite.RunTestPreconditionalDeleteWithOnlySuggestionPass),
	"GetListRecursivePrefix":                     plain(suite.RunTestGetListRecursivePrefix),
	"GuaranteedUpdateWithTTL":                    plain(suite.RunTestGuaranteedUpdateWithTTL),
	"GuaranteedUpdateWithConflict":               plain(suite.RunTestGuaranteedUpdateWithConflict),
	"GuaranteedUpdateWithSuggestionAndConflict":  plain(suite.RunTestGuaranteedUpdateWithSuggestionAndConflict),
	"ListPaging":                                 plain(suite.RunTestListPaging),
	"NamespaceScopedList":                        plain(suite.RunTestNamespaceScopedList),
	"KeySchema":                                  plain(suite.RunTestKeySchema),
	"Watch":                                      plain(suite.RunTestWatch),
	"DeleteTriggerWatch":                         plain(suite.RunTestDeleteTriggerWatch),
	"WatchFromNonZero":                           plain(suite.RunTestWatchFromNonZero),
	"DelayedWatchDelivery":                       plain(suite.RunTestDelayedWatchDelivery),
	"WatchContextCancel":                         plain(suite.RunTestWatchContextCancel),
	"WatcherTimeout":                             plain(suite.RunTestWatcherTimeout),
	"WatchDeleteEventObjectHaveLatestRV":         plain(suite.RunTestWatchDeleteEventObjectHaveLatestRV),
	"WatchInitializationSignal":                  plain(suite.RunTestWatchInitializationSignal),
	"ClusterScopedWatch":                         plain(suite.RunTestClusterScopedWatch),
	"NamespaceScopedWatch":                       plain(suite.RunTestNamespaceScopedWatch),
	"SendInitialEventsBackwardCompatibility":     plain(suite.RunSendInitialEventsBackwardCompatibility),
	"WatchSemantics":                             plain(suite.RunWatchSemantics),
	"WatchSemanticInitialEventsExtended":         plain(suite.RunWatchSemanticInitialEventsExtended),
	"WatchListMatchSingle":                       plain(suite.RunWatchListMatchSingle),

	"ListResourceVersionMatch":          swapping(suite.RunTestListResourceVersionMatch),
	"GuaranteedUpdateChecksStoredData":  swapping(suite.RunTestGuaranteedUpdateChecksStoredData),
	"TransformationFailure":             swapping(suite.RunTestTransformationFailure),
	"WatchError":                        swapping(suite.RunTestWatchError),
	"WatchErrorIsBlockingFurtherEvents": swapping(suite.RunWatchErrorIsBlockingFurtherEvents),

	"Create": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestCreate(ctx, t, s, s.checkStored)
	},
	"GuaranteedUpdate": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestGuaranteedUpdate(ctx, t, s, s.checkStored)
	},
	"List": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestList(ctx, t, s, s.compact, false, s.lists)
		if streamed := s.calls.GetStreamReadsAndReset() > 0; streamed != *rangeStream || !supportsRangeStream() {
			t.Error("the store has not used RangeStream as its gate says")
		}
	},
	"ConsistentList": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestConsistentList(ctx, t, s, s.takeRevision, false, true, false)
	},
	"GetListNonRecursive": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestGetListNonRecursive(ctx, t, s.takeRevision, s)
	},
	"ListContinuation": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestListContinuation(ctx, t, s, s.checkDecoded)
	},
	"ListPaginationRareObject": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestListPaginationRareObject(ctx, t, s, s.checkDecoded)
	},
	"ListContinuationWithFilter": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestListContinuationWithFilter(ctx, t, s, s.checkDecoded)
	},
	"ListInconsistentContinuation": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestListInconsistentContinuation(ctx, t, s, s.compact)
	},
	"CompactRevision": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestCompactRevision(ctx, t, s, s.takeRevision, s.compact)
	},
	"WatchFromZero": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestWatchFromZero(ctx, t, s, s.compact)
	},
	"Stats": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestStats(ctx, t, s, s.codec, s.transformer, false)
	},
	"StatsWithSizes": func(ctx context.Context, t *testing.T, s *store) {
		require(t, s.EnableResourceSizeEstimation(s.names))
		suite.RunTestStats(ctx, t, s, s.codec, s.transformer, true)
	},
	"ProgressNotify": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunOptionalTestProgressNotify(ctx, t, s, s.takeRevision)
	},
	"WatchDispatchBookmarkEvents": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestWatchDispatchBookmarkEvents(ctx, t, s, false)
	},
	"DeleteWithConflictAndMissingExpectedTransformOrDecodeError": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestDeleteWithConflictAndMissingExpectedTransformOrDecodeError(ctx, t, s, s.codec.isBroken.Store)
	},
	"DeleteExpectedTransformError": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestDeleteExpectedTransformOrDecodeError(ctx, t, s, s.transformer.isBroken.Store)
	},
	"DeleteExpectedDecodeError": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestDeleteExpectedTransformOrDecodeError(ctx, t, s, s.codec.isBroken.Store)
	},
	"DeleteWithSuggestionAndMissingExpectedTransformOrDecodeError": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestDeleteWithSuggestionAndMissingExpectedTransformOrDecodeError(ctx, t, s)
	},
	"WatchWithUnsafeDelete": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestWatchWithUnsafeDelete(ctx, t, s, corruption(ctx))
	},
	"GetListWithErrorAggregation": func(ctx context.Context, t *testing.T, s *store) {
		s.Interface = etcd3.NewStoreWithUnsafeCorruptObjectDeletion(s.Interface, pods)
		suite.RunTestGetListWithErrorAggregation(ctx, t, s, corruption(ctx))
	},
	"GetListWithoutErrorAggregation": func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestGetListWithoutErrorAggregation(ctx, t, s, corruption(ctx))
	},
}
