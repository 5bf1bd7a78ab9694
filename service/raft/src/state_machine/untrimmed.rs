//! Keeps the state from before a deletion of recent versions readable for a moment.
//!
//! The result of an etcd transaction, and the previous values of its events, are read after it is applied. An erasure or a
//! compaction that follows it in the log must not take them away first.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::Revision;
use holdfast_core::domain::{Command, HistoryCommand, View};
use holdfast_storage::state_db::KeptView;

use super::StateMachine;
use super::decoded::DecodedEntry;
use crate::{Handle, StateReader};

/// The time for which such a state is kept. It delays the removal of erased values from the files.
const KEPT_TIME: Duration = Duration::from_secs(3);
/// No reader is expected for a version that was replaced more revisions ago. Retention deletes those all the time.
const RECENT_REVISIONS: u64 = 10_000;

/// The state just before a deletion of versions.
#[derive(Clone)]
pub struct UntrimmedState(KeptView);

impl UntrimmedState {
    pub fn read<T>(&self, reader: impl FnOnce(&View<'_, StateReader<'_>>) -> T) -> T {
        reader(&View::new(&StateReader::new(self.0.view())))
    }
}

impl Handle {
    /// Returns the state before the first deletion that followed a revision, if that is still kept.
    pub fn untrimmed_since(&self, revision: Revision) -> Option<UntrimmedState> {
        self.inner.state.kept().including(revision.as_u64()).map(UntrimmedState)
    }
}

impl DecodedEntry {
    /// Returns whether it may delete versions that etcd clients are about to read. If so, it must begin a batch.
    pub(super) fn trims_recent(&self, revision: Revision) -> bool {
        let is_recent =
            |replaced: &Revision| revision.as_u64().saturating_sub(replaced.as_u64()) < RECENT_REVISIONS;
        match self.proposal.as_ref().map(|proposal| proposal.command.inner()) {
            Some(Command::History(HistoryCommand::Erase(_))) => true,
            Some(Command::History(HistoryCommand::Trim(trim))) => trim.keys.values().any(is_recent),
            _ => false,
        }
    }
}

impl StateMachine {
    pub(super) fn keep_untrimmed(&self) {
        let revision = self.machine.meta().revision;
        // A view keeps compaction from freeing space.
        if self.data.space().is_low {
            return;
        }
        self.state.kept().keep(self.state.current(), revision.as_u64());
        // The timer must not keep the database open.
        let kept = Arc::downgrade(self.state.kept());
        tokio::spawn(async move {
            tokio::time::sleep(KEPT_TIME).await;
            if let Some(kept) = kept.upgrade() {
                kept.release_through(revision.as_u64());
            }
        });
    }
}
