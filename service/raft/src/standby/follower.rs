//! The side of the standby: it appends a batch to its own log, and compares its state with the primary's.

use std::io;
use std::sync::Arc;

use holdfast_core::domain::{Command, Level, Proposal, SuccessionCommand};

use super::batch::{Continuation, LogBatch};
use crate::health::hash_tracker::HashReport;
use crate::types::{AppendEntriesRequest, Entry, LogId, Payload, Vote};
use crate::{Handle, codec, supported_level};

/// The result of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Followed {
    /// All of its entries are synced and applied.
    Applied,
    /// The primary no longer has the next entry.
    Purged,
    /// The primary has another entry in place of this node's last one.
    Diverged,
    /// The next entry needs this cluster level.
    LevelUnsupported(Level),
    /// The disk or the log has no space for the next entry.
    Full,
}

impl Handle {
    /// Applies the whole log. All of it is committed, which a crash can make Raft forget.
    pub async fn apply_own_log(&self) -> io::Result<()> {
        match self.last_log_id() {
            Some(last) => self.append_committed(last, Vec::new()).await,
            None => Ok(()),
        }
    }

    /// Appends and applies as much of a batch as this node can. It withdraws the node if its state is then proved wrong.
    ///
    /// # Errors
    /// The batch does not continue the log, or Raft has stopped.
    pub async fn follow(&self, batch: LogBatch) -> io::Result<Followed> {
        let AppendEntriesRequest { prev_log_id, mut entries, .. } = match batch.continuation {
            Continuation::Entries(request) => request,
            Continuation::Purged => return Ok(Followed::Purged),
            Continuation::Diverged => return Ok(Followed::Diverged),
        };
        let last =
            self.last_log_id().filter(|last| Some(*last) == prev_log_id && is_sequence(*last, &entries));
        let last = last.ok_or_else(|| io::Error::other("the entries do not continue this node's log"))?;

        let mut followed = Followed::Applied;
        if let Some(at) = entries.iter().position(|entry| supported_level() < codec::entry_level(entry)) {
            followed = Followed::LevelUnsupported(codec::entry_level(&entries[at]));
            entries.truncate(at);
        }
        // A successor's log goes on right after the handover, so any later entry of the old cluster would conflict with it.
        if let Some(at) = entries.iter().position(is_handover) {
            entries.truncate(at + 1);
        }
        if let Some(newest) = entries.last() {
            self.inner.health.record_leader_commit(newest.log_id.index);
            let admitted = if self.is_log_full() { 0 } else { self.admit_entries(&entries).await };
            if admitted < entries.len() {
                followed = Followed::Full;
                entries.truncate(admitted);
            }
            self.append_committed(last, entries).await?;
        }
        self.compare_with(&batch.hashes).await?;
        Ok(followed)
    }

    pub(super) async fn append_committed(&self, after: LogId, entries: Vec<Entry>) -> io::Result<()> {
        let last = entries.last().map_or(after, |entry| entry.log_id);
        let vote = self.vote_up_to(last)?;
        let request =
            AppendEntriesRequest { vote, prev_log_id: Some(after), entries, leader_commit: Some(last) };
        let appended = self.raft.append_entries(request).await.map_err(io::Error::other)?;
        appended.map_err(|error| io::Error::other(format!("Raft rejected the entries: {error}")))?;
        self.wait_applied(last.index).await;
        Ok(())
    }

    /// Returns the vote under which Raft accepts entries up to `last`. A crash can leave the vote ahead of the log.
    pub(super) fn vote_up_to(&self, last: LogId) -> io::Result<Vote> {
        let own = self.status().node;
        let stored = self.inner.log.vote()?.map(|vote| vote.leader_id).filter(|leader| leader.node_id != own);
        Ok(Vote {
            leader_id: stored.map_or(last.leader_id, |stored| stored.max(last.leader_id)),
            committed: true,
        })
    }

    async fn compare_with(&self, primary: &HashReport) -> io::Result<()> {
        let tracker = Arc::clone(&self.consistency().hash_tracker);
        let (generation, own) = tracker.report();
        let is_comparable = own.base_index == primary.base_index && !primary.testimony.is_damaged;
        let differs = |(index, hash)| primary.testimony.hashes.get(index).is_some_and(|other| other != hash);
        if own.testimony.is_damaged || (is_comparable && own.testimony.hashes.iter().any(differs)) {
            tokio::task::spawn_blocking(move || tracker.withdraw(generation)).await??;
        }
        Ok(())
    }
}

fn is_handover(entry: &Entry) -> bool {
    let Payload::Normal(bytes) = &entry.payload else { return false };
    let is_one =
        |proposal: Proposal| matches!(proposal.command, Command::Succession(SuccessionCommand::HandOver(_)));
    Proposal::decode(&bytes.0).is_ok_and(is_one)
}

/// Returns whether the entries follow `last` without a gap. openraft panics otherwise.
fn is_sequence(mut last: LogId, entries: &[Entry]) -> bool {
    entries.iter().all(|entry| {
        let before = std::mem::replace(&mut last, entry.log_id);
        before < last && before.index + 1 == last.index
    })
}
