//! The sequential specification of one config key: a register with revisions and conditions.

use std::collections::BTreeMap;

use crate::history::search::{EquivalenceClass, Model, SearchStep};
use crate::history::{Call, CallRejection, CallResult, Condition, History, Key, Operation, Outcome, ValueId};

/// The effect of one operation on the key, or its observation of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RegisterEvent {
    /// The result of a read.
    Saw(Option<(ValueId, u64)>),
    /// A write. The value is `None` if no client read it, and the revision is `None` if no result reported it.
    Put { value: Option<ValueId>, condition: Condition, revision: Option<u64> },
    /// A delete.
    Removed { condition: Condition },
    /// A rejection: the condition did not hold.
    Mismatch { condition: Condition },
}

/// The revision of the current item.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum ItemRevision {
    Known(u64),
    /// No result reported the revision; results have ruled out those in `not`.
    Unreported {
        not: Vec<u64>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RegisterItem {
    value: Option<ValueId>,
    revision: ItemRevision,
}

/// The key's item, and the highest revision known to be in use already.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct RegisterState {
    item: Option<RegisterItem>,
    revision_floor: u64,
}

/// Invariant: `revision_floor` is at least the revision of the item, when that is known.
impl RegisterState {
    /// The same state after learning that the item has `revision`; `None` if it cannot have it.
    fn with_revision(&self, revision: u64) -> Option<Self> {
        let item = self.item.as_ref()?;
        match &item.revision {
            ItemRevision::Known(known) => (*known == revision).then(|| self.clone()),
            ItemRevision::Unreported { not } => {
                if revision <= self.revision_floor || not.contains(&revision) {
                    return None;
                }
                let item = RegisterItem { value: item.value, revision: ItemRevision::Known(revision) };
                Some(Self { item: Some(item), revision_floor: revision })
            }
        }
    }

    /// The same state after learning that the item, if any, does not have `revision`.
    fn without_revision(&self, revision: u64) -> Option<Self> {
        let Some(item) = &self.item else { return Some(self.clone()) };
        match &item.revision {
            ItemRevision::Known(known) => (*known != revision).then(|| self.clone()),
            ItemRevision::Unreported { not } => {
                let mut not = not.clone();
                if let Err(place) = not.binary_search(&revision) {
                    not.insert(place, revision);
                }
                let item = RegisterItem { value: item.value, revision: ItemRevision::Unreported { not } };
                Some(Self { item: Some(item), revision_floor: self.revision_floor })
            }
        }
    }

    fn meets(&self, condition: Condition) -> Option<Self> {
        match condition {
            Condition::Always => Some(self.clone()),
            Condition::Absent => self.item.is_none().then(|| self.clone()),
            Condition::Revision(revision) => self.with_revision(revision),
        }
    }

    fn fails(&self, condition: Condition) -> Option<Self> {
        match condition {
            Condition::Always => None,
            Condition::Absent => self.item.is_some().then(|| self.clone()),
            Condition::Revision(revision) => self.without_revision(revision),
        }
    }
}

/// The register.
pub(super) struct Register;

impl Model for Register {
    type State = RegisterState;
    type Event = RegisterEvent;

    fn initial(&self) -> RegisterState {
        RegisterState::default()
    }

    fn apply(&self, state: &RegisterState, event: &RegisterEvent) -> Option<RegisterState> {
        match event {
            RegisterEvent::Saw(None) => state.item.is_none().then(|| state.clone()),
            RegisterEvent::Saw(Some((value, revision))) => {
                let item = state.item.as_ref()?;
                if item.value == Some(*value) { state.with_revision(*revision) } else { None }
            }
            RegisterEvent::Put { value, condition, revision } => {
                let state = state.meets(*condition)?;
                let (revision, revision_floor) = match revision {
                    Some(revision) if *revision <= state.revision_floor => return None,
                    Some(revision) => (ItemRevision::Known(*revision), *revision),
                    None => (ItemRevision::Unreported { not: Vec::new() }, state.revision_floor),
                };
                Some(RegisterState { item: Some(RegisterItem { value: *value, revision }), revision_floor })
            }
            RegisterEvent::Removed { condition } => {
                // A conditional delete of an absent key is a mismatch, so it cannot have succeeded.
                let state = state.meets(*condition)?;
                Some(RegisterState { item: None, revision_floor: state.revision_floor })
            }
            RegisterEvent::Mismatch { condition } => state.fails(*condition),
        }
    }

    fn only_observes(&self, event: &RegisterEvent) -> bool {
        match event {
            RegisterEvent::Saw(_) | RegisterEvent::Mismatch { .. } => true,
            RegisterEvent::Put { .. } | RegisterEvent::Removed { .. } => false,
        }
    }
}

struct FirstRead {
    first_completed_ns: u64,
    revision: u64,
}

/// Returns the steps of `key`. A write of unknown outcome whose value was read is definite: it took effect before the
/// first read that saw it completed.
pub(super) fn steps(history: &History, key: &Key) -> Vec<SearchStep<RegisterEvent>> {
    let on_key = || history.operations.iter().enumerate().filter(|(_, op)| op.call.key() == Some(key));
    let mut seen: BTreeMap<ValueId, FirstRead> = BTreeMap::new();
    for (_, op) in on_key() {
        if let Outcome::Ok { at_ns, answer: CallResult::Item { value, mod_revision } } = &op.outcome {
            let first_read = FirstRead { first_completed_ns: *at_ns, revision: *mod_revision };
            let earliest = seen.entry(*value).or_insert(first_read);
            if *at_ns < earliest.first_completed_ns {
                *earliest = FirstRead { first_completed_ns: *at_ns, revision: *mod_revision };
            }
        }
    }
    let has_conditions = on_key().any(|(_, op)| condition(&op.call) != Condition::Always);
    on_key().filter_map(|(index, op)| step(index, op, &seen, has_conditions)).collect()
}

fn condition(call: &Call) -> Condition {
    match call {
        Call::Write { condition, .. } | Call::Delete { condition, .. } => *condition,
        Call::Read { .. }
        | Call::OpenSession { .. }
        | Call::KeepAlive { .. }
        | Call::EndSession { .. }
        | Call::Acquire { .. }
        | Call::Release { .. }
        | Call::LookAtLock { .. } => Condition::Always,
    }
}

fn step(
    index: usize,
    op: &Operation,
    seen: &BTreeMap<ValueId, FirstRead>,
    has_conditions: bool,
) -> Option<SearchStep<RegisterEvent>> {
    let mut completed_ns = op.completed_ns();
    let mut equivalence = None;
    if let Some(refusal) = op.refusal() {
        if *refusal != CallRejection::RevisionMismatch {
            return None;
        }
        let event = RegisterEvent::Mismatch { condition: condition(&op.call) };
        return Some(SearchStep {
            operation: Some(index),
            invoked_ns: op.invoked_ns,
            completed_ns,
            event,
            equivalence,
            rank: None,
        });
    }
    let event = match (&op.call, op.answer()) {
        (Call::Read { .. }, Some(CallResult::Item { value, mod_revision })) => {
            RegisterEvent::Saw(Some((*value, *mod_revision)))
        }
        (Call::Read { .. }, Some(_)) => RegisterEvent::Saw(None),
        (Call::Read { .. }, None) => return None,
        (Call::Write { value, condition, .. }, answer) => {
            let first_read = seen.get(value);
            let revision = match answer {
                Some(CallResult::Written { mod_revision }) => Some(*mod_revision),
                Some(_) => None,
                None => {
                    completed_ns =
                        first_read.map(|first_read| first_read.first_completed_ns.max(op.invoked_ns));
                    first_read.map(|first_read| first_read.revision)
                }
            };
            if completed_ns.is_none() && !has_conditions {
                // No client read it and no condition can detect it, so omitting it explains the history equally well.
                return None;
            }
            if completed_ns.is_none() && *condition == Condition::Always {
                equivalence = Some(EquivalenceClass::UnreadWrites);
            }
            RegisterEvent::Put { value: first_read.map(|_| *value), condition: *condition, revision }
        }
        (Call::Delete { condition, .. }, _) => {
            if completed_ns.is_none() && *condition == Condition::Always {
                equivalence = Some(EquivalenceClass::Deletes);
            }
            RegisterEvent::Removed { condition: *condition }
        }
        (
            Call::OpenSession { .. }
            | Call::KeepAlive { .. }
            | Call::EndSession { .. }
            | Call::Acquire { .. }
            | Call::Release { .. }
            | Call::LookAtLock { .. },
            _,
        ) => return None,
    };
    // The revision of the current item never decreases, so it orders writes and reads.
    let rank = match &event {
        RegisterEvent::Saw(seen) => seen.map(|(_, revision)| revision),
        RegisterEvent::Put { revision, .. } => *revision,
        RegisterEvent::Removed { .. } | RegisterEvent::Mismatch { .. } => None,
    };
    Some(SearchStep {
        operation: Some(index),
        invoked_ns: op.invoked_ns,
        completed_ns,
        event,
        equivalence,
        rank,
    })
}
