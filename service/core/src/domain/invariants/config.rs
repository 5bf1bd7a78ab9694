//! Invariants of config keys, their versions and the history indexes.

use std::collections::{BTreeMap, BTreeSet};

use super::state::{ConfigRef, DecodedState};
use super::{Invariant, Violations};
use crate::Revision;
use crate::domain::keys::compaction::Superseded;
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::tables::key;

type Versions = BTreeMap<Revision, ConfigVersion>;

pub(super) fn check(state: &DecodedState, violations: &mut Violations) {
    check_heads(state, violations);
    check_superseded(state, violations);
    check_prunable(state, violations);
    check_changes(state, violations);
    check_owners(state, violations);
    check_notes(state, violations);
    check_schemas(state, violations);
    check_retention(state, violations);
    for (revision, _) in state.events.keys() {
        let kept = state.meta.events_compacted_revision <= *revision;
        violations.expect(kept, Invariant::EventsKept, || {
            format!("{revision} is kept, {} is dropped", state.meta.events_compacted_revision)
        });
    }
}

fn compacted(state: &DecodedState, (namespace, _): &ConfigRef) -> Revision {
    state.compacted.get(namespace).copied().unwrap_or_default().max(state.meta.compacted_revision)
}

fn check_retention(state: &DecodedState, violations: &mut Violations) {
    for name in state.retentions.keys() {
        violations.expect(state.namespaces.contains_key(name), Invariant::NamespaceExists, || {
            format!("{name} has a retention")
        });
    }
    for (name, compacted) in &state.compacted {
        violations.expect(*compacted < state.meta.revision, Invariant::RevisionWithinStore, || {
            format!("{name} is compacted at {compacted}")
        });
    }
}

fn check_heads(state: &DecodedState, violations: &mut Violations) {
    for (config, head) in &state.heads {
        let newest = state.versions.get(config).and_then(BTreeMap::last_key_value);
        let same = newest.is_some_and(|(revision, version)| is_head(head, *revision, version));
        violations.expect(same, Invariant::HeadIsNewest, || {
            format!("{config:?} is at {head:?}, its newest version is {:?}", newest.map(|(at, _)| at))
        });
    }
    for (config, versions) in &state.versions {
        check_chain(compacted(state, config), config, versions, violations);
        let exists = versions.last_key_value().is_some_and(|(_, version)| is_put(version));
        violations.expect(!exists || state.heads.contains_key(config), Invariant::HeadIsNewest, || {
            format!("{config:?} has no head")
        });
    }
}

fn is_put(version: &ConfigVersion) -> bool {
    match version {
        ConfigVersion::Put { .. } => true,
        ConfigVersion::Deleted { .. } => false,
    }
}

fn is_head(head: &ConfigHead, revision: Revision, version: &ConfigVersion) -> bool {
    match version {
        ConfigVersion::Put {
            create_revision,
            version,
            content_type,
            session,
            managed_by,
            time: _,
            value,
        } => {
            let of_version = ConfigHead {
                create_revision: *create_revision,
                mod_revision: revision,
                version: *version,
                content_type: content_type.clone(),
                value_bytes: value.len() as u64,
                session: session.clone(),
                managed_by: managed_by.clone(),
                window: head.window,
                recent: head.recent.clone(),
            };
            *head == of_version
        }
        ConfigVersion::Deleted { .. } => false,
    }
}

fn check_chain(compacted: Revision, config: &ConfigRef, versions: &Versions, violations: &mut Violations) {
    let mut before: Option<(Revision, u64)> = None;
    for (at, (revision, version)) in versions.iter().enumerate() {
        let follows = match (version, before) {
            (ConfigVersion::Put { create_revision, version, .. }, Some((created, count))) => {
                (*create_revision, *version) == (created, count + 1)
            }
            (ConfigVersion::Put { create_revision, version, .. }, None) => {
                let begins = (*create_revision, *version) == (*revision, 1);
                begins || (at == 0 && *revision <= compacted)
            }
            (ConfigVersion::Deleted { .. }, Some(_)) => true,
            (ConfigVersion::Deleted { .. }, None) => false,
        };
        violations.expect(follows, Invariant::VersionChain, || {
            format!("{config:?} at {revision} does not follow {before:?}")
        });
        before = match version {
            ConfigVersion::Put { create_revision, version, .. } => Some((*create_revision, *version)),
            ConfigVersion::Deleted { .. } => None,
        };
    }
}

/// Derives the expected `Superseded` rows from the retained versions.
fn superseded_by(state: &DecodedState) -> BTreeMap<(Revision, ConfigRef), Superseded> {
    let mut found = BTreeMap::new();
    for (config, versions) in &state.versions {
        for ((earlier, version), (by, next)) in versions.iter().zip(versions.iter().skip(1)) {
            let ConfigVersion::Put { value, .. } = version else { continue };
            let (ConfigVersion::Put { time, .. } | ConfigVersion::Deleted { time, .. }) = next;
            let bytes = (config.1.as_bytes().len() + value.len()) as u64;
            let by_delete = !is_put(next);
            let place = (*by, config.clone());
            let logged = state.superseded.get(&place).and_then(|stored| stored.logged);
            found.insert(place, Superseded { version: *earlier, bytes, time: *time, by_delete, logged });
        }
    }
    found
}

fn check_superseded(state: &DecodedState, violations: &mut Violations) {
    let invariant = Invariant::SupersededIndexed;
    let right = superseded_by(state);
    for (place, superseded) in &right {
        violations.expect(state.superseded.get(place) == Some(superseded), invariant, || {
            format!("{place:?} superseded {superseded:?} and says {:?}", state.superseded.get(place))
        });
    }
    for place in state.superseded.keys() {
        violations
            .expect(right.contains_key(place), invariant, || format!("{place:?} superseded nothing kept"));
    }
}

fn check_prunable(state: &DecodedState, violations: &mut Violations) {
    let invariant = Invariant::PrunableIndexed;
    for (place, superseded) in &state.superseded {
        let (by, config) = place;
        let prunable = state.prunable.contains(place);
        let head = state.heads.get(config).filter(|head| head.create_revision < *by);
        let right = match head {
            Some(head) => prunable == (*by <= head.window),
            // For a deleted key, the versions that left its window depend on the settings at that
            // time.
            None => prunable || !superseded.by_delete || superseded.logged.is_some(),
        };
        violations
            .expect(right, invariant, || format!("{place:?} is prunable: {prunable}; its head is {head:?}"));
    }
    for place in &state.prunable {
        violations.expect(state.superseded.contains_key(place), invariant, || {
            format!("{place:?} is prunable and superseded nothing")
        });
    }
}

fn check_changes(state: &DecodedState, violations: &mut Violations) {
    let versions = state
        .versions
        .iter()
        .flat_map(|(config, versions)| versions.keys().map(move |revision| (*revision, config.clone())));
    let versions: BTreeSet<(Revision, ConfigRef)> = versions.collect();
    let watchable = |place: &&(Revision, ConfigRef)| compacted(state, &place.1) < place.0;
    for place in versions.iter().filter(watchable) {
        let supersedes = state.superseded.contains_key(place);
        violations.expect(supersedes || state.changes.contains(place), Invariant::ChangesIndexed, || {
            format!("the change at {place:?} cannot be watched")
        });
    }
    if let Some((first, _)) = state.changes.first() {
        violations.expect(state.meta.changes_from <= *first, Invariant::ChangesIndexed, || {
            format!("the change at {first} is from before {}", state.meta.changes_from)
        });
    }
    for place in state.changes.iter().filter(watchable) {
        violations.expect(versions.contains(place), Invariant::ChangesIndexed, || {
            format!("the change at {place:?} has no version")
        });
    }
}

fn check_owners(state: &DecodedState, violations: &mut Violations) {
    for (config, head) in &state.heads {
        let Some(id) = &head.session else { continue };
        let owned = state.session_keys.contains(&(id.clone(), config.clone()));
        violations.expect(owned && state.sessions.contains_key(id), Invariant::KeyIsOwned, || {
            format!("{config:?} is not among the keys of {id}, or that does not live")
        });
    }
    for (id, config) in &state.session_keys {
        let owns = state.heads.get(config).is_some_and(|head| head.session.as_ref() == Some(id));
        violations.expect(owns, Invariant::KeyIsOwned, || format!("{id} does not own {config:?}"));
    }
}

fn check_notes(state: &DecodedState, violations: &mut Violations) {
    let mut retained: BTreeMap<Revision, u64> = BTreeMap::new();
    for revision in state.versions.values().flat_map(BTreeMap::keys) {
        *retained.entry(*revision).or_default() += 1;
    }
    for (revision, row) in &state.notes {
        violations.expect(retained.get(revision) == Some(&row.versions), Invariant::NoteCounted, || {
            format!(
                "the note of {revision} counts {} versions, not {:?}",
                row.versions,
                retained.get(revision)
            )
        });
    }
}

fn check_schemas(state: &DecodedState, violations: &mut Violations) {
    let mut listed = BTreeMap::new();
    for (namespace, bound) in &state.schemas {
        let is_valid = state.namespaces.contains_key(namespace)
            && bound.values().max().is_some_and(|newest| *newest <= state.meta.revision);
        violations.expect(is_valid, Invariant::SchemaIndexed, || format!("{namespace} lists {bound:?}"));
        listed.extend(bound.iter().map(|(prefix, at)| (key::text_prefix(namespace, prefix), (prefix, *at))));
    }
    let stored =
        state.schema_documents.iter().map(|(row, schema)| (row.clone(), (&schema.prefix, schema.revision)));
    violations.expect(stored.eq(listed), Invariant::SchemaIndexed, || {
        format!("the stored schemas differ from the listed ones, {:?}", state.schemas)
    });
}
