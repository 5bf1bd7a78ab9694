//! The side of the primary: any member reads its applied entries for a standby.

use std::io;

use holdfast_core::NodeId;
use tokio::time::Instant;

use super::batch::{Continuation, LogBatch, Origin};
use crate::snapshots::catch_up_tracker::CatchUpTracker;
use crate::types::{AppendEntriesRequest, LogId, Vote};
use crate::{EntryId, Handle, Milestone, ReadError};

impl Handle {
    fn catch_up_tracker(&self) -> &CatchUpTracker {
        &self.consistency().rebuilds.source.catch_up_tracker
    }

    /// Keeps the log for a standby that is loading this node's state, within the budget of the log.
    pub fn keep_log_for(&self, standby: NodeId) {
        self.catch_up_tracker().record_standby_load(standby, Instant::now());
    }

    /// Returns the applied entries that follow a standby's last one, or `None` if this node has no state. It must have applied
    /// `confirmed`. Blocks.
    pub fn log_after(
        &self,
        standby: NodeId,
        after: EntryId,
        milestone: Option<Milestone>,
        confirmed: Option<u64>,
    ) -> Result<Option<LogBatch>, ReadError> {
        let applied = self.applied().index.unwrap_or(0);
        let continuation = self.continuation(after.log_id(), applied, confirmed);
        let mut continuation =
            continuation.map_err(|error| ReadError::Failed { reason: error.to_string() })?;
        if let Some(theirs) = milestone
            && self.milestones()?.exclude(&theirs)
        {
            continuation = Continuation::Diverged;
        }
        let has_more = match &continuation {
            Continuation::Entries(request) => {
                request.entries.last().is_some_and(|last| last.log_id.index < applied)
            }
            Continuation::Purged | Continuation::Diverged => false,
        };
        self.catch_up_tracker().record_standby_poll(standby, !has_more, Instant::now());
        // These are read last, so that they cover all of the entries.
        let hashes = self.consistency().hash_tracker.report().1;
        let origin = self.read(Origin::of)?;
        Ok(origin.map(|origin| LogBatch { origin, confirmed, continuation, hashes }))
    }

    fn continuation(&self, after: LogId, applied: u64, confirmed: Option<u64>) -> io::Result<Continuation> {
        let log = &self.inner.log;
        let mut entries = Vec::new();
        if applied < after.index {
            // The standby has only committed entries. Without a quorum, this member may just lag.
            if confirmed.is_some() {
                return Ok(Continuation::Diverged);
            }
        } else {
            let stored = log.read(after.index, after.index + 1)?.pop().map(|entry| entry.log_id);
            match stored.or(log.purged()?).filter(|own| own.index == after.index) {
                None => return Ok(Continuation::Purged),
                Some(own) if own != after => return Ok(Continuation::Diverged),
                Some(_) => entries = log.read(after.index + 1, applied + 1)?,
            }
            // A purge can have come between the two reads.
            if after.index < applied
                && entries.first().is_none_or(|first| first.log_id.index != after.index + 1)
            {
                return Ok(Continuation::Purged);
            }
        }
        let last = entries.last().map_or(after, |entry| entry.log_id);
        let vote = Vote { leader_id: last.leader_id, committed: true };
        Ok(Continuation::Entries(AppendEntriesRequest {
            vote,
            prev_log_id: Some(after),
            entries,
            leader_commit: Some(last),
        }))
    }
}
