//! The status of encryption at rest.

use std::sync::Arc;

use holdfast_api::encryption::{EncryptionState, EncryptionView, MemberEncryptionView};
use holdfast_core::domain::KeyFingerprint;
use holdfast_raft::{MemberEncryption, MemberKeyState};

use super::request::AccessRequest;
use super::status::api_id;
use super::{Caller, Result, Revised, Service};

impl Service {
    /// Returns the keys of each member, as it reports them to this node. That needs no leader.
    ///
    /// # Errors
    /// The caller may not read the cluster's status.
    pub async fn encryption(&self, caller: &Caller) -> Result<Revised<EncryptionView>> {
        let audited = self.authorize(caller, AccessRequest::Monitor).await?;
        let status = self.raft.encryption_status().await;

        let mut view = EncryptionView::default();
        view.key = self.raft.encryption_key().map(|key| key.to_string());
        view.wanted_key = status.wanted.map(|key| key.to_string());
        view.complete = status.is_complete();
        view.keys_in_use = as_text(&status.keys_in_use());
        view.members = status.members.iter().map(member_view).collect();
        audited.finish(Ok(self.revised(view)))
    }

    /// Audits the changes of the key that this node makes as the leader. Runs for the life of the node.
    pub(crate) fn audit_key_changes(self: Arc<Self>) -> impl Future<Output = ()> {
        // Before the task starts, because a new cluster gets its key at once.
        let mut changes = self.raft.watch_key_changes();
        async move {
            while changes.changed().await.is_ok() {
                let change = *changes.borrow_and_update();
                change.inspect(|change| self.audit.record_key_change(change.previous, change.key));
            }
        }
    }
}

fn as_text<'a>(keys: impl IntoIterator<Item = &'a KeyFingerprint>) -> Vec<String> {
    keys.into_iter().map(ToString::to_string).collect()
}

fn member_view(member: &MemberEncryption) -> MemberEncryptionView {
    let state = match member.state {
        MemberKeyState::Unreachable => EncryptionState::Unreachable,
        MemberKeyState::KeyMissing => EncryptionState::KeyMissing,
        MemberKeyState::NoKey => EncryptionState::NoKey,
        MemberKeyState::KeyDiffers => EncryptionState::KeyDiffers,
        MemberKeyState::NoSpace => EncryptionState::NoSpace,
        MemberKeyState::Ready => EncryptionState::Ready,
        MemberKeyState::Converting => EncryptionState::Converting,
        MemberKeyState::Encrypted => EncryptionState::Encrypted,
    };
    let mut view = MemberEncryptionView::new(api_id(member.node), member.name.clone(), state);
    view.detail = member.to_string();
    view.keys = as_text(&member.report.offered);
    view.needed_keys = as_text(&member.report.needed);
    view.plaintext = !member.report.is_encrypted;
    view
}
