//! The line in the leader's ordinary log that records a force-release, in every mode.
//!
//! Text that users chose is passed as a string or `?` field, which both log formats quote and escape. It never goes
//! into the message or a `%` field.

use holdfast_core::domain::{ClaimRef, LockRef};
use holdfast_core::{FencingToken, SessionId};
use holdfast_raft::Handle;

/// A force-release that is about to be proposed.
pub(super) struct ForceReleaseLog<'a> {
    token: FencingToken,
    reason: &'a str,
    /// The label of the holder's claim, or else the name of its session.
    holder: Option<String>,
}

impl<'a> ForceReleaseLog<'a> {
    /// Looks up the holder, whose label is gone after the release.
    pub(super) fn prepare(raft: &Handle, lock: &LockRef, token: FencingToken, reason: &'a str) -> Self {
        let holders = raft.read(|view| view.lock(lock, 0)).map(|lock| lock.holders).unwrap_or_default();
        let holder = holders.into_iter().find(|holder| holder.token == token);
        let holder = holder
            .and_then(|holder| [holder.label, holder.session_name].into_iter().find(|name| !name.is_empty()));
        Self { token, reason, holder }
    }

    /// Logs that the release was applied.
    pub(super) fn write(&self, claim: &ClaimRef, session: &SessionId) {
        tracing::info!(
            namespace = claim.lock.namespace.as_str(),
            lock = claim.lock.lock.as_str(),
            holder = self.holder.as_deref().unwrap_or(session.as_str()),
            session = session.as_str(),
            claim = claim.claim.as_str(),
            token = self.token.as_u64(),
            reason = self.reason,
            "lock force-released"
        );
    }
}
