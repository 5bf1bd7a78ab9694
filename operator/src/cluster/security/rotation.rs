//! Decides which certificate the members serve and which CAs they trust. It is pure.
//!
//! A source offers a certificate with its CA bundle. One from a CA that is already trusted is adopted at once. A new CA
//! takes three steps, and every member confirms each before the next begins:
//!
//! ```text
//!   TrustBoth ──(overlap)──▶ ServeNew ──▶ DropOld
//! ```
//!
//! So whichever of two consecutive states a member has loaded, it trusts the certificates of all others.

use std::collections::BTreeSet;

use holdfast_api::access::AccessStatus;
use holdfast_runtime::pki::{self, CertificateInfo, PemPair, PkiError};
use jiff::{SignedDuration, Timestamp};

/// The shortest overlap. A kubelet takes up to 90 seconds to update the trust ConfigMap in a client's pod.
pub(super) const OVERLAP_MIN: SignedDuration = SignedDuration::from_mins(2);

/// A certificate with its key, and the CAs to trust.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct CertificateSet {
    pub(super) pair: PemPair,
    /// The first certificate of `pair`.
    pub(super) certificate: CertificateInfo,
    /// Has no duplicates.
    pub(super) authorities: Vec<CertificateInfo>,
}

impl CertificateSet {
    pub(super) fn parse(pair: PemPair, bundle: &str) -> Result<Self, PkiError> {
        let certificate = pki::inspect(&pair.certificate)?.swap_remove(0);
        Ok(Self { pair, certificate, authorities: union(&[], &pki::inspect(bundle)?) })
    }

    /// Returns the CAs as PEM.
    pub(super) fn bundle(&self) -> String {
        self.authorities.iter().map(|authority| format!("{}\n", authority.pem.trim_end())).collect()
    }

    /// Checks the set as a member does before it loads it.
    pub(super) fn verify(&self, tls_name: &str, now: Timestamp) -> Result<(), PkiError> {
        pki::verify_node(&self.pair, &self.bundle(), tls_name, now)
    }

    pub(super) fn is_loaded_by(&self, member: &AccessStatus) -> bool {
        let trusted: BTreeSet<&String> = member.ca_fingerprints.iter().collect();
        member.certificate_fingerprint == self.certificate.fingerprint
            && trusted == self.authorities.iter().map(|authority| &authority.fingerprint).collect()
    }
}

fn union(first: &[CertificateInfo], second: &[CertificateInfo]) -> Vec<CertificateInfo> {
    let mut seen = BTreeSet::new();
    first.iter().chain(second).filter(|one| seen.insert(one.fingerprint.clone())).cloned().collect()
}

/// The step of a CA rotation in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rotation {
    /// The overlap starts at `confirmed`, when all members trusted both CAs.
    TrustBoth {
        confirmed: Option<Timestamp>,
    },
    ServeNew,
    DropOld,
}

/// The content of the Secret that the members mount.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct TlsState {
    pub(super) set: CertificateSet,
    pub(super) rotation: Option<Rotation>,
}

impl TlsState {
    /// Returns the end of the overlap, while that lasts.
    pub(super) fn overlap_end(&self, overlap: SignedDuration) -> Option<Timestamp> {
        let Some(Rotation::TrustBoth { confirmed: Some(start) }) = self.rotation else { return None };
        let remaining = self.set.certificate.not_after.duration_since(start);
        start.checked_add(overlap.max(OVERLAP_MIN).min(remaining / 2)).ok()
    }
}

/// What a decision depends on, besides the current state and the source.
#[derive(Debug, Clone, Copy)]
pub(super) struct RotationInputs<'a> {
    /// The report of each secured pod, or `None` if it did not respond.
    pub(super) members: &'a [Option<AccessStatus>],
    pub(super) tls_name: &'a str,
    pub(super) overlap: SignedDuration,
    pub(super) now: Timestamp,
}

/// Returns the state that follows `current`, given a verified set from the source.
pub(super) fn next(
    current: Option<&TlsState>,
    offered: &CertificateSet,
    inputs: RotationInputs<'_>,
) -> TlsState {
    let Some(current) = current else { return TlsState { set: offered.clone(), rotation: None } };
    let RotationInputs { members, tls_name, overlap, now } = inputs;
    let all = union(&current.set.authorities, &offered.authorities);
    let state = |served: &CertificateSet, authorities: &[CertificateInfo], rotation| TlsState {
        set: CertificateSet { authorities: authorities.to_vec(), ..served.clone() },
        rotation,
    };
    let serve_new = || state(offered, &all, Some(Rotation::ServeNew));
    if current.set.verify(tls_name, now).is_err() {
        // With an expired certificate no member can confirm anything, and no client can connect.
        return serve_new();
    }
    if current.set.authorities.len() < all.len() {
        return state(&current.set, &all, Some(Rotation::TrustBoth { confirmed: None }));
    }
    let is_confirmed =
        members.iter().all(|member| member.as_ref().is_some_and(|member| current.set.is_loaded_by(member)));
    match current.rotation {
        Some(Rotation::TrustBoth { confirmed: None }) if is_confirmed => {
            state(&current.set, &all, Some(Rotation::TrustBoth { confirmed: Some(now) }))
        }
        Some(Rotation::TrustBoth { .. }) => match current.overlap_end(overlap) {
            Some(end) if end <= now => serve_new(),
            Some(_) | None => current.clone(),
        },
        rotation if all.len() == offered.authorities.len() => {
            state(offered, &all, rotation.filter(|_| !is_confirmed))
        }
        Some(Rotation::ServeNew) if is_confirmed && current.set.pair == offered.pair => {
            state(offered, &offered.authorities, Some(Rotation::DropOld))
        }
        Some(Rotation::ServeNew | Rotation::DropOld) | None => serve_new(),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_api::access::AccessStatus;
    use jiff::{SignedDuration, Timestamp};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{CertificateSet, OVERLAP_MIN, Rotation, RotationInputs, TlsState, next};
    use crate::cluster::security::authority::Authority;
    use crate::cluster::security::tests::{START, TLS_NAME, authority, days, report};

    fn step(
        state: &TlsState,
        offered: &CertificateSet,
        members: &[Option<AccessStatus>],
        now: Timestamp,
    ) -> TlsState {
        let overlap = SignedDuration::from_hours(168);
        next(Some(state), offered, RotationInputs { members, tls_name: TLS_NAME, overlap, now })
    }

    fn settled(authority: &Authority) -> TlsState {
        TlsState { set: authority.set.clone(), rotation: None }
    }

    #[test]
    fn a_new_ca_takes_three_steps_and_each_waits_for_every_member() {
        let old = authority(None, START);
        let new = authority(None, START).set;
        let all = |state: &TlsState| vec![Some(report(&state.set)); 3];
        let assert_waits = |before: &TlsState, state: &TlsState, now| {
            for third in [None, Some(report(&before.set))] {
                let members = [Some(report(&state.set)), Some(report(&state.set)), third];
                assert_eq!(step(state, &new, &members, now), *state);
            }
        };
        let first = settled(&old);
        let trusting = step(&first, &new, &all(&first), START);
        assert_eq!((&trusting.set.pair, trusting.set.authorities.len()), (&old.set.pair, 2));
        assert_waits(&first, &trusting, days(20));

        let overlapping = step(&trusting, &new, &all(&trusting), days(1));
        assert_eq!(overlapping.rotation, Some(Rotation::TrustBoth { confirmed: Some(days(1)) }));
        assert_eq!(step(&overlapping, &new, &all(&overlapping), days(7)), overlapping);

        let serving = step(&overlapping, &new, &all(&overlapping), days(8));
        assert_eq!((&serving.set.pair, serving.set.authorities.len()), (&new.pair, 2));
        assert_waits(&overlapping, &serving, days(9));

        let dropping = step(&serving, &new, &all(&serving), days(9));
        assert_eq!(dropping, TlsState { set: new.clone(), rotation: Some(Rotation::DropOld) });
        assert_waits(&serving, &dropping, days(9));
        assert_eq!(step(&dropping, &new, &all(&dropping), days(9)).rotation, None);
    }

    #[test]
    fn a_renewed_certificate_is_adopted_at_once_even_if_a_member_is_down() {
        let first = authority(None, START);
        let renewed = authority(Some(&first), days(31));
        assert_eq!(step(&settled(&first), &renewed.set, &[None], days(31)), settled(&renewed));
    }

    #[test]
    fn the_overlap_is_at_least_two_minutes_and_at_most_half_of_the_remaining_life() {
        let set = authority(None, START).set;
        let state = TlsState { set, rotation: Some(Rotation::TrustBoth { confirmed: Some(days(170)) }) };
        assert_eq!(state.overlap_end(SignedDuration::ZERO), Some(days(170) + OVERLAP_MIN));
        assert_eq!(state.overlap_end(SignedDuration::from_hours(168)), Some(days(175)));
    }

    #[test]
    fn an_expired_certificate_is_replaced_without_confirmation() {
        let old = authority(None, START);
        let new = authority(None, days(200)).set;
        let state = step(&settled(&old), &new, &[None, None, None], days(200));
        assert_eq!((state.set.pair, state.rotation), (new.pair, Some(Rotation::ServeNew)));
    }

    /// The source flips between three CAs at any moment, and the members load the Secret late or do not respond.
    #[test]
    fn members_always_trust_each_other_and_end_with_the_offered_set() {
        let offers = [(); 3].map(|()| authority(None, START).set);
        let trusts = |member: &CertificateSet, other: &CertificateSet| {
            let issuer = offers.iter().find(|offer| offer.pair == other.pair).unwrap();
            member.authorities.contains(&issuer.authorities[0])
        };
        let mut random = StdRng::seed_from_u64(21);
        let mut state = TlsState { set: offers[0].clone(), rotation: None };
        let mut loaded = vec![state.set.clone(); 3];
        let mut offered = &offers[0];
        let mut drops = 0;
        for round in 0..400 {
            let is_calm = round >= 390;
            if !is_calm && random.random_ratio(1, 12) {
                offered = &offers[random.random_range(0..3)];
            }
            for member in loaded.iter_mut().filter(|_| is_calm || random.random_ratio(2, 3)) {
                member.clone_from(&state.set);
            }
            let members: Vec<_> = loaded
                .iter()
                .map(|set| (is_calm || random.random_ratio(9, 10)).then(|| report(set)))
                .collect();
            let now = START + OVERLAP_MIN * round;
            let inputs =
                RotationInputs { members: &members, tls_name: TLS_NAME, overlap: SignedDuration::ZERO, now };
            let following = next(Some(&state), offered, inputs);
            drops += u32::from(following.set.authorities.len() < state.set.authorities.len());
            state = following;
            let sets = || loaded.iter().chain([&state.set]);
            assert!(sets().all(|one| sets().all(|other| trusts(one, other))), "round {round}");
        }
        assert_eq!(state, TlsState { set: offered.clone(), rotation: None });
        assert!(drops >= 5, "{drops}");
    }
}
