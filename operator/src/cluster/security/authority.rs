//! The operator's own CA, and the certificate that it has issued for the members.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_runtime::pki::{self, CertificateSpec, PemPair, PkiError};
use jiff::Timestamp;

use crate::cluster::security::rotation::CertificateSet;

const DAY: u64 = 86_400;
/// Lifetime of a CA.
pub(super) const CA_LIFETIME: Duration = Duration::from_secs(3650 * DAY);
/// A CA is replaced when it has less than this left.
pub(super) const CA_REPLACE_BEFORE: Duration = Duration::from_secs(365 * DAY);
/// Lifetime of the members' certificate.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(180 * DAY);
/// The certificate is renewed when it has less than this left, so it outlives an absent operator by that long.
const RENEW_BEFORE: Duration = Duration::from_secs(150 * DAY);

/// The content of the CA Secret.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Authority {
    pub(super) ca: PemPair,
    pub(super) set: CertificateSet,
}

impl Authority {
    /// Returns `current` if it is still good, and otherwise renews the certificate or replaces the CA. The first of
    /// `names` is the one that members check.
    pub(super) fn maintain(
        current: Option<&Self>,
        names: &[String],
        now: Timestamp,
    ) -> Result<Self, PkiError> {
        let is_lasting =
            |own: &&Self| own.set.authorities.iter().all(|ca| now + CA_REPLACE_BEFORE < ca.not_after);
        if let Some(own) = current.filter(is_lasting) {
            let certificate = &own.set.certificate;
            let has_names = BTreeSet::from_iter(&certificate.names) == BTreeSet::from_iter(names);
            if has_names
                && now + RENEW_BEFORE < certificate.not_after
                && own.set.verify(&names[0], now).is_ok()
            {
                return Ok(own.clone());
            }
            // This fails if the CA's key is damaged, which counts as a lost CA.
            if let Ok(renewed) = Self::issue(own.ca.clone(), names, now) {
                return Ok(renewed);
            }
        }
        // Some TLS libraries try only the first trusted CA that has the issuer's name.
        let name = format!("Holdfast CA {:016x}", rand::random::<u64>());
        Self::issue(pki::create_ca(&name, now, CA_LIFETIME)?, names, now)
    }

    fn issue(ca: PemPair, names: &[String], now: Timestamp) -> Result<Self, PkiError> {
        let pair = pki::issue(&ca, &CertificateSpec::node(names, now, CERTIFICATE_LIFETIME))?;
        Ok(Self { set: CertificateSet::parse(pair, &ca.certificate)?, ca })
    }
}

#[cfg(test)]
mod tests {
    use super::Authority;
    use crate::cluster::build::certificate_names;
    use crate::cluster::security::tests::{START, TLS_NAME, authority, days};
    use crate::fixtures::desired;

    #[test]
    fn the_certificate_is_renewed_after_30_days_and_the_ca_a_year_before_it_expires() {
        let first = authority(None, START);
        assert_eq!(authority(Some(&first), days(29)), first);
        for (day, has_same_ca) in [(30, true), (200, true), (3284, true), (3285, false)] {
            let next = authority(Some(&first), days(day));
            assert_eq!((next.ca == first.ca, next.set.certificate.not_after), (has_same_ca, days(day + 180)));
            next.set.verify(TLS_NAME, days(day)).unwrap();
        }
    }

    #[test]
    fn extra_names_cause_one_renewal_under_the_same_ca() {
        let first = authority(None, START);
        let extra = ["locks.example.com", "fd00:0::7", "10.0.0.7", "prod"].map(str::to_owned);
        let names = certificate_names(&desired(|_| {}), &extra);
        let renewed = Authority::maintain(Some(&first), &names, START).unwrap();
        assert_eq!(renewed.ca, first.ca);
        for name in
            ["locks.example.com", "fd00::7", "prod-2.prod-nodes.apps.svc", "prod.apps.svc.cluster.local"]
        {
            renewed.set.verify(name, START).unwrap();
        }
        assert_eq!(Authority::maintain(Some(&renewed), &names, START).unwrap(), renewed);
    }

    #[test]
    fn a_cluster_in_a_numeric_namespace_gets_a_certificate() {
        let mut desired = desired(|_| {});
        desired.identity.namespace = "42".to_owned();
        let issued = Authority::maintain(None, &certificate_names(&desired, &[]), START).unwrap();
        issued.set.verify("prod.42.svc", START).unwrap();
    }

    #[test]
    fn a_ca_with_a_damaged_key_is_replaced_at_the_next_renewal() {
        let mut damaged = authority(None, START);
        damaged.ca.key = authority(None, START).ca.key;
        assert_ne!(authority(Some(&damaged), days(30)).ca.certificate, damaged.ca.certificate);
    }
}
