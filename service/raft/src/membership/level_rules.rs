//! When the cluster level rises.
//!
//! 1. A new cluster starts at the level of its build, unless `level_max` is lower.
//! 2. Every entry states at least [`FLOOR`], so the first one raises an older store to it. The handshake admits only peers
//!    that support it.
//! 3. Only an administrator goes further.

use std::time::Duration;

use holdfast_core::domain::{Command, FLOOR, Level};

use super::level::{LevelUnsupported, level_of};
use crate::{Handle, ProposeError};

/// The interval at which the leader of an older cluster tries to raise it.
const RAISE_PAUSE: Duration = Duration::from_millis(250);

impl Handle {
    /// Appends the first command of a new store, which also sets its level.
    ///
    /// # Errors
    /// Nothing has changed unless it is [`ProposeError::Unknown`].
    pub async fn found(&self, command: Command, level_max: Level) -> Result<(), ProposeError> {
        let founding = async {
            let leader = self.status().leading.ok_or(ProposeError::NotLeading)?;
            let guard = self.exclude_new_members().await?;
            let level = self.level_of_all_members().await?.min(level_max);
            self.write_excluding(guard, leader, level, command).await
        };
        self.found_with_key(founding).await
    }

    /// Raises an older store to the floor, even if no client writes. A job of the leader.
    pub async fn rise_to_floor(&self) {
        while self.is_below_floor() {
            if let Err(error) = Box::pin(self.propose(Command::Tick, None)).await {
                tracing::debug!(%error, "failed to raise the cluster level; retrying");
                tokio::time::sleep(RAISE_PAUSE).await;
            }
        }
    }

    /// Returns whether the cluster's level allows a command, as far as this node has applied the log.
    pub fn has_level_for(&self, command: &Command) -> bool {
        level_of(command) <= self.cluster_level().max(FLOOR)
    }

    /// Checks that the cluster's level allows a command. The error names the members that lack the level, which takes a poll.
    pub(crate) async fn require_level(&self, command: &Command) -> Result<(), LevelUnsupported> {
        if self.has_level_for(command) {
            return Ok(());
        }
        let needed = level_of(command);
        let reports = Box::pin(self.level_reports()).await;
        LevelUnsupported::check(needed, reports)?;
        Err(LevelUnsupported { needed, lacking: Vec::new() })
    }

    /// Returns the highest level that every member reports to support.
    async fn level_of_all_members(&self) -> Result<Level, ProposeError> {
        let reports = self.member_reports().await?;
        let levels = reports.iter().map(|report| report.supported.unwrap_or(FLOOR));
        Ok(levels.min().unwrap_or(FLOOR))
    }
}
