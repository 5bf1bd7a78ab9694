//! The CA of the client certificates that the operator issues. It is pure.
//!
//! It is not the members' CA, whose key the operator may not have, and so none of its certificates can pass for a member's.
//! It is replaced whenever that one is:
//!
//! ```text
//!   next is trusted ──(two minutes)──▶ next issues ──(overlap)──▶ the retired one is dropped
//! ```

use holdfast_crds::names::{SECRET_CA, SECRET_CERTIFICATE, SECRET_PRIVATE_KEY};
use holdfast_runtime::pki::{self, PemPair, PkiError};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;

use crate::cluster::security::authority::{CA_LIFETIME, CA_REPLACE_BEFORE};
use crate::cluster::security::rotation::{CertificateSet, OVERLAP_MIN};
use crate::members::secret_text;

/// The further entries of its Secret.
const NEXT: [&str; 2] = ["next.crt", "next.key"];
const RETIRED: &str = "retired.crt";
const SINCE: &str = "since";
const MEMBER_CAS: &str = "member-cas";
const UNTRUSTED: &str = "untrusted";

/// The content of its Secret.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ClientCa {
    pub(crate) issuer: PemPair,
    next: Option<PemPair>,
    /// The earlier issuers that are still trusted, as PEM.
    retired: String,
    /// The time of the last step.
    since: Timestamp,
    /// The fingerprints of the members' CAs when the newest of these CAs was created.
    member_cas: String,
    /// Whether it replaces a deleted CA, and the members may not have loaded it yet. It issues nothing until then.
    pub(crate) is_untrusted: bool,
}

impl ClientCa {
    pub(crate) fn read(secret: &Secret) -> Option<Self> {
        let entry = |key| secret_text(secret, key);
        let pair = |[certificate, key]: [&'static str; 2]| {
            let pair = PemPair { certificate: entry(certificate)?, key: entry(key)? };
            (pki::inspect(&pair.certificate).is_ok() && pki::private_key(&pair.key).is_ok()).then_some(pair)
        };
        Some(Self {
            issuer: pair([SECRET_CERTIFICATE, SECRET_PRIVATE_KEY])?,
            next: pair(NEXT),
            retired: entry(RETIRED).unwrap_or_default(),
            // Damage to these must not cost the issuer.
            since: entry(SINCE).and_then(|since| since.trim().parse().ok()).unwrap_or_default(),
            member_cas: entry(MEMBER_CAS).unwrap_or_default().trim().to_owned(),
            is_untrusted: entry(UNTRUSTED).is_some(),
        })
    }

    /// Returns the certificates of all its CAs.
    pub(super) fn certificates(&self) -> String {
        let next = self.next.as_ref().map_or("", |next| &next.certificate);
        [&self.issuer.certificate, next, &self.retired].concat()
    }

    /// Makes a new CA trust the certificates of a deleted one for the overlap.
    pub(super) fn replacing(self, deleted: String) -> Self {
        Self { is_untrusted: !deleted.is_empty(), retired: deleted, ..self }
    }

    /// Returns the entries of its Secret. The bundle includes the `foreign` CAs.
    pub(super) fn entries(self, foreign: &str) -> Vec<(&'static str, String)> {
        let bundle = self.certificates() + foreign;
        let Self { issuer, next, retired, since, member_cas, is_untrusted } = self;
        let mut entries = vec![
            (SECRET_CA, bundle),
            (SECRET_CERTIFICATE, issuer.certificate),
            (SECRET_PRIVATE_KEY, issuer.key),
            (SINCE, since.to_string()),
            (MEMBER_CAS, member_cas),
        ];
        entries.extend(next.into_iter().flat_map(|next| NEXT.into_iter().zip([next.certificate, next.key])));
        entries.extend((!retired.is_empty()).then_some((RETIRED, retired)));
        entries.extend(is_untrusted.then(|| (UNTRUSTED, "true".to_owned())));
        entries
    }

    /// Takes at most one step, so that an operator that was down shortens no wait.
    pub(super) fn maintain(
        current: Option<Self>,
        members: &CertificateSet,
        overlap: SignedDuration,
        now: Timestamp,
    ) -> Result<Self, PkiError> {
        let create = || {
            pki::create_ca(&format!("Holdfast client CA {:016x}", rand::random::<u64>()), now, CA_LIFETIME)
        };
        let fingerprints: Vec<&str> = members.authorities.iter().map(|ca| ca.fingerprint.as_str()).collect();
        let member_cas = fingerprints.join(" ");
        let Some(mut own) = current else {
            return Ok(Self {
                issuer: create()?,
                next: None,
                retired: String::new(),
                since: now,
                member_cas,
                is_untrusted: false,
            });
        };
        let newest = pki::inspect(&own.next.as_ref().unwrap_or(&own.issuer).certificate)?;
        let is_expiring = newest.iter().any(|ca| ca.not_after <= now + CA_REPLACE_BEFORE);
        if is_expiring || fingerprints.iter().any(|fingerprint| !own.member_cas.contains(fingerprint)) {
            return Ok(Self { next: Some(create()?), since: now, member_cas, ..own });
        }
        let waited = now.duration_since(own.since);
        if own.is_untrusted && waited >= OVERLAP_MIN {
            own.is_untrusted = false;
            own.since = now;
        } else if let Some(next) = own.next.take_if(|_| waited >= OVERLAP_MIN) {
            own.retired += &std::mem::replace(&mut own.issuer, next).certificate;
            own.since = now;
        } else if overlap.max(OVERLAP_MIN) <= waited {
            own.retired.clear();
        }
        Ok(own)
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::{ClientCa, secret_text};
    use crate::cluster::build::tls_secret;
    use crate::cluster::security::tests::{START, authority};
    use crate::fixtures::desired;

    #[test]
    fn a_new_ca_is_trusted_before_it_issues_and_the_old_one_throughout_the_overlap() {
        let [old, new] = [(); 2].map(|()| authority(None, START).set);
        let mut state: Option<ClientCa> = None;
        let mut issuers = Vec::new();
        for (minutes, members, issuer, trusted) in [
            (0, &old, 1, 1),
            (100, &old, 1, 1),
            (200, &new, 1, 2),
            (201, &new, 1, 2),
            // The operator was down.
            (900, &new, 2, 2),
            (959, &new, 2, 2),
            (960, &new, 2, 1),
            (3_300 * 24 * 60, &new, 2, 2),
        ] {
            let now = START + SignedDuration::from_mins(minutes);
            let next = ClientCa::maintain(state, members, SignedDuration::from_hours(1), now).unwrap();
            let entries = next.clone().entries("FOREIGN");
            let entries: Vec<_> = entries.iter().map(|(key, text)| (*key, text.as_str())).collect();
            let secret = tls_secret(&desired(|_| {}).identity, String::new(), &entries, [].into());
            state = ClientCa::read(&secret);
            assert_eq!(state.as_ref(), Some(&next));
            let bundle = secret_text(&secret, "ca.crt").unwrap();
            assert!(bundle.starts_with(&next.issuer.certificate) && bundle.ends_with("FOREIGN\n"));
            issuers.push(next.issuer);
            issuers.dedup();
            assert_eq!(
                (issuers.len(), bundle.matches("BEGIN").count()),
                (issuer, trusted),
                "minute {minutes}"
            );
        }
    }

    #[test]
    fn a_deleted_ca_stays_trusted_for_the_overlap_after_its_successor_issues() {
        let members = authority(None, START).set;
        let step = |state, minutes| {
            let now = START + SignedDuration::from_mins(minutes);
            ClientCa::maintain(state, &members, SignedDuration::from_hours(1), now).unwrap()
        };
        let deleted = step(None, 0).certificates();
        let mut state = step(None, 0).replacing(deleted.clone());
        for (minutes, issues, is_trusted) in
            [(1, false, true), (2, true, true), (61, true, true), (62, true, false)]
        {
            state = step(Some(state), minutes);
            assert_eq!(
                (!state.is_untrusted, state.certificates().contains(&deleted)),
                (issues, is_trusted),
                "{minutes}"
            );
        }
    }
}
