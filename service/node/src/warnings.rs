//! Logs the mistakes of configuration that do not stop a node.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_runtime::scheduling::next_tick;
use jiff::{SignedDuration, Timestamp};

use crate::config::NodeConfig;
use crate::service::Service;

const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// The time before the expiry of a certificate from which a node warns, unless a quarter of its lifetime is shorter.
const EXPIRY_NOTICE: SignedDuration = SignedDuration::from_hours(14 * 24);

/// Returns the flags whose secret files every user of the host can read.
pub(crate) fn readable_secrets(config: &NodeConfig) -> Vec<&'static str> {
    let files = [
        ("encryption-key-file", config.encryption_key_file.as_ref()),
        ("peer-key-file", config.peer_key_file.as_ref()),
        ("gossip-key-file", config.gossip_key_file.as_ref()),
        ("admin-token-file", config.admin_token_file.as_ref()),
        ("tls-key-file", config.tls.as_ref().map(|tls| &tls.key)),
    ];
    let readable = files.into_iter().filter(|(_, path)| path.is_some_and(|path| is_readable_by_all(path)));
    readable.map(|(flag, _)| flag).collect()
}

/// A folder that others cannot enter protects its files, whatever their modes are.
fn is_readable_by_all(path: &Path) -> bool {
    let allows = |path: &Path, bit: u32| path.metadata().is_ok_and(|found| found.mode() & bit != 0);
    let Ok(path) = path.canonicalize() else { return false };
    allows(&path, 0o004) && path.ancestors().skip(1).all(|folder| allows(folder, 0o001))
}

/// Logs each warning when it begins to apply. Runs for the life of a node in a secure mode.
pub(crate) async fn run(service: Arc<Service>) {
    service.weak_secrets().for_each(|detail| tracing::warn!("this node {detail}"));
    let mut logged = BTreeSet::new();
    while let Some(tls) = service.tls() {
        let own = tls.certificate();
        let now = Timestamp::now();
        let notice = EXPIRY_NOTICE.min(own.not_after.duration_since(own.not_before) / 4);
        let mut warnings = BTreeSet::new();
        for (flag, expiry) in [("--tls-cert-file", own.not_after), ("--tls-ca-file", tls.issuer_expiry())] {
            if expiry < now {
                warnings.insert(format!("the certificate in {flag} expired at {expiry}; no client or peer can connect until it is replaced"));
            } else if expiry.duration_since(now) < notice {
                warnings.insert(format!("the certificate in {flag} expires at {expiry}; replace it"));
            }
        }
        for (issuer, _) in &service.config().access.jwt.clients {
            let policy = service.policy();
            if policy.issuers().next().is_some() && policy.issuers().all(|(name, _)| name != issuer) {
                warnings.insert(format!(
                    "--oidc-clients restricts nothing for {issuer:?}, because no issuer has that name"
                ));
            }
        }
        for (subject, until_ms) in service.misdated_revocations() {
            let until = Timestamp::from_millisecond(until_ms.cast_signed()).unwrap_or(Timestamp::MAX);
            warnings.insert(format!(
                "the revocation of {subject:?} is dated in the future, so its new JWTs and certificates are rejected until \
                 {until:.0}; correct the clocks, delete its static tokens, and revoke it again"
            ));
        }
        warnings.difference(&logged).for_each(|warning| tracing::warn!("{warning}"));
        logged = warnings;
        tokio::time::sleep_until(next_tick(CHECK_PERIOD)).await;
    }
}
