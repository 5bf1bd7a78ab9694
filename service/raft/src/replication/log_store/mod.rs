//! openraft's log storage over [`LogDb`].
//!
//! Durability follows openraft's rules for IO ordering. An append returns when its entries are readable, and calls back
//! when they are durable. `save_vote` returns when the vote and all earlier writes are durable. The committed position,
//! truncations and purges are only ordered; [`LogStore::wait_synced`] makes them durable.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, stream};
use holdfast_core::LogTime;
use holdfast_core::domain::Proposal;
use holdfast_storage::encryption::Keys;
use holdfast_storage::log_db::{LogDb, LogOpenError, MetaRow, entry_key};
use holdfast_storage::log_sync::{FlushCallback, SyncStats};
use holdfast_storage::record::RecordError;
use holdfast_storage::sticky_error::{StickyError, StorageError};
use openraft::errors::LeaderChanged;
use openraft::storage::{
    IOFlushed, LeaderBoundedStreamError, LeaderBoundedStreamResult, LogState, RaftLogStorage,
};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::codec::{self, Encoded};
use crate::membership::level::supported_level;
use crate::probe::{self, RaftStep};
use crate::replication::log_clock::LogClock;
use crate::types::{Entry, LeaderId, LogId, TypeConfig, Vote};

/// A read for replication returns at most this many bytes plus one entry, which is itself at most 4 MiB.
const READ_BYTES_MAX: usize = 2 << 20;

/// The log of this node. Clones share it; each is also a reader.
#[derive(Clone)]
pub(crate) struct LogStore {
    db: Arc<LogDb>,
    /// A copy of its row, which every round of replication and of reads needs.
    vote: Arc<Mutex<Option<Vote>>>,
    pub(crate) clock: Arc<Mutex<LogClock>>,
}

impl LogStore {
    /// Opens the log in `path` and reads everything in it once.
    ///
    /// # Errors
    /// [`LogOpenError`], which names what is damaged.
    pub(crate) fn open(path: &Path, keys: &Keys) -> Result<Self, LogOpenError> {
        let store = Self {
            db: Arc::new(LogDb::open(path, codec::newest_entry_kind(), keys)?),
            vote: Arc::default(),
            clock: Arc::default(),
        };
        let damaged = |source: RecordError| StorageError::Record { path: path.to_owned(), source };
        let vote = store.meta::<Vote>(MetaRow::Vote)?.map_err(damaged)?;
        *store.vote.lock() = vote;
        probe::report(|| RaftStep::Vote(vote.map(|vote| (vote.leader_id.term, vote.leader_id.node_id))));
        for row in [MetaRow::Committed, MetaRow::Purged] {
            store.meta::<LogId>(row)?.map_err(damaged)?;
        }
        store.resume_clock();
        match store.meta(MetaRow::Acknowledged)?.map_err(damaged)? {
            Some(acknowledged) => Err(store.reverted(acknowledged).into()),
            None => Ok(store),
        }
    }

    /// Starts the clock from the last stored proposal. That arrived before this start, so the clock stays a lower bound.
    fn resume_clock(&self) {
        let bounds = self.db.bounds();
        let Some((first, last)) = bounds.first.zip(bounds.last) else { return };
        // An entry that cannot be read is reported where it is needed.
        let time_at = |index: u64| time_of(&self.entries(index, index + 1, 0).ok()?.pop()?);
        self.clock.lock().on_append(last, (first..=last).rev().find_map(time_at));
    }

    /// The first failure of the log's database, which is permanent.
    pub(crate) fn sticky_error(&self) -> &StickyError {
        self.db.sticky_error()
    }

    /// The database.
    pub(crate) fn db(&self) -> Arc<LogDb> {
        Arc::clone(&self.db)
    }

    /// The last entry that is durable here. An entry may be applied only when it is at or below this.
    pub(crate) fn flushed(&self) -> watch::Receiver<Option<u64>> {
        self.db.flushed()
    }

    /// Counters of the sync thread.
    pub(crate) fn stats(&self) -> Arc<SyncStats> {
        self.db.stats()
    }

    /// Waits until all earlier writes are durable. A state must not be installed before the truncations that precede it
    /// are durable, or a crash could leave log entries that contradict it.
    pub(crate) async fn wait_synced(&self) -> Result<(), StorageError> {
        let (done, synced) = callback();
        self.db.write_deferred()?;
        self.db.sync(done);
        synced.await.unwrap_or_else(|_| Err(self.stopped()))
    }

    /// Durably records that the log lacks an entry that this node acknowledged, and fails the log: it accepts no more
    /// votes or entries, and cannot be opened again. Completes even if the caller is cancelled. Returns the log's first
    /// failure.
    pub(crate) async fn fail_as_reverted(&self, acknowledged: LogId) -> StorageError {
        let row = MetaRow::Acknowledged;
        if let Err(error) = self.db.put_meta(row, &codec::encode(row.key(), &acknowledged)) {
            return error;
        }
        let sticky_error = self.sticky_error().clone();
        let reverted = self.reverted(acknowledged);
        let (done, failed) = callback();
        // Fail only after the sync, because a failed log does not sync.
        self.db.sync(Box::new(move |_| done(Err(sticky_error.fail(reverted)))));
        failed.await.ok().and_then(Result::err).unwrap_or_else(|| self.stopped())
    }

    fn reverted(&self, acknowledged: LogId) -> StorageError {
        StorageError::Reverted { path: self.db.path().to_owned(), index: acknowledged.index }
    }

    /// The error for a callback that was dropped uncalled, which means that the sync thread has stopped.
    fn stopped(&self) -> StorageError {
        self.sticky_error()
            .check()
            .err()
            .unwrap_or_else(|| StorageError::Stopped { path: self.db.path().to_owned() })
    }

    fn meta<T: Encoded>(&self, row: MetaRow) -> Result<Result<Option<T>, RecordError>, StorageError> {
        let record = self.db.meta(row)?;
        Ok(record.map(|record| codec::decode(row.key(), &record)).transpose())
    }

    fn read_meta<T: Encoded>(&self, row: MetaRow) -> io::Result<Option<T>> {
        self.meta(row)?.map_err(io::Error::other)
    }

    fn entries(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let rows = self.db.read(start, end, bytes_max)?;
        let entries =
            rows.into_iter().map(|(index, row)| codec::decode_entry(&entry_key(index), index, &row));
        entries.collect::<Result<_, _>>().map_err(io::Error::other)
    }

    /// Returns the last saved vote.
    pub(crate) fn vote(&self) -> io::Result<Option<Vote>> {
        self.sticky_error().check()?;
        Ok(*self.vote.lock())
    }

    /// Returns the id of the last purged entry.
    pub(crate) fn purged(&self) -> io::Result<Option<LogId>> {
        self.read_meta(MetaRow::Purged)
    }

    /// Returns the id of the last entry, which may have been purged.
    pub(crate) fn last(&self) -> io::Result<Option<LogId>> {
        let Some(last) = self.db.bounds().last else { return self.purged() };
        match self.entries(last, last + 1, 0)?.pop() {
            Some(entry) => Ok(Some(entry.log_id)),
            // It was purged or truncated meanwhile.
            None => self.purged(),
        }
    }

    /// Reads the entries from `start` to before `end`, or as many of them as fit into one message.
    pub(crate) fn read(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.entries(start, end, READ_BYTES_MAX)
    }

    /// Reads the next chunk of `range` and advances it. The chunk is empty at the end of the log.
    fn next_entries(&self, range: &mut (u64, u64)) -> io::Result<VecDeque<Entry>> {
        let entries = self.read(range.0, range.1)?;
        if let Some(last) = entries.last() {
            range.0 = last.log_id.index.saturating_add(1);
        }
        Ok(entries.into())
    }

    /// [`Self::next_entries`] while `leader` leads; the vote must be the same after the read, because another leader may
    /// have truncated the log in between.
    fn next_entries_of(
        &self,
        leader: &LeaderId,
        range: &mut (u64, u64),
    ) -> Result<VecDeque<Entry>, LeaderBoundedStreamError<TypeConfig>> {
        let check = || {
            let vote = self.vote()?;
            match vote {
                Some(vote) if vote.committed && vote.leader_id == *leader => Ok(()),
                Some(_) | None => Err(LeaderBoundedStreamError::from(LeaderChanged::new(*leader, vote))),
            }
        };
        check()?;
        let entries = self.next_entries(range)?;
        check()?;
        Ok(entries)
    }
}

fn time_of(entry: &Entry) -> Option<LogTime> {
    match &entry.payload {
        EntryPayload::Normal(proposal) => Proposal::time_of(&proposal.0),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

fn callback() -> (FlushCallback, oneshot::Receiver<Result<(), StorageError>>) {
    let (done, synced) = oneshot::channel();
    let call = move |result| {
        // The caller may have gone, for instance at shutdown.
        drop(done.send(result));
    };
    (Box::new(call), synced)
}

/// `start..end`, the end exclusive.
fn bounds_of(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

/// A stream of single items from a source of chunks. It ends with the first empty chunk, or after the first error.
fn one_by_one<E: Send>(
    next: impl FnMut() -> Result<VecDeque<Entry>, E> + Send,
) -> impl Stream<Item = Result<Entry, E>> + Send {
    stream::unfold((Some(next), VecDeque::new()), |(mut next, mut ready)| async move {
        if ready.is_empty() {
            match next.as_mut().map(|next| next()) {
                Some(Ok(chunk)) => ready = chunk,
                Some(Err(error)) => return Some((Err(error), (None, ready))),
                None => return None,
            }
        }
        ready.pop_front().map(|entry| (Ok(entry), (next, ready)))
    })
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = bounds_of(&range);
        self.entries(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.vote()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end)
    }

    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: LeaderId,
        range: RB,
    ) -> impl Stream<Item = LeaderBoundedStreamResult<TypeConfig>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let store = self.clone();
        let mut range = bounds_of(&range);
        one_by_one(move || store.next_entries_of(&leader, &mut range))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        Ok(LogState { last_purged_log_id: self.purged()?, last_log_id: self.last()? })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let is_confirmation = vote.committed && self.vote()? == Some(Vote { committed: false, ..*vote });
        let (done, synced) = callback();
        *self.vote.lock() = Some(*vote);
        self.db.save_vote(&codec::encode(MetaRow::Vote.key(), vote), done);
        // openraft requires a durable vote on return. This is the one exception, because waiting would block heartbeats for longer
        // than a lease on a slow disk. It is safe for three reasons:
        // - The same term and node are durable already, and no vote lies between the two. So this node grants and rejects the same
        //   rivals whether or not a crash loses the flag.
        // - openraft concludes that all earlier entries are durable. They are: that earlier save synced them, and none can be
        //   appended under a vote that has not won.
        // - The leader's entries follow this write in the log, so none is acknowledged without it.
        if is_confirmation {
            return Ok(self.sticky_error().check()?);
        }
        synced.await.unwrap_or_else(|_| Err(self.stopped()))?;
        probe::report(|| RaftStep::Vote(Some((vote.leader_id.term, vote.leader_id.node_id))));
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // openraft only ever moves it forward; there is nothing to save before the first.
        let Some(committed) = committed else { return Ok(()) };
        Ok(self.db.defer_committed(codec::encode(MetaRow::Committed.key(), &committed))?)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        self.db.write_deferred()?;
        self.read_meta(MetaRow::Committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let done: FlushCallback = Box::new(|result| callback.io_completed(result.map_err(io::Error::from)));
        let mut first = None;
        let mut rows: Vec<Bytes> = Vec::new();
        for (expected, entry) in (0_u64..).zip(entries) {
            let index = entry.log_id.index;
            let first = *first.get_or_insert(index);
            if index != first.saturating_add(expected) {
                let error = self.db.not_next(first.saturating_add(expected), index);
                done(Err(error.clone()));
                return Err(error.into());
            }
            // A node that cannot apply an entry must not help to commit it.
            if let Err(fault) = codec::entry_level(&entry).check(supported_level()) {
                let detail = format!("{fault}; upgrade this node");
                let error = StorageError::newer("append to the Raft log", self.db.path(), detail);
                let error = self.sticky_error().fail(error);
                done(Err(error.clone()));
                return Err(error.into());
            }
            probe::report(|| RaftStep::Appended(probe::summary(&entry)));
            self.clock.lock().on_append(index, time_of(&entry));
            rows.push(codec::encode_entry(&entry_key(index), &entry));
        }
        match first {
            Some(first) => self.db.append(first, rows, done)?,
            None => self.db.sync(done),
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        probe::report(|| RaftStep::Truncated);
        Ok(self.db.truncate_after(last_log_id.map(|log_id| log_id.index))?)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        Ok(self.db.purge(log_id.index, &codec::encode(MetaRow::Purged.key(), &log_id))?)
    }
}

#[cfg(test)]
mod log_store_test;
