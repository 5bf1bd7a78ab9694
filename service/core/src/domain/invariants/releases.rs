//! The invariants of releases.

use std::collections::BTreeMap;

use super::state::DecodedState;
use super::{Invariant, Violations};
use crate::domain::tables::key;

pub(super) fn check(state: &DecodedState, violations: &mut Violations) {
    let mut expect =
        |holds, what: &str| violations.expect(holds, Invariant::ReleaseIndexed, || format!("wrong {what}"));
    let keys: BTreeMap<_, _> = state
        .releases
        .values()
        .flat_map(|of| &of.kept)
        .map(|release| (release.revision, release.keys))
        .collect();
    expect(keys == state.release_keys, "items of releases");
    let sizes = state.released_prefixes.iter().flat_map(|(name, sizes)| {
        sizes.iter().map(|(prefix, bytes)| (key::text_prefix(name, prefix), *bytes))
    });
    expect(sizes.eq(state.releases.iter().map(|(row, of)| (row.clone(), of.bytes()))), "sizes of releases");
    let rolling = state.releases.iter().filter(|(_, of)| of.rollout.is_some()).map(|(row, _)| row.clone());
    expect(
        rolling.eq(state.rollouts.iter().map(|(name, prefix)| key::text_prefix(name, prefix))),
        "list of rollouts",
    );
    let is_rolling = |row| state.releases.get(row).is_some_and(|of| of.rollout.is_some());
    expect(state.rollout_progress.keys().all(is_rolling), "progress of a rollout");
    expect(state.rollout_options.keys().all(is_rolling), "options of a rollout");
    expect(state.rollout_histories.keys().all(|row| state.releases.contains_key(row)), "history of rollouts");
    expect(
        state.releases.values().all(|of| of.in_use().all(|revision| of.get(revision).is_some())),
        "release in use",
    );
    expect(
        state.released_prefixes.keys().all(|name| state.namespaces.contains_key(name)),
        "namespace of releases",
    );
}
