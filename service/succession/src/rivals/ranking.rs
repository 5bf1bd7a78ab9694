//! Decides between two clusters that have replaced the same one, if only one of them knows the other's address.

use std::time::Duration;

use holdfast_api::succession::ReplacedNotice;
use holdfast_core::Revision;
use holdfast_core::domain::{Command, OperatingCommand};

use super::Rivals;

/// The time after its first start in which a restored node takes a rival's notice for a response to its own questions. A rival that
/// knows its address calls every second.
const NEWCOMER_TIME: Duration = Duration::from_secs(10);

impl Rivals {
    /// Returns whether this cluster has just begun, and would have been refused if it had known the sender of this notice.
    pub fn is_newcomer_beside(&self, notice: &ReplacedNotice) -> bool {
        let predecessors = &self.raft.lineage().succession.predecessors;
        let sender = &notice.successor;
        let is_known = predecessors.iter().any(|old| {
            let mut addresses = old.contact.endpoints.iter().map(|url| super::notices::address_of(url));
            old.cluster_id == sender.cluster_id || addresses.any(|it| Some(it) == sender.api.as_deref())
        });
        self.heeds_successors && self.started.elapsed() < NEWCOMER_TIME && !is_known
    }

    /// Retires this cluster in favour of a rival, if this node leads.
    pub async fn give_way(&self, rival: &str, why: &str) {
        if !self.raft.is_retired() && self.operate_if_leading(OperatingCommand::Retire).await {
            tracing::error!(
                rival,
                "this cluster has retired itself, because another successor of its source {why}"
            );
        }
    }

    /// Keeps the next fencing tokens above those of a retired cluster, whose last revision is `last`.
    pub(super) async fn rise_above(&self, last: Revision) {
        if self.raft.revision() < last {
            self.operate_if_leading(OperatingCommand::RaiseRevision { revision: last }).await;
        }
    }

    /// Returns whether it has taken effect. If not, the next notice tries again.
    pub(super) async fn operate_if_leading(&self, command: OperatingCommand) -> bool {
        if self.raft.status().leading.is_none() {
            return false;
        }
        let applied = Box::pin(self.raft.operate(Command::Operate(command))).await;
        let applied = applied
            .inspect_err(|error| tracing::debug!(%error, ?command, "cannot change the operating state yet"));
        applied.is_ok_and(|applied| applied.outcome.is_ok())
    }
}
