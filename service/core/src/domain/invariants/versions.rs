//! Invariants of the version log and of the lists that lead to it.

use std::collections::BTreeMap;

use super::state::{ConfigRef, DecodedState};
use super::{Invariant, Violations};
use crate::Revision;
use crate::domain::keys::config::ConfigVersion;
use crate::domain::tables::key;
use crate::domain::versions::{Conversion, LoggedVersion};

const LISTED: Invariant = Invariant::VersionListed;

pub(super) fn check(state: &DecodedState, violations: &mut Violations) {
    check_lists(state, violations);
    check_superseded(state, violations);
}

fn check_lists(state: &DecodedState, violations: &mut Violations) {
    let mut reachable: BTreeMap<&ConfigRef, Vec<Revision>> = BTreeMap::new();
    for (place @ (config, revision), page) in &state.version_rows {
        let revisions = page.as_ref().map_or(std::slice::from_ref(revision), |page| &page.0);
        reachable.entry(config).or_default().extend(revisions);
        let is_converted = match &state.conversion {
            None => false,
            Some(Conversion::Reached(row)) => key::config_version(&config.0, &config.1, *revision) <= *row,
            Some(Conversion::Done) => true,
        };
        let is_right = revisions.last() == Some(revision)
            && state.logged.contains(place) == page.is_some()
            && (page.is_some() || !is_converted);
        violations.expect(is_right, LISTED, || format!("the row at {place:?} lists {page:?}"));
    }
    for (config, head) in &state.heads {
        reachable.entry(config).or_default().extend(&head.recent.0);
    }
    for (config, versions) in &state.versions {
        let listed = reachable.remove(config).unwrap_or_default();
        let retained = Vec::from_iter(versions.keys().copied());
        let is_right = listed.is_sorted_by(|one, next| one < next) && listed.ends_with(&retained);
        violations.expect(is_right, LISTED, || format!("{config:?} has {retained:?} and lists {listed:?}"));
    }
}

/// Checks all that the deletion of a version takes for granted.
fn check_superseded(state: &DecodedState, violations: &mut Violations) {
    for (place @ (by, config), superseded) in &state.superseded {
        let Some(LoggedVersion { number, ends_page }) = superseded.logged else { continue };
        let has_page = |revision| state.version_rows.contains_key(&(config.clone(), revision));
        let has_change = |revision| state.changes.contains(&(revision, config.clone()));
        let version = state.versions.get(config).and_then(|versions| versions.get(&superseded.version));
        let is_right = matches!(version, Some(ConfigVersion::Put { version, .. }) if *version == number)
            && state.logged.contains(&(config.clone(), superseded.version))
            && has_page(superseded.version) == ends_page
            && (has_page(*by) || !superseded.by_delete)
            && (number == 1 || !has_change(superseded.version))
            && !has_change(*by)
            && !state.prunable.contains(place);
        violations.expect(is_right, LISTED, || format!("{place:?} superseded {superseded:?}"));
    }
}
