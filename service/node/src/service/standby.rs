//! The operations between a primary and its standbys.

use std::time::Duration;

use bytes::Bytes;
use holdfast_api::cluster::NodeId as ApiNodeId;
use holdfast_api::operating::StandbyView;
use holdfast_auth::grant_retire_right;
use holdfast_core::NodeId;
use holdfast_core::domain::{Command, SuccessionCommand};
use holdfast_raft::{EntryId, Milestone};

use crate::service::backup::backup_request;
use crate::service::status::api_id;
use crate::service::succession::is_address;
use crate::service::write::Propose;
use crate::service::{BackupReader, Result, Revised, Service, ServiceError};

/// The timeout of a poll's read index. Without a quorum, the standby still gets the applied entries.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for a new entry in a poll. A standby of an idle cluster lags by up to twice that.
const ENTRY_TIMEOUT: Duration = Duration::from_millis(500);

impl Service {
    /// Returns the progress of this node if it is a standby. It belongs to the cluster's status, so the caller must have been
    /// authorized to read that.
    pub fn standby_view(&self) -> Option<StandbyView> {
        self.raft.is_standby().then(|| self.standby.view())
    }

    pub(crate) const fn api_node_id(&self) -> ApiNodeId {
        api_id(self.node_id)
    }

    /// Checks that this node is no standby.
    pub(super) fn check_is_member(&self) -> Result<()> {
        if self.raft.is_standby() { Err(ServiceError::Standby) } else { Ok(()) }
    }
}

impl BackupReader<'_> {
    /// Returns the encoded entries after a standby's last one. It waits briefly if there are none. Only a denial is audited.
    pub async fn log_after(
        self,
        standby: NodeId,
        api: Option<&str>,
        secret_digest: Option<&str>,
        after: EntryId,
        milestone: Option<&str>,
    ) -> Result<Revised<Bytes>> {
        let Self { service, caller } = self;
        service.check_is_member()?;
        service.check_open()?;
        service.check_has_state()?;
        let confirming =
            tokio::time::timeout(CONFIRM_TIMEOUT, Box::pin(service.apply_committed_for_copy(caller)));
        let confirmed =
            matches!(confirming.await, Ok(Ok(()))).then(|| service.raft.applied().index).flatten();
        let is_admin = self.is_admin();
        // Other standbys send their tokens to that address.
        let api = api.filter(|api| is_admin && is_address(api));
        let right = secret_digest
            .filter(|_| is_admin)
            .map(|digest| grant_retire_right(&caller.authenticated, digest));
        if confirmed.is_some() && service.raft.is_standby_note_due(standby, api, right.as_ref()) {
            let note = SuccessionCommand::NoteStandby { node: standby, api: api.map(str::to_owned), right };
            let note = Propose::new(Command::Succession(note), None);
            // The next poll tries again.
            let _ = tokio::time::timeout(CONFIRM_TIMEOUT, Box::pin(service.propose_own(&note))).await;
        }
        let next = after.index.saturating_add(1);
        if service.raft.applied().index < Some(next) {
            caller.permit.while_waiting(service.raft.wait_applied_for(next, ENTRY_TIMEOUT)).await?;
        }

        let raft = service.raft.clone();
        let milestone = milestone.and_then(Milestone::parse);
        let read = move || {
            raft.log_after(standby, after, milestone, confirmed)
                .map(|batch| batch.map(|batch| batch.encode()))
        };
        let batch = tokio::task::spawn_blocking(read).await.map_err(|_| ServiceError::shutting_down())??;
        // The batch must have no entry from after a revocation of the caller.
        service.auth.recheck(&caller.authenticated)?;
        service.check(caller, &backup_request(), true).await?;
        Ok(service.revised(batch.ok_or(ServiceError::NotBootstrapped)?))
    }
}
