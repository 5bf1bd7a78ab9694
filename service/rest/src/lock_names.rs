//! Conversions between the internal and the API names of locks and elections. The state machine stores both
//! as locks, under names that never collide. Paths, guards and responses use a kind and a plain name.

use holdfast_api::claims::{ClaimMode, ContestKind, ContestName};
use holdfast_core::domain::{ClaimRef, LockMode, LockRef};
use holdfast_core::{ClaimId, InvalidName, LockName};

use crate::error::ApiError;
use crate::request;

/// Returns the internal name of a lock or an election.
pub(crate) fn lock_name(kind: ContestKind, text: String) -> Result<LockName, InvalidName> {
    match kind {
        ContestKind::Lock => LockName::new(text),
        ContestKind::Election => LockName::election(&text),
    }
}

/// Splits an internal name into its kind and plain name.
pub(crate) fn kind_and_name(lock: &LockName) -> (ContestKind, &str) {
    match lock.as_election() {
        Some(election) => (ContestKind::Election, election),
        None => (ContestKind::Lock, lock.as_str()),
    }
}

/// Returns the name as it appears in responses.
pub(crate) fn api_name(lock: &LockName) -> ContestName {
    let (kind, name) = kind_and_name(lock);
    ContestName::new(kind, name)
}

/// Returns the API's mode of a claim, with its permits.
pub(crate) fn api_mode(mode: LockMode) -> (ClaimMode, Option<u32>) {
    match mode {
        LockMode::Exclusive => (ClaimMode::Exclusive, None),
        LockMode::Shared => (ClaimMode::Shared, None),
        LockMode::Permits { permits, of: _ } => (ClaimMode::Permits, Some(permits)),
    }
}

/// The lock or election of a path.
pub(crate) fn lock_ref(kind: ContestKind, namespace: String, name: String) -> Result<LockRef, ApiError> {
    Ok(LockRef { namespace: request::namespace(namespace)?, lock: lock_name(kind, name)? })
}

/// The claim or candidate of a path.
pub(crate) fn claim_ref(
    kind: ContestKind,
    (namespace, name, claim): (String, String, String),
) -> Result<ClaimRef, ApiError> {
    Ok(ClaimRef { lock: lock_ref(kind, namespace, name)?, claim: ClaimId::new(claim)? })
}

#[cfg(test)]
mod tests {
    use super::{ContestKind, kind_and_name, lock_name};

    #[test]
    fn a_lock_and_an_election_with_one_name_have_distinct_internal_names() {
        let names = ContestKind::ALL.map(|kind| lock_name(kind, "a/b".to_owned()).unwrap());
        assert_ne!(names[0], names[1]);
        for (kind, name) in ContestKind::ALL.iter().zip(&names) {
            assert_eq!(kind_and_name(name), (*kind, "a/b"));
        }
        for kind in ContestKind::ALL {
            assert!(lock_name(kind, "!a".to_owned()).is_err());
        }
    }
}
