//! The config history: retention that can be changed, for the cluster and for each namespace,
//! erasing, releases with their rollouts, and secret prefixes.
//!
//! The leader's [`Compactor`] decides which versions are due, and names their keys in a [`Trim`]. Apply only guarantees
//! that each key loses its oldest versions first, and raises the compacted revision of that one namespace.

mod compactor;
mod config_release;
mod erase;
mod preview;
mod retention;
mod rollout;
mod rollout_record;
mod secret;
mod trim;

use serde::{Deserialize, Serialize};

pub use self::compactor::Compactor;
pub use self::config_release::{
    NewRelease, Release, ReleaseAction, ReleaseCommand, ReleaseRejection, Releases,
};
pub use self::erase::{Erase, EraseCursor, Erased};
pub use self::preview::DueVersions;
pub(crate) use self::retention::ClusterHistory;
pub use self::retention::{Retention, RetentionRules};
pub use self::rollout::{Rollout, RolloutAction, RolloutStep, Withdrawal};
pub use self::rollout_record::{
    Author, Cohort, RolloutEvent, RolloutEventKind, RolloutOptions, RolloutProgress,
};
pub use self::secret::{Layerings, Secrets};
pub use self::trim::Trim;
use crate::NamespaceName;
use crate::domain::entry::Entry;
use crate::domain::keys::prefix::split_fault;
use crate::domain::{Fault, Outcome, Rejection, Tables};

/// A command that changes the history, how much of it is kept, its releases, or how it is shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryCommand {
    /// Changes the retention of a namespace, or else of the cluster.
    SetRetention {
        namespace: Option<NamespaceName>,
        /// The settings to change. `None` unsets all.
        retention: Option<Retention>,
    },
    Trim(Trim),
    Erase(Erase),
    Release(ReleaseCommand),
    MarkSecret {
        namespace: NamespaceName,
        prefix: String,
        is_secret: bool,
    },
    /// Moves the next versions that were written below level 5 to the version log. It changes the result of no read.
    Convert {
        /// The most rows to examine.
        rows: u64,
    },
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn history(&mut self, command: &HistoryCommand) -> Result<Outcome, Fault> {
        if let HistoryCommand::SetRetention { namespace: Some(namespace), .. }
        | HistoryCommand::Release(ReleaseCommand { namespace, .. })
        | HistoryCommand::MarkSecret { namespace, .. }
        | HistoryCommand::Erase(Erase { namespace, .. }) = command
            && self.namespace(namespace)?.is_none()
        {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        Ok(Ok(match command {
            HistoryCommand::SetRetention { namespace, retention } => {
                self.set_retention(namespace.as_ref(), *retention)?
            }
            HistoryCommand::Trim(trim) => self.trim(trim)?,
            HistoryCommand::Convert { rows } => self.convert(*rows)?,
            HistoryCommand::Erase(erase) => self.erase(erase)?,
            HistoryCommand::Release(command) => return split_fault(self.change_releases(command)),
            HistoryCommand::MarkSecret { namespace, prefix, is_secret } => {
                return self.mark_secret(namespace, prefix, *is_secret);
            }
        }))
    }
}
