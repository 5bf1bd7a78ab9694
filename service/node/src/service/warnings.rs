//! Finds the mistakes of configuration that do not stop a node.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_auth::EXPIRY_NOTICE;
use holdfast_config::{AccessMode, NodeConfig};
use holdfast_core::access::{Kind, Spec};
use holdfast_runtime::scheduling::next_tick;
use jiff::Timestamp;

use crate::service::Service;

const CHECK_PERIOD: Duration = Duration::from_secs(1);
const FILE_CHECK_PERIOD: Duration = Duration::from_secs(5);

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

impl Service {
    /// Returns the causes and descriptions of the warnings that only this node can know. It reports them to the other members.
    pub(crate) fn own_warnings(&self) -> Vec<(&'static str, String)> {
        let config = self.config();
        let mut settings = Vec::from_iter(self.readable_secrets.lock().iter().map(|flag| {
            format!("has a --{flag} that every user of its host can read; run `chmod o-r` on it")
        }));
        if config.peer_key_optional {
            settings.push(
                "accepts peers without a key; restart it without --peer-key-optional once all have one"
                    .to_owned(),
            );
        }
        if let Some(etcd) = &config.etcd
            && self.lacks_compaction_mode(Some(&etcd.namespace)).unwrap_or(false)
        {
            settings.push(format!(
                "refuses etcd's Compact, because REST may share the history that it would delete; choose with \
                 `holdfast config retention -n {} --etcd-compact free`, or `keep`",
                etcd.namespace
            ));
        }
        if let Some((flag, addr)) = config.exposed_port() {
            settings.push(format!(
                "runs with --access open at --{flag} {addr}, so any client that reaches it can read every key and end every lock"
            ));
        }
        if config.access.mode == AccessMode::Permissive {
            settings.push("runs with --access permissive, which protects no data".to_owned());
        }
        settings.extend(self.credential_warnings());
        let erase = self
            .raft
            .scrub_failure()
            .map(|why| ("erase", format!("still has erased values in its files: {why}")));
        let overlap = self.rivals.overlap().map(|detail| ("overlap", detail));
        settings.into_iter().map(|detail| ("settings", detail)).chain(erase).chain(overlap).collect()
    }

    /// Describes the certificates and the static tokens that end soon, or have ended.
    fn credential_warnings(&self) -> Vec<String> {
        let Some(tls) = self.tls() else { return Vec::new() };
        let own = tls.certificate();
        let now = Timestamp::now();
        let notice = EXPIRY_NOTICE.min(own.not_after.duration_since(own.not_before) / 4);
        let mut warnings = Vec::new();
        for (flag, expiry) in [("--tls-cert-file", own.not_after), ("--tls-ca-file", tls.issuer_expiry())] {
            if expiry < now {
                warnings.push(format!(
                    "accepts no client or peer, because the certificate in {flag} expired at {expiry}"
                ));
            } else if expiry.duration_since(now) < notice {
                warnings
                    .push(format!("needs new files, because the certificate in {flag} expires at {expiry}"));
            }
        }
        warnings.extend(self.auth.describe_expiring_tokens());
        let suspended = self
            .policy()
            .records(Kind::Token)
            .filter(|it| matches!(it.record.spec, Spec::SuspendedToken(_)))
            .count();
        if suspended > 0 {
            warnings.push(format!("refuses the static tokens that a restore has suspended, {suspended} in all; see `holdfast access token resume`"));
        }
        warnings
    }
}

/// Logs each warning when it begins to apply. Runs for the life of the node.
pub(crate) async fn run(service: Arc<Service>) {
    tokio::join!(watch_secret_files(&service), watch_credentials(&service));
}

/// A rotation replaces a file, and so its mode.
async fn watch_secret_files(service: &Arc<Service>) {
    let mut logged = Vec::new();
    loop {
        let readable = service.readable_secrets.lock().clone();
        for flag in readable.iter().filter(|flag| !logged.contains(*flag)) {
            tracing::warn!("every user of this host can read the --{flag}; run `chmod o-r` on it");
        }
        logged = readable;
        tokio::time::sleep_until(next_tick(FILE_CHECK_PERIOD)).await;
        let service = Arc::clone(service);
        let check = move || {
            let readable = readable_secrets(service.config());
            *service.readable_secrets.lock() = readable;
        };
        // It fails only while the node exits.
        let _ = tokio::task::spawn_blocking(check).await;
    }
}

async fn watch_credentials(service: &Service) {
    let mut logged = BTreeSet::new();
    while service.tls().is_some() {
        let mut warnings = BTreeSet::from_iter(
            service.credential_warnings().into_iter().map(|detail| format!("this node {detail}")),
        );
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
