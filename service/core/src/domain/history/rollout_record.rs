//! The rows that cluster levels 5 and 6 add to rollouts: what a new leader must know of the one in progress, and the history.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::config_release::{ReleaseAction, ReleaseCommand, Releases};
use super::rollout::RolloutAction;
use crate::domain::earlier;
use crate::domain::entry::Entry;
use crate::domain::tables::{key, record};
use crate::domain::{Fault, Table, Tables, View};
use crate::limits::ROLLOUT_EVENTS_MAX;
use crate::{LogTime, NamespaceName};

/// The caller of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    pub subject: String,
    /// The name that the person has at the identity provider.
    pub name: Option<String>,
}

/// The consumers that test a release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cohort {
    /// The ranks that steps by percentage have selected one by one.
    pub ranks: BTreeSet<u64>,
    /// A share that is too large for that has all ranks up to this one.
    pub rank_max: Option<u64>,
    /// Further numbers and a flag, which only a leader reads. Apply stores them as they are.
    #[serde(rename = "witnesses")]
    pub notes: BTreeSet<u64>,
    #[serde(rename = "has_delivered")]
    pub flag: bool,
}

/// The optional settings of a rollout.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutOptions {
    /// The share of a step's consumers that it can do without, unless it is the default.
    pub tolerance_percent: Option<u8>,
    /// Whether each step that has passed waits until a caller continues the rollout.
    pub is_manual: bool,
}

/// The state of the current step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutProgress {
    pub step_began: LogTime,
    /// The time that each step may take, unless it is the default.
    pub deadline_ms: Option<u64>,
    pub cohort: Cohort,
}

/// The start or the end of a rollout, or a rollback.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutEvent {
    pub time: LogTime,
    pub release: String,
    pub kind: RolloutEventKind,
    /// `None` for a decision of the leader, and for a caller without a credential.
    pub author: Option<Author>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutEventKind {
    Started,
    Completed,
    Promoted,
    /// The reason never quotes a consumer's error, which may contain a value.
    Withdrawn(String),
    RolledBack,
}

impl<T: Tables> View<'_, T> {
    /// Returns the progress of a prefix's rollout. One that began below level 5 has none.
    pub fn rollout_progress(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
    ) -> Result<Option<RolloutProgress>, Fault> {
        record::read(self.tables(), Table::RolloutProgress, &key::text_prefix(namespace, prefix))
    }

    /// Returns the options of a prefix's rollout.
    pub fn rollout_options(&self, namespace: &NamespaceName, prefix: &str) -> Result<RolloutOptions, Fault> {
        let row = key::text_prefix(namespace, prefix);
        Ok(record::read(self.tables(), Table::RolloutOptions, &row)?.unwrap_or_default())
    }

    /// Returns the history of a prefix's rollouts, the oldest event first.
    pub fn rollout_history(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
    ) -> Result<Vec<RolloutEvent>, Fault> {
        let row = key::text_prefix(namespace, prefix);
        Ok(record::read(self.tables(), Table::RolloutHistory, &row)?.unwrap_or_default())
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Updates these rows after a command on the named release has resulted in `releases`.
    pub(super) fn record_rollout(
        &mut self,
        command: &ReleaseCommand,
        release: &str,
        releases: &Releases,
    ) -> Result<(), Fault> {
        if earlier::records_no_rollouts(self.meta.level) {
            return Ok(());
        }
        self.record_progress(command, releases)?;
        let ReleaseCommand { namespace, prefix, action } = command;
        let row = key::text_prefix(namespace, prefix);
        if releases.kept.is_empty() {
            return self.set_row(Table::RolloutHistory, row, None::<()>);
        }

        let kind = match (action.rollout(), &releases.rollout) {
            (None, _) | (Some(RolloutAction::Advance { .. }), Some(_)) => return Ok(()),
            (Some(RolloutAction::Start { .. }), Some(_)) => RolloutEventKind::Started,
            (Some(RolloutAction::Start { .. } | RolloutAction::Advance { .. }), None) => {
                RolloutEventKind::Completed
            }
            (Some(RolloutAction::Promote), _) => RolloutEventKind::Promoted,
            (Some(RolloutAction::Abort { reason, .. }), _) => RolloutEventKind::Withdrawn(reason.clone()),
            (Some(RolloutAction::Rollback { .. }), _) => RolloutEventKind::RolledBack,
        };
        let author = match action {
            ReleaseAction::Recorded { author, .. } | ReleaseAction::WithOptions { author, .. } => {
                author.clone()
            }
            ReleaseAction::Create(_)
            | ReleaseAction::Delete(_)
            | ReleaseAction::Rollout(_)
            | ReleaseAction::SetCohort { .. } => None,
        };
        let mut history = self.view().rollout_history(namespace, prefix)?;
        history.push(RolloutEvent { time: self.meta.time, release: release.to_owned(), kind, author });
        history.drain(..history.len().saturating_sub(ROLLOUT_EVENTS_MAX));
        self.set_row(Table::RolloutHistory, row, Some(history))
    }

    fn record_progress(&mut self, command: &ReleaseCommand, releases: &Releases) -> Result<(), Fault> {
        let ReleaseCommand { namespace, prefix, action } = command;
        let row = key::text_prefix(namespace, prefix);
        if releases.rollout.is_none() {
            self.set_row(Table::RolloutOptions, row.clone(), None::<()>)?;
            return self.set_row(Table::RolloutProgress, row, None::<()>);
        }
        let stored = self.view().rollout_progress(namespace, prefix)?;
        let begins_step = stored.is_none() || action.rollout().is_some();
        let mut progress = stored.unwrap_or_default();
        if begins_step {
            progress.step_began = self.meta.time;
        }
        match action {
            ReleaseAction::Recorded { deadline_ms, .. } => {
                progress.deadline_ms = deadline_ms.or(progress.deadline_ms)
            }
            ReleaseAction::WithOptions { deadline_ms, options, .. } => {
                progress.deadline_ms = *deadline_ms;
                self.set_row(Table::RolloutOptions, row.clone(), Some(options))?;
            }
            ReleaseAction::SetCohort { cohort, .. } => progress.cohort = cohort.clone(),
            ReleaseAction::Create(_) | ReleaseAction::Delete(_) | ReleaseAction::Rollout(_) => {}
        }
        self.set_row(Table::RolloutProgress, row, Some(progress))
    }
}
