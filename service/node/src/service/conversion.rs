//! Converts the history that was written below cluster level 5, in small entries and at the pace of a [`Pacer`].

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::{Command, HistoryCommand};
use holdfast_core::limits::CONVERT_ROWS_MAX;
use holdfast_raft::Pacer;

use super::write::Propose;
use super::{Result, Service};

/// The interval at which a node looks whether it has to continue.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

impl Service {
    /// Drives the conversion. A job of the leader.
    pub(crate) async fn convert_history(self: Arc<Self>) {
        let mut warned_of = None;
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;
            if let Err(error) = self.convert_while_possible().await {
                tracing::debug!(?error, "the conversion of the history stopped early; it will be continued");
            }
            let is_converting = self.is_converting().unwrap_or(false);
            let reason = if is_converting { self.raft.check_room_for_copies().err() } else { None };
            if let Some(reason) = &reason
                && warned_of.is_none_or(|earlier| !reason.has_cause_of(&earlier))
            {
                tracing::warn!(%reason, "the conversion of the config history is waiting");
            }
            warned_of = reason;
        }
    }

    fn is_converting(&self) -> Result<bool> {
        Ok(self.raft.read(|view| view.is_conversion_due())?)
    }

    async fn convert_while_possible(&self) -> Result<()> {
        let mut pacer = Pacer::new(&self.raft);
        // The first steps are small, because the members' caches are cold.
        let mut rows = 1;
        while self.is_converting()? && self.raft.check_room_for_copies().is_ok() {
            self.propose_own(&Propose::new(Command::History(HistoryCommand::Convert { rows }), None)).await?;
            if !self.is_converting()? {
                tracing::info!("converted the config history to the current layout");
            }
            rows = CONVERT_ROWS_MAX.min(2 * rows);
            pacer.pause_fully(&self.raft).await;
        }
        Ok(())
    }
}
