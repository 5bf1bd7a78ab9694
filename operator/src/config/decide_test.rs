//! Tests the decision for a key, case by case.

use holdfast_crds::cluster::Deletion;
use holdfast_crds::config::{ConflictPolicy, DriftPolicy};
use holdfast_crds::{HoldfastConfig, HoldfastConfigSpec};

use crate::config::decide::{
    ConfigAction, ConfigInput, KeyObservation, ReleaseReason, StoreState, StoredValue, SyncProblem,
    SyncReason, SyncState, SyncedVersion, TypedValue, WriteCause, decide, idempotency_key, tag,
};

/// A resource that sets the key `name` to `text`.
pub(super) fn resource(name: &str, text: &str) -> HoldfastConfig {
    let spec = HoldfastConfigSpec {
        cluster_ref: "prod".to_owned(),
        namespace: "default".to_owned(),
        key: name.to_owned(),
        value: Some(text.to_owned()),
        value_from: None,
        content_type: "text/plain".to_owned(),
        conflict_policy: ConflictPolicy::Fail,
        drift_policy: DriftPolicy::Correct,
        deletion_policy: Deletion::Delete,
    };
    HoldfastConfig::new(name, spec)
}

fn value(text: &str) -> TypedValue {
    TypedValue { bytes: text.as_bytes().to_vec(), content_type: "text/plain".to_owned() }
}

/// The key as read at revision 20 of the history `now`.
fn observed(found: Option<(&str, u64, Option<&str>)>) -> StoreState {
    let found = found.map(|(text, revision, managed_by)| StoredValue {
        value: value(text),
        revision,
        managed_by: managed_by.map(ToOwned::to_owned),
    });
    StoreState::Observed(KeyObservation { history: "now".to_owned(), revision: 20, found })
}

#[expect(clippy::unnecessary_wraps, reason = "a case has a past or none")]
fn last_synced(history: &str, revision: u64) -> Option<SyncedVersion> {
    Some(SyncedVersion { history: history.to_owned(), revision })
}

/// A resource with the tag `me` and the value `red`. It has a finalizer and has never been in sync.
fn input(store: StoreState) -> ConfigInput {
    ConfigInput {
        owner: "me".to_owned(),
        on_conflict: ConflictPolicy::Fail,
        on_drift: DriftPolicy::Correct,
        on_deletion: Deletion::Delete,
        is_deleting: false,
        has_finalizer: true,
        last_synced: None,
        older: None,
        has_two_regions: false,
        younger: Vec::new(),
        wanted: Ok(value("red")),
        store,
    }
}

fn write(over: Option<u64>, cause: WriteCause) -> ConfigAction {
    ConfigAction::Write { over, seen_at: 20, cause }
}

/// The reason that an action reports, if any.
fn reported_reason(action: &ConfigAction) -> Option<SyncReason> {
    match action {
        ConfigAction::Report(SyncState::OutOfSync(problem)) => Some(problem.reason),
        ConfigAction::Report(SyncState::Synced(_))
        | ConfigAction::Nothing
        | ConfigAction::AddFinalizer
        | ConfigAction::RemoveFinalizer(_)
        | ConfigAction::Write { .. }
        | ConfigAction::Delete { .. } => None,
    }
}

#[test]
fn equal_bytes_are_in_sync_regardless_of_writer_and_status() {
    for managed_by in [None, Some("me"), Some("git")] {
        for history in [None, last_synced("now", 7), last_synced("now", 3), last_synced("before", 7)] {
            let seen = input(observed(Some(("red", 7, managed_by))));
            let synced = SyncState::Synced(SyncedVersion { history: "now".to_owned(), revision: 7 });
            assert_eq!(decide(&ConfigInput { last_synced: history, ..seen }), ConfigAction::Report(synced));
        }
    }
}

#[test]
fn a_different_value_is_overwritten_according_to_its_owner_and_the_policies() {
    let correct = DriftPolicy::Correct;
    let report = DriftPolicy::Report;
    let fail = ConflictPolicy::Fail;
    let overwrite = ConflictPolicy::Overwrite;
    let ours = Ok(write(Some(7), WriteCause::Updated));
    let corrected = Ok(write(Some(7), WriteCause::Corrected));
    let drifted = Err(SyncReason::Drifted);
    let conflict = Err(SyncReason::Conflict);
    let table = [
        // The status has the stored revision, so the resource was edited.
        ("edited", last_synced("now", 7), None, report, fail, &ours),
        // The response to the last write, or the status, was lost.
        ("answer lost", last_synced("now", 3), Some("me"), report, fail, &ours),
        ("status lost", None, Some("me"), report, fail, &ours),
        ("drifted, correct", last_synced("now", 3), None, correct, fail, &corrected),
        ("drifted, report", last_synced("now", 3), Some("git"), report, overwrite, &drifted),
        // A restored cluster has an earlier value of ours.
        ("restored, correct", last_synced("before", 7), Some("me"), correct, fail, &corrected),
        ("restored, report", last_synced("before", 7), Some("me"), report, fail, &drifted),
        ("foreign, fail", None, None, correct, fail, &conflict),
        (
            "foreign, overwrite",
            None,
            Some("git"),
            report,
            overwrite,
            &Ok(write(Some(7), WriteCause::TakenOver)),
        ),
    ];
    for (name, history, managed_by, on_drift, on_conflict, expected) in table {
        let seen = input(observed(Some(("blue", 7, managed_by))));
        let action = decide(&ConfigInput { last_synced: history, on_drift, on_conflict, ..seen });
        match expected {
            Ok(expected) => assert_eq!(action, *expected, "{name}"),
            Err(reason) => assert_eq!(reported_reason(&action), Some(*reason), "{name}: {action:?}"),
        }
    }
}

#[test]
fn a_missing_key_is_created_unless_it_drifted_and_the_policy_is_report() {
    let absent =
        |last_synced, on_drift| decide(&ConfigInput { last_synced, on_drift, ..input(observed(None)) });
    assert_eq!(absent(None, DriftPolicy::Report), write(None, WriteCause::Created));
    assert_eq!(absent(last_synced("now", 7), DriftPolicy::Correct), write(None, WriteCause::Corrected));
    assert_eq!(
        reported_reason(&absent(last_synced("now", 7), DriftPolicy::Report)),
        Some(SyncReason::Drifted)
    );
    assert_eq!(
        reported_reason(&absent(last_synced("before", 7), DriftPolicy::Report)),
        Some(SyncReason::Drifted)
    );
}

#[test]
fn a_different_media_type_alone_is_corrected_under_any_policy() {
    let mut seen = input(observed(Some(("red", 7, Some("git")))));
    seen.wanted = Ok(TypedValue { content_type: "text/x-color".to_owned(), ..value("red") });
    assert_eq!(decide(&seen), write(Some(7), WriteCause::Updated));
}

#[test]
fn the_finalizer_is_added_before_the_first_write_and_removed_for_retain() {
    let unbound = |store| ConfigInput { has_finalizer: false, ..input(store) };
    assert_eq!(decide(&unbound(observed(None))), ConfigAction::AddFinalizer);
    assert_eq!(decide(&unbound(observed(Some(("red", 7, None))))), ConfigAction::AddFinalizer);
    // Nothing was written, so nothing has to be deleted.
    assert_eq!(
        reported_reason(&decide(&unbound(observed(Some(("blue", 7, None)))))),
        Some(SyncReason::Conflict)
    );
    assert_eq!(reported_reason(&decide(&unbound(StoreState::NoCluster))), Some(SyncReason::ClusterNotFound));

    let retained = ConfigInput { on_deletion: Deletion::Retain, ..input(observed(None)) };
    assert_eq!(decide(&retained), ConfigAction::RemoveFinalizer(ReleaseReason::Retained));
    assert_eq!(decide(&ConfigInput { has_finalizer: false, ..retained }), write(None, WriteCause::Created));
}

#[test]
fn the_cause_that_prevents_a_write_is_reported() {
    for (store, reason) in [
        (StoreState::NoCluster, SyncReason::ClusterNotFound),
        (StoreState::ClusterDeleting, SyncReason::ClusterNotFound),
        (StoreState::Unavailable("no route".to_owned()), SyncReason::ClusterUnavailable),
        (StoreState::NoNamespace, SyncReason::NamespaceNotFound),
        (StoreState::Refused("not allowed".to_owned()), SyncReason::Refused),
    ] {
        assert_eq!(reported_reason(&decide(&input(store))), Some(reason));
    }
    let rivalled = ConfigInput { older: Some("older".to_owned()), ..input(observed(None)) };
    assert_eq!(reported_reason(&decide(&rivalled)), Some(SyncReason::Duplicate));
    let missing =
        SyncProblem::new(SyncReason::SourceMissing, "there is no ConfigMap colors in this namespace");
    let missing = ConfigInput { wanted: Err(missing), ..input(observed(None)) };
    assert_eq!(reported_reason(&decide(&missing)), Some(SyncReason::SourceMissing));
}

#[test]
fn a_value_written_by_a_younger_duplicate_is_overwritten() {
    let seen = || input(observed(Some(("blue", 7, Some("younger")))));
    assert_eq!(reported_reason(&decide(&seen())), Some(SyncReason::Conflict));
    let outranks = ConfigInput { younger: vec!["younger".to_owned()], ..seen() };
    assert_eq!(decide(&outranks), write(Some(7), WriteCause::TakenOver));
}

#[test]
fn deleting_a_resource_deletes_only_its_own_value() {
    let leaving = |store, last_synced| ConfigInput { is_deleting: true, last_synced, ..input(store) };
    let version = |managed_by| observed(Some(("red", 7, managed_by)));
    let table = [
        ("in sync", leaving(version(None), last_synced("now", 7)), ConfigAction::Delete { revision: 7 }),
        ("status lost", leaving(version(Some("me")), None), ConfigAction::Delete { revision: 7 }),
        (
            "changed",
            leaving(version(None), last_synced("now", 3)),
            ConfigAction::RemoveFinalizer(ReleaseReason::Changed),
        ),
        ("never ours", leaving(version(None), None), ConfigAction::RemoveFinalizer(ReleaseReason::Changed)),
        (
            "deleted",
            leaving(observed(None), last_synced("now", 7)),
            ConfigAction::RemoveFinalizer(ReleaseReason::Gone),
        ),
        (
            "restored",
            leaving(version(Some("me")), last_synced("before", 7)),
            ConfigAction::RemoveFinalizer(ReleaseReason::HistoryChanged),
        ),
        (
            "no namespace",
            leaving(StoreState::NoNamespace, last_synced("now", 7)),
            ConfigAction::RemoveFinalizer(ReleaseReason::Gone),
        ),
        (
            "no cluster",
            leaving(StoreState::NoCluster, last_synced("now", 7)),
            ConfigAction::RemoveFinalizer(ReleaseReason::ClusterGone),
        ),
        (
            "going too",
            leaving(StoreState::ClusterDeleting, None),
            ConfigAction::RemoveFinalizer(ReleaseReason::ClusterGone),
        ),
    ];
    for (name, input, expected) in table {
        assert_eq!(decide(&input), expected, "{name}");
    }
    let silent = leaving(StoreState::Unavailable("no route".to_owned()), last_synced("now", 7));
    assert_eq!(reported_reason(&decide(&silent)), Some(SyncReason::ClusterUnavailable));
    let retained = ConfigInput { on_deletion: Deletion::Retain, ..silent.clone() };
    assert_eq!(
        decide(&retained),
        ConfigAction::RemoveFinalizer(ReleaseReason::Retained),
        "an edit lets go of it"
    );
    let rivalled = ConfigInput { older: Some("older".to_owned()), ..leaving(version(Some("me")), None) };
    assert_eq!(decide(&rivalled), ConfigAction::RemoveFinalizer(ReleaseReason::Duplicate));
    assert_eq!(decide(&ConfigInput { has_finalizer: false, ..silent }), ConfigAction::Nothing);
}

#[test]
fn the_owner_tag_fits_its_limit_for_any_name() {
    let uid = "0f8b7a52-6f0e-4f0a-9a4b-1c2d3e4f5a6b";
    assert_eq!(tag(uid, "apps", "color"), format!("holdfast.dev/{uid}/apps/color"));
    let long = "a".repeat(253);
    let other = "a".repeat(252);
    assert!(tag(uid, &"n".repeat(63), &long).len() <= 256);
    assert_ne!(tag(uid, "apps", &long), tag(uid, "apps", &other));
}

#[test]
fn recreating_a_key_uses_a_new_idempotency_key() {
    assert_eq!(idempotency_key("u", 3, Some(7), 20), "u-3-7");
    assert_eq!(idempotency_key("u", 3, None, 20), "u-3-20");
}

#[test]
fn the_value_of_its_twin_in_the_other_region_is_its_own() {
    for (has_two_regions, name, is_own) in
        [(true, "color", true), (true, "other", false), (false, "color", false)]
    {
        let store = observed(Some(("blue", 7, Some(&tag("eu", "apps", name)))));
        let action =
            decide(&ConfigInput { owner: tag("us", "apps", "color"), has_two_regions, ..input(store) });
        assert_eq!(matches!(action, ConfigAction::Write { .. }), is_own, "{action:?}");
    }
}

#[test]
fn a_resource_of_a_standby_can_be_deleted_and_leaves_its_key() {
    let action = decide(&ConfigInput { is_deleting: true, ..input(StoreState::Standby) });
    assert_eq!(action, ConfigAction::RemoveFinalizer(ReleaseReason::Standby));
}
