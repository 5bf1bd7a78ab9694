//! When the cluster level rises.
//!
//! 1. A new cluster starts at the level of its build.
//! 2. The leader raises an older cluster to what all its members support, but not beyond the last release.
//! 3. Only an administrator goes further.
//!
//! A request never raises it. `level_max` limits the first two rules.

use std::time::Duration;

use holdfast_core::domain::{Command, Level, RELEASED_LEVEL};

use super::level::LevelUnsupported;
use crate::{Handle, ProposeError};

/// The interval at which the leader of an older cluster looks whether it can raise the level.
const RAISE_PAUSE: Duration = Duration::from_secs(1);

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

    /// Raises an older cluster whenever this node leads and the members allow it. Ends when there is nothing left to raise.
    pub async fn raise_level_after_upgrade(self, level_max: Level) {
        let limit = level_max.min(RELEASED_LEVEL);
        let mut status = self.watch_status();
        let mut has_warned = false;
        while status.wait_for(|status| status.leading.is_some()).await.is_ok() && self.cluster_level() < limit
        {
            let raising = async { self.raise_level(self.level_of_all_members().await?.min(limit)).await };
            if let Err(error) = Box::pin(raising).await {
                tracing::debug!(%error, "failed to raise the cluster level; retrying");
            }
            if !has_warned
                && let Err(why) = Box::pin(self.require_level(limit)).await
                && !why.lacking.is_empty()
            {
                tracing::warn!(reason = %why, "the features of higher cluster levels are not available yet");
                has_warned = true;
            }
            tokio::time::sleep(RAISE_PAUSE).await;
        }
    }

    /// Checks that the cluster has a level, as far as this node has applied the log.
    ///
    /// # Errors
    /// It has not. The error names the members that lack the level, which takes a poll.
    pub async fn require_level(&self, needed: Level) -> Result<(), LevelUnsupported> {
        if needed <= self.cluster_level() {
            return Ok(());
        }
        let reports = Box::pin(self.level_reports()).await;
        LevelUnsupported::check(needed, reports)?;
        Err(LevelUnsupported { needed, lacking: Vec::new() })
    }

    /// Returns the highest level that every member reports to support.
    async fn level_of_all_members(&self) -> Result<Level, ProposeError> {
        let reports = self.member_reports().await?;
        let levels = reports.iter().map(|report| report.supported.unwrap_or(Level::FIRST));
        Ok(levels.min().unwrap_or(Level::FIRST))
    }
}
