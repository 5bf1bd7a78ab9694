//! The waits for the leases of a cluster that has ended: this one's for those of a rival, and a successor's for those of this one.

use std::time::Duration;

use holdfast_api::succession::ReplacedView;
use holdfast_core::domain::OperatingCommand;
use holdfast_core::limits::QUIET_MS_MAX;
use holdfast_raft::OldLeases;
use holdfast_restore::QuietPeriod;
use tokio::time::Instant;

use super::Rivals;
use super::notices::REJECTED_PAUSE;
use crate::known_leases;

/// The time after a cluster's end in which its leases are news to a successor. That may need it to elect a leader.
const NEWS_TIME: Duration = Duration::from_secs(30);
/// An extension adds this, so that the next notice finds the period long enough.
const EXTENSION_SLACK_MS: u64 = 2_000;

impl Rivals {
    /// Grants no lock until the leases of a cluster that serves now would have run out.
    pub async fn outwait(&self) {
        if let Ok(leases) = known_leases(&self.raft).await {
            let period_ms = QuietPeriod::Automatic.after(&OldLeases { quiet_ms: 0, ..leases }).period_ms;
            // The rival may serve until just before the next attempt.
            self.stay_quiet_for(period_ms + REJECTED_PAUSE.as_secs() * 1_000).await;
        }
    }

    /// If this node's cluster has ended for good, adds the end of its leases to the response to a notice.
    pub async fn describe_last_leases(&self, view: &mut ReplacedView, has_other_successor: bool) {
        if !self.raft.is_replaced() && !self.raft.is_removed() {
            return;
        }
        let longest =
            async || known_leases(&self.raft).await.map(|leases| (leases.longest_ms(), Instant::now()));
        if let Ok(&(longest_ms, ended_at)) = self.last_lease.get_or_try_init(longest).await {
            let rest = |since: Duration| longest_ms.checked_sub(u64::try_from(since.as_millis()).ok()?);
            match self.raft.since_service() {
                Some(since) if ended_at.elapsed() < NEWS_TIME => view.leases_end_in_ms = rest(since),
                // An administrator may have ended the wait for them since.
                Some(since) => view.earlier_leases_end_in_ms = rest(since),
                None if has_other_successor => {}
                None => view.earlier_leases_end_in_ms = rest(self.started.elapsed()),
            }
        }
    }

    /// Makes the quiet period last at least this long from now, if this node leads.
    pub(super) async fn stay_quiet_for(&self, ms: u64) {
        if self.raft.quiet_remaining_ms() < ms {
            let period_ms = ms.saturating_add(EXTENSION_SLACK_MS).min(QUIET_MS_MAX);
            self.operate_if_leading(OperatingCommand::Quiet { period_ms }).await;
        }
    }
}
