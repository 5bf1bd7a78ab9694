//! A model test of the config decisions. Random edits, drift, deletions, restores and lost responses hit one
//! resource and its store. Afterwards the key must have the desired value, or the status must give the cause.

use std::collections::BTreeSet;

use holdfast_crds::cluster::Deletion;
use holdfast_crds::config::{ConflictPolicy, DriftPolicy};
use proptest::prelude::*;

use crate::config::decide::{
    ConfigAction, ConfigInput, KeyObservation, ReleaseReason, StoreState, StoredValue, SyncReason, SyncState,
    SyncedVersion, TypedValue, decide, idempotency_key,
};

/// The resource's tag. Other clients write without one.
const OWNER: &str = "me";
/// Reconciles within which the model must converge once no more events occur.
const RECONCILES_TO_SETTLE: u32 = 3;
/// The operator's limit of steps in one reconcile.
const STEPS_MAX: u32 = 6;

/// A random event.
#[derive(Debug, Clone)]
enum ConfigEvent {
    Edit(u8),
    SetPolicies(ConflictPolicy, DriftPolicy, Deletion),
    EraseStatus,
    Delete,
    Create(u8),
    OtherWrites(u8),
    OtherDeletes,
    BackUp,
    Restore,
    Recreate,
    GoDown,
    ComeUp,
    Reconcile(CrashPoint),
}

/// The point at which the operator crashes during a reconcile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CrashPoint {
    None,
    /// Before it sends its first write.
    RequestLost,
    /// Before the response to that write arrives.
    ResponseLost,
    /// Before it writes the status.
    StatusLost,
}

#[derive(Debug, Clone, Default)]
struct ModelStore {
    revision: u64,
    item: Option<ModelKey>,
    /// The idempotency keys used so far. A request that repeats one changes nothing.
    idempotency_keys: BTreeSet<String>,
}

#[derive(Debug, Clone)]
struct ModelKey {
    value: u8,
    revision: u64,
    managed_by: Option<String>,
}

impl ModelStore {
    fn set(&mut self, value: Option<u8>, managed_by: Option<&str>) {
        self.revision += 1;
        let revision = self.revision;
        let managed_by = managed_by.map(ToOwned::to_owned);
        self.item = value.map(|value| ModelKey { value, revision, managed_by });
    }
}

#[derive(Debug, Clone)]
struct ModelConfig {
    uid: u32,
    generation: i64,
    wanted: u8,
    policies: (ConflictPolicy, DriftPolicy, Deletion),
    is_deleting: bool,
    has_finalizer: bool,
    last_synced: Option<SyncedVersion>,
}

#[derive(Debug)]
struct ConfigModel {
    is_up: bool,
    history: u32,
    store: ModelStore,
    backup: ModelStore,
    resource: Option<ModelConfig>,
    uids: u32,
}

impl ConfigModel {
    fn new() -> Self {
        let store = ModelStore::default();
        let backup = ModelStore::default();
        let mut model = Self { is_up: true, history: 0, store, backup, resource: None, uids: 0 };
        model.create(0);
        model
    }

    fn create(&mut self, wanted: u8) {
        if self.resource.is_some() {
            return;
        }
        self.uids += 1;
        self.resource = Some(ModelConfig {
            uid: self.uids,
            generation: 1,
            wanted,
            policies: (ConflictPolicy::Fail, DriftPolicy::Correct, Deletion::Delete),
            is_deleting: false,
            has_finalizer: false,
            last_synced: None,
        });
    }

    fn edit(&mut self, change: impl FnOnce(&mut ModelConfig)) {
        if let Some(resource) = &mut self.resource {
            resource.generation += 1;
            change(resource);
        }
    }

    fn apply(&mut self, event: ConfigEvent) {
        match event {
            ConfigEvent::Edit(wanted) => self.edit(|resource| resource.wanted = wanted),
            ConfigEvent::SetPolicies(conflict, drift, deletion) => {
                self.edit(|resource| resource.policies = (conflict, drift, deletion));
            }
            ConfigEvent::EraseStatus => {
                if let Some(resource) = &mut self.resource {
                    resource.last_synced = None;
                }
            }
            ConfigEvent::Delete => {
                self.edit(|resource| resource.is_deleting = true);
                self.resource = self.resource.take().filter(|resource| resource.has_finalizer);
            }
            ConfigEvent::Create(wanted) => self.create(wanted),
            ConfigEvent::OtherWrites(value) => self.store.set(Some(value), None),
            ConfigEvent::OtherDeletes if self.store.item.is_some() => self.store.set(None, None),
            ConfigEvent::OtherDeletes => {}
            ConfigEvent::BackUp => self.backup = self.store.clone(),
            ConfigEvent::Restore => {
                self.history += 1;
                self.store = self.backup.clone();
                self.store.revision += 1_000_000;
            }
            ConfigEvent::Recreate => {
                self.history += 1;
                self.store = ModelStore::default();
            }
            ConfigEvent::GoDown => self.is_up = false,
            ConfigEvent::ComeUp => self.is_up = true,
            ConfigEvent::Reconcile(crash) => self.reconcile(crash),
        }
    }

    fn input(&self, resource: &ModelConfig) -> ConfigInput {
        let found = self.store.item.as_ref().map(|item| StoredValue {
            value: value(item.value),
            revision: item.revision,
            managed_by: item.managed_by.clone(),
        });
        let observed =
            KeyObservation { history: self.history.to_string(), revision: self.store.revision, found };
        let (on_conflict, on_drift, on_deletion) = resource.policies;
        ConfigInput {
            owner: OWNER.to_owned(),
            on_conflict,
            on_drift,
            on_deletion,
            is_deleting: resource.is_deleting,
            has_finalizer: resource.has_finalizer,
            last_synced: resource.last_synced.clone(),
            older: None,
            has_two_regions: false,
            younger: Vec::new(),
            wanted: Ok(value(resource.wanted)),
            store: if self.is_up {
                StoreState::Observed(observed)
            } else {
                StoreState::Unavailable("down".to_owned())
            },
        }
    }

    /// Runs one reconcile.
    fn reconcile(&mut self, crash: CrashPoint) {
        for _ in 0..STEPS_MAX {
            let Some(resource) = self.resource.clone() else { return };
            match decide(&self.input(&resource)) {
                ConfigAction::Nothing => panic!("a resource that waits for nobody is gone at once"),
                ConfigAction::Report(state) => {
                    if let SyncState::Synced(version) = state
                        && crash != CrashPoint::StatusLost
                    {
                        self.resource_mut().last_synced = Some(version);
                    }
                    return;
                }
                ConfigAction::AddFinalizer => self.resource_mut().has_finalizer = true,
                ConfigAction::RemoveFinalizer(release) => {
                    if release == ReleaseReason::Gone || release == ReleaseReason::Changed {
                        let left = self.store.item.as_ref().and_then(|item| item.managed_by.as_deref());
                        assert_ne!(
                            left,
                            Some(OWNER),
                            "{release:?} leaves a value behind that nobody else wrote"
                        );
                    }
                    self.resource_mut().has_finalizer = false;
                    if resource.is_deleting {
                        self.resource = None;
                    }
                }
                ConfigAction::Write { over, seen_at, cause: _ } => {
                    self.check_allowed(&resource);
                    let key = idempotency_key(&resource.uid.to_string(), resource.generation, over, seen_at);
                    self.change(crash, format!("PUT {key}"), over, Some(resource.wanted));
                }
                ConfigAction::Delete { revision } => {
                    let uid = resource.uid.to_string();
                    let over = Some(revision);
                    let key = idempotency_key(&uid, resource.generation, over, revision);
                    self.change(crash, format!("DELETE {key}"), over, None);
                }
            }
            if matches!(crash, CrashPoint::RequestLost | CrashPoint::ResponseLost) {
                return;
            }
        }
        panic!("the reconcile does not end");
    }

    fn resource_mut(&mut self) -> &mut ModelConfig {
        self.resource.as_mut().expect("it existed when the reconcile began")
    }

    /// Applies a write as the server does: once for each idempotency key, and only over the expected
    /// revision.
    fn change(&mut self, crash: CrashPoint, key: String, over: Option<u64>, value: Option<u8>) {
        if crash == CrashPoint::RequestLost || !self.store.idempotency_keys.insert(key) {
            return;
        }
        if self.store.item.as_ref().map(|item| item.revision) == over {
            self.store.set(value, Some(OWNER));
        }
    }

    /// Asserts that another client's value is overwritten only if a policy allows it.
    fn check_allowed(&self, resource: &ModelConfig) {
        let Some(item) = self.store.item.as_ref().filter(|item| item.managed_by.is_none()) else { return };
        let (on_conflict, on_drift, _) = resource.policies;
        let is_allowed = match &resource.last_synced {
            Some(version)
                if version.history == self.history.to_string() && version.revision == item.revision =>
            {
                true
            }
            Some(_) => on_drift == DriftPolicy::Correct,
            None => on_conflict == ConflictPolicy::Overwrite,
        };
        assert!(is_allowed, "{resource:?} takes {item:?}");
    }

    /// Reconciles without further events, and asserts convergence.
    fn settle(&mut self) {
        self.is_up = true;
        for _ in 0..RECONCILES_TO_SETTLE {
            self.reconcile(CrashPoint::None);
        }
        let Some(resource) = &self.resource else { return };
        assert!(!resource.is_deleting, "the deletion waits for nothing: {resource:?}");
        let (on_conflict, on_drift, _) = resource.policies;
        match decide(&self.input(resource)) {
            ConfigAction::Report(SyncState::Synced(version)) => {
                assert_eq!(self.store.item.as_ref().map(|item| item.value), Some(resource.wanted));
                assert_eq!(resource.last_synced, Some(version));
            }
            ConfigAction::Report(SyncState::OutOfSync(problem)) => match problem.reason {
                SyncReason::Drifted => assert_eq!(on_drift, DriftPolicy::Report),
                SyncReason::Conflict => assert_eq!(on_conflict, ConflictPolicy::Fail),
                SyncReason::Duplicate
                | SyncReason::InvalidSpec
                | SyncReason::SourceMissing
                | SyncReason::ClusterNotFound
                | SyncReason::ClusterUnavailable
                | SyncReason::NamespaceNotFound
                | SyncReason::Refused => panic!("{problem:?} of nothing"),
            },
            action @ (ConfigAction::Nothing
            | ConfigAction::AddFinalizer
            | ConfigAction::RemoveFinalizer(_)
            | ConfigAction::Write { .. }
            | ConfigAction::Delete { .. }) => {
                panic!("{action:?} is still to be done for {resource:?}")
            }
        }
    }
}

fn value(number: u8) -> TypedValue {
    TypedValue { bytes: vec![number], content_type: "text/plain".to_owned() }
}

fn event() -> impl Strategy<Value = ConfigEvent> {
    let conflict = prop_oneof![Just(ConflictPolicy::Fail), Just(ConflictPolicy::Overwrite)];
    let drift = prop_oneof![Just(DriftPolicy::Correct), Just(DriftPolicy::Report)];
    let deletion = prop_oneof![Just(Deletion::Delete), Just(Deletion::Retain)];
    let crash = prop_oneof![
        3 => Just(CrashPoint::None),
        1 => Just(CrashPoint::RequestLost),
        1 => Just(CrashPoint::ResponseLost),
        1 => Just(CrashPoint::StatusLost),
    ];
    prop_oneof![
        12 => crash.prop_map(ConfigEvent::Reconcile),
        3 => (0_u8..3).prop_map(ConfigEvent::Edit),
        2 => (conflict, drift, deletion).prop_map(|(c, d, e)| ConfigEvent::SetPolicies(c, d, e)),
        3 => (0_u8..3).prop_map(ConfigEvent::OtherWrites),
        2 => Just(ConfigEvent::OtherDeletes),
        1 => Just(ConfigEvent::EraseStatus),
        1 => Just(ConfigEvent::Delete),
        2 => (0_u8..3).prop_map(ConfigEvent::Create),
        1 => Just(ConfigEvent::BackUp),
        1 => Just(ConfigEvent::Restore),
        1 => Just(ConfigEvent::Recreate),
        1 => Just(ConfigEvent::GoDown),
        2 => Just(ConfigEvent::ComeUp),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(2_000) })]

    #[test]
    fn a_key_converges_after_random_events(
        events in proptest::collection::vec(event(), 0..60),
    ) {
        let mut model = ConfigModel::new();
        for event in events {
            model.apply(event);
        }
        model.settle();
    }
}
