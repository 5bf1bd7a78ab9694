//! Applies committed entries in batches: decodes them, runs the core, writes once, and then emits events and responses
//! in order.
//!
//! An entry is applied only once it is durable in this node's log, so after any crash the stored state is not ahead of
//! the stored log. The state database has no write-ahead log: entries lost in a crash are replayed from the Raft log.

mod decoded;
mod replacement;
mod seeded;
#[cfg(test)]
pub(crate) mod state_machine_test;
pub(crate) mod untrimmed;
mod write_back;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use futures_util::{FutureExt, Stream, StreamExt};
use holdfast_core::access::Policy;
use holdfast_core::domain::{Event, KeyFingerprint, Machine, Recount, Table};
use holdfast_core::{LeaderId, NodeId, Term};
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::snapshot_store::SnapshotStore;
use holdfast_storage::state_db::{APPLIED_KEY, StateDb, StateHandle};
use holdfast_storage::sticky_error::StorageError;
use openraft::storage::{EntryResponder, RaftStateMachine};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::applied::{AppliedEntry, AppliedPosition, ClusterLineage, Notice};
use crate::codec;
use crate::counters::RaftCounters;
use crate::health::hash_tracker::{HASH_KEY, HashTracker, StoredHash};
use crate::membership::level::supported_level;
use crate::milestones::{MILESTONES_KEY, Milestone, Milestones};
use crate::probe::{self, RaftStep};
use crate::replication::log_store::LogStore;
use crate::replication::pacing::ApplyLoad;
use crate::snapshots::catch_up_tracker::CatchUpTracker;
use crate::snapshots::{
    Flush, SnapshotBuilder, SnapshotFiles, SnapshotSource, meta_of, remove_obsolete_incoming, stored,
};
use crate::state_machine::decoded::DecodedEntry;
use crate::state_machine::seeded::{core_bugs, lose_row};
use crate::tables::{self, LiveReader, RAFT_ROWS};
use crate::types::{
    ApplyResponse, LogId, Payload, SnapshotMeta, StoredMembership, StoredSnapshot, TypeConfig,
};

/// The maximum size of a batch: large enough to amortize the write, small enough to respond to its first entry soon.
const BATCH_ENTRIES_MAX: usize = 256;
/// A batch ends once its entries, or the rows that they read and write, reach this size. It is in memory until it is written.
const APPLY_BYTES_MAX: usize = 4 << 20;
/// One entry can make a batch much larger. From this size on, it is written without further copies in memory.
const INGEST_BYTES_MIN: usize = 48 << 20;

/// Reads the last applied log id and membership of a state.
pub(super) fn applied_row(
    get: impl FnOnce(&[u8]) -> Result<Option<Vec<u8>>, StorageError>,
) -> Result<SnapshotMeta, StorageError> {
    match get(&APPLIED_KEY)? {
        Some(row) => codec::decode(&APPLIED_KEY, &row.into())
            .map_err(|source| StorageError::Record { path: "state".into(), source }),
        None => Ok(SnapshotMeta { last_log_id: None, last_membership: StoredMembership::default() }),
    }
}

/// Writes the last applied log id and membership of a state.
pub(super) fn put_applied_row(state: &StateDb, contained: &SnapshotMeta) -> Result<(), StorageError> {
    state.write([(APPLIED_KEY, Some(codec::encode(&APPLIED_KEY, contained)))])
}

/// The state machine of one node.
pub(crate) struct StateMachine {
    state: StateHandle,
    machine: Machine,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    milestones: Milestones,
    hash: StoredHash,
    hash_tracker: Arc<HashTracker>,
    data: Arc<DataDir>,
    log: LogStore,
    flushed: watch::Receiver<Option<u64>>,
    snapshots: Arc<SnapshotStore>,
    catch_up_tracker: Arc<CatchUpTracker>,
    counters: Arc<RaftCounters>,
    applied: watch::Sender<AppliedPosition>,
    lineage: watch::Sender<Arc<ClusterLineage>>,
    policy: watch::Sender<Arc<Policy>>,
    releases_changed: watch::Sender<()>,
    notices: mpsc::Sender<Notice>,
}

/// The arguments of [`StateMachine::load`].
pub(super) struct StateMachineParts {
    pub(super) state: StateHandle,
    pub(super) hash_tracker: Arc<HashTracker>,
    pub(super) data: Arc<DataDir>,
    pub(super) log: LogStore,
    pub(super) snapshots: Arc<SnapshotStore>,
    pub(super) catch_up_tracker: Arc<CatchUpTracker>,
    pub(super) counters: Arc<RaftCounters>,
    pub(super) applied: watch::Sender<AppliedPosition>,
    pub(super) lineage: watch::Sender<Arc<ClusterLineage>>,
    pub(super) policy: watch::Sender<Arc<Policy>>,
    pub(super) releases_changed: watch::Sender<()>,
    pub(super) notices: mpsc::Sender<Notice>,
}

impl StateMachine {
    /// Loads the state machine from the stored state.
    pub(super) fn load(parts: StateMachineParts) -> io::Result<Self> {
        let machine = load_machine(&parts.state.current())?;
        let mut loaded = Self {
            flushed: parts.log.flushed(),
            state: parts.state,
            machine,
            last_applied: None,
            membership: StoredMembership::default(),
            milestones: Milestones::default(),
            hash: StoredHash::default(),
            hash_tracker: parts.hash_tracker,
            data: parts.data,
            log: parts.log,
            snapshots: parts.snapshots,
            catch_up_tracker: parts.catch_up_tracker,
            counters: parts.counters,
            applied: parts.applied,
            lineage: parts.lineage,
            policy: parts.policy,
            releases_changed: parts.releases_changed,
            notices: parts.notices,
        };
        loaded.publish_policy();
        loaded.read_applied()?;
        remove_obsolete_incoming(&loaded.snapshots, loaded.last_applied);
        Ok(loaded)
    }

    fn read_applied(&mut self) -> io::Result<()> {
        let state = self.state.current();
        let row = applied_row(|key| state.get(key))?;
        self.last_applied = row.last_log_id;
        self.membership = row.last_membership;
        self.milestones = Milestones::of(state.get(&MILESTONES_KEY)?);
        let index = self.last_applied.map(|id| id.index());
        self.hash = StoredHash::load(&state, index)?;
        self.hash_tracker.load(&state, index, self.hash)?;
        self.publish();
        self.releases_changed.send_replace(());
        Ok(())
    }

    fn publish(&self) {
        probe::report(|| RaftStep::State {
            index: self.last_applied.map_or(0, |id| id.index),
            hash: self.hash.hash,
        });
        // This is first, so that whoever has waited for an entry finds its result here.
        if !self.lineage.borrow().is_of(&self.machine) {
            self.lineage.send_replace(Arc::new(ClusterLineage::of(&self.machine)));
        }
        let meta = self.machine.meta();
        self.applied.send_replace(AppliedPosition {
            leader: self.last_applied.map(|id| leader_of(&id)),
            index: self.last_applied.map(|id| id.index()),
            revision: meta.revision,
            time: meta.time,
            level: meta.level,
            operating: self.machine.operating_state(),
            has_expired_ids: self.machine.has_expired_ids(),
            at: Some(std::time::Instant::now()),
        });
    }

    /// Publishes the machine's policy. It is called before the machine's state becomes readable, so that no reader sees data
    /// from after a revocation together with the policy from before it.
    fn publish_policy(&self) {
        let policy = self.machine.policy();
        if !Arc::ptr_eq(&self.policy.borrow(), policy) {
            self.policy.send_replace(Arc::clone(policy));
        }
    }

    /// Makes `state` the live state.
    fn switch_to(&mut self, state: Arc<StateDb>) -> io::Result<()> {
        self.machine = load_machine(&state)?;
        // Its snapshot can outlast it.
        self.log.db().include_keys(&state.key_list())?;
        self.publish_policy();
        self.hash_tracker.reset();
        self.state.replace(state);
        self.read_applied()
    }

    /// Whether to defer snapshots, because the purge after one would remove entries that are still needed: by a member
    /// that is catching up, or by this node for an incoming rebuild. A nearly full disk takes precedence.
    fn defers_snapshot(&self) -> bool {
        let is_worth_it = !self.catch_up_tracker.is_over_budget() && !self.data.space().is_low;
        let is_needed = self.catch_up_tracker.is_any_catching_up(Instant::now())
            || self.counters.incoming_snapshot().is_some();
        is_worth_it && is_needed && !active(SeededBug::LogDroppedUnderJoin)
    }

    fn snapshot_source(&self) -> SnapshotSource {
        SnapshotSource {
            state: self.state.clone(),
            store: Arc::clone(&self.snapshots),
            catch_up_tracker: Arc::clone(&self.catch_up_tracker),
            counters: Arc::clone(&self.counters),
        }
    }

    /// Returns the newest intact snapshot that reaches the start of the log, if any.
    async fn usable_snapshot(&self) -> io::Result<Option<StoredSnapshot>> {
        let store = Arc::clone(&self.snapshots);
        let found = tokio::task::spawn_blocking(move || store.newest_valid()).await;
        let (snapshot, damaged) = found.map_err(io::Error::other)?;
        for error in damaged {
            tracing::warn!(%error, "ignoring damaged snapshot");
        }
        let purged = self.log.purged()?;
        Ok(snapshot.map(stored).transpose()?.filter(|found| purged <= found.meta.last_log_id))
    }

    /// Waits until this node's own log has the entry on disk.
    async fn wait_flushed(&mut self, index: u64) -> io::Result<()> {
        let flushed = self.flushed.wait_for(|flushed| flushed.is_some_and(|flushed| index <= flushed));
        flushed.await.map(drop).map_err(|_| io::Error::other("the Raft log has stopped"))
    }

    /// Applies entries once they are durable. If the last one may take long, they run on a blocking thread, because they would
    /// delay heartbeats and keepalives on an async worker.
    async fn apply_entries(&mut self, entries: Vec<DecodedEntry>) -> io::Result<()> {
        let Some(last) = entries.last() else { return Ok(()) };
        let is_long = last.has_long_apply();

        // The other members can commit an entry before this one has synced it.
        self.wait_flushed(last.entry.0.log_id.index()).await?;
        if let Some(key) = last.new_key() {
            self.begin_encrypting(key).await?;
        }
        if entries[0].is_awaited_elsewhere() {
            // Lets the commit index leave first, in case the next holder waits on a follower. Releases lead their group.
            tokio::task::yield_now().await;
        }

        let mut entries = entries.into_iter();
        while entries.len() > 0 {
            // The slot is reserved here because `write_batch` cannot wait for one. There is no receiver during shutdown,
            // or for a shadow state.
            let permit = self.notices.clone().reserve_owned().await.ok();
            if entries.as_slice()[0].trims_recent(self.machine.meta().revision) {
                self.keep_untrimmed();
            }

            let bytes;
            if is_long {
                let mut moved = self.hand_over();
                let written = tokio::task::spawn_blocking(move || {
                    moved.write_batch(&mut entries, permit).map(|bytes| (moved, entries, bytes))
                });
                (*self, entries, bytes) = written.await.map_err(io::Error::other)??;
            } else {
                bytes = self.write_batch(&mut entries, permit)?;
            }

            write_back::if_due(&self.state.current()).await?;
            if bytes >= APPLY_BYTES_MAX {
                // Events hold the written values, so large ones must not pile up in the channel.
                drop(self.notices.reserve_many(self.notices.max_capacity()).await);
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Gives a plain state its first key before the entries that follow that key are applied. So the members of a cluster that was
    /// founded with a key never have a plain row. The conversion handles every other case.
    async fn begin_encrypting(&self, key: KeyFingerprint) -> io::Result<()> {
        let state = self.state.current();
        // A standby has a key of its own.
        let is_usable = !self.data.is_standby() && self.data.keys().require([key]).is_ok();
        if is_usable && state.key_list().current().is_none() && state.can_flush() {
            tokio::task::spawn_blocking(move || state.switch_key(key)).await??;
        }
        Ok(())
    }

    /// Returns a state machine that continues in place of this one, which must apply nothing more.
    fn hand_over(&mut self) -> Self {
        // A copy lacks the caches of its original.
        let copy = self.machine.clone();
        Self {
            state: self.state.clone(),
            machine: std::mem::replace(&mut self.machine, copy),
            last_applied: self.last_applied,
            membership: self.membership.clone(),
            milestones: std::mem::take(&mut self.milestones),
            hash: self.hash,
            hash_tracker: Arc::clone(&self.hash_tracker),
            data: Arc::clone(&self.data),
            log: self.log.clone(),
            flushed: self.flushed.clone(),
            snapshots: Arc::clone(&self.snapshots),
            catch_up_tracker: Arc::clone(&self.catch_up_tracker),
            counters: Arc::clone(&self.counters),
            applied: self.applied.clone(),
            lineage: self.lineage.clone(),
            policy: self.policy.clone(),
            releases_changed: self.releases_changed.clone(),
            notices: self.notices.clone(),
        }
    }

    /// Applies entries up to [`APPLY_BYTES_MAX`] in one write, and then sends their responses in order. Returns the size of
    /// that batch.
    fn write_batch(
        &mut self,
        entries: &mut std::vec::IntoIter<DecodedEntry>,
        permit: Option<mpsc::OwnedPermit<Notice>>,
    ) -> io::Result<usize> {
        let begun = Instant::now();
        let state = self.state.current();
        let reader = LiveReader::new(&state);
        let mut time = self.machine.meta().time;
        let before = self.machine.meta().revision;
        let mut batch = self.machine.batch(&reader);
        let mut commands = Vec::with_capacity(entries.size_hint().0);
        let mut responses = Vec::with_capacity(entries.size_hint().0);
        let mut events: Vec<Event> = Vec::new();
        let mut load = ApplyLoad::default();
        let mut background_since = None;
        let mut changes_releases = false;
        let mut begins_history = false;
        let mut has_new_milestone = false;

        // A deletion of recent versions must begin a batch, so that the view that is kept for it has all earlier entries.
        while batch.bytes() < APPLY_BYTES_MAX
            && (commands.is_empty()
                || entries.as_slice().first().is_none_or(|next| !next.trims_recent(before)))
            && let Some(DecodedEntry { entry: (entry, responder), proposal }) = entries.next()
        {
            probe::report(|| RaftStep::Committed(probe::summary(&entry)));
            let command = match (&entry.payload, &proposal) {
                (Payload::Normal(bytes), Some(proposal)) => Some((proposal.time, bytes.0.len())),
                _ => None,
            };
            has_new_milestone |= self.milestones.record(Milestone::new(entry.log_id, command));
            let response = match (entry.payload, proposal) {
                (Payload::Membership(membership), _) => {
                    let members: BTreeSet<NodeId> = membership.nodes().map(|(node, _)| *node).collect();
                    batch.note_membership(&members).map_err(io::Error::other)?;
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    ApplyResponse::Nothing
                }
                (_, None) => ApplyResponse::Nothing,
                (_, Some(proposal)) => {
                    if proposal.command.class().is_background {
                        background_since.get_or_insert_with(Instant::now);
                    } else {
                        load.client_entries += 1;
                    }
                    let mut applied =
                        batch.apply(leader_of(&entry.log_id), &proposal).map_err(io::Error::other)?;
                    probe::report(|| RaftStep::Applied {
                        index: entry.log_id.index,
                        proposal: &proposal,
                        result: &applied,
                    });
                    changes_releases |=
                        matches!(applied.outcome, Ok(holdfast_core::domain::Success::Release(_)));
                    begins_history |= proposal.command.begins_history();
                    time = time.max(proposal.time);
                    commands.push(AppliedEntry {
                        events: applied.events.len(),
                        time,
                        is_own: responder.is_some(),
                    });
                    events.append(&mut applied.events);
                    ApplyResponse::Applied(Box::new(applied))
                }
            };
            self.last_applied = Some(entry.log_id);
            responses.extend(responder.map(|responder| (responder, response)));
        }

        let own_hash = batch.hash();
        let bytes = batch.bytes();
        let mut changes = batch.finish();
        lose_row(SeededBug::RowLost, &self.data, &mut changes);
        let hashing = Instant::now();
        // The hash subtracts the old rows, so it must be updated while `reader` still shows them.
        self.hash.follow(&reader, own_hash, &changes).map_err(io::Error::other)?;
        let hashed = hashing.elapsed();
        lose_row(SeededBug::RowUnwritten, &self.data, &mut changes);

        // The log id and the hash are in the same atomic write as the rows, so that a restart applies no entry twice.
        let applied =
            SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() };
        let own = [
            (APPLIED_KEY, codec::encode(&APPLIED_KEY, &applied)),
            (HASH_KEY, codec::encode(&HASH_KEY, &self.hash)),
        ];
        let milestones =
            has_new_milestone.then(|| (MILESTONES_KEY, codec::encode(&MILESTONES_KEY, &self.milestones)));
        let own = own.into_iter().chain(milestones);
        self.publish_policy();
        if bytes < INGEST_BYTES_MIN {
            state.write_behind(|add| {
                tables::for_each_row(changes, &mut *add);
                own.for_each(|(key, value)| add(&key, Some(&value)));
            })?;
        } else {
            // Ingestion needs ascending keys. Those of `own` are in order, and sort after all tables.
            state.ingest(
                tables::rows(changes).chain(own.map(|(key, value)| (key.to_vec(), Some(value.into())))),
            )?;
        }

        load.background = background_since.map(|since| since.elapsed()).unwrap_or_default();
        load.count_changes(&events);
        self.counters.applied(begun.elapsed(), hashed, load);
        if let Some(last) = self.last_applied {
            self.hash_tracker.record(last.index(), self.hash);
        }

        // The position is published after the write, so that a read that waited for it finds the rows. The responses go
        // last, so that a client that gets one finds its revision published.
        self.publish();
        if changes_releases || begins_history {
            self.releases_changed.send_replace(());
        }
        // A revision need not have an event, and keepalives and watches wait for it all the same.
        let revision = self.machine.meta().revision;
        let is_new = before < revision && !active(SeededBug::RevisionWithoutNotice);
        if let Some(permit) = permit.filter(|_| is_new || !events.is_empty()) {
            let applied = Notice::Applied { events, entries: commands, revision };
            permit.send(if begins_history { Notice::Replaced } else { applied });
        }
        for (responder, response) in responses {
            responder.send(response);
        }
        Ok(bytes)
    }
}

/// Loads the core's state machine, unless a newer build wrote the state.
pub(super) fn load_machine(state: &StateDb) -> io::Result<Machine> {
    let mut machine =
        Machine::load_up_to(&LiveReader::new(state), supported_level()).map_err(io::Error::other)?;
    check_no_newer_table(state)?;
    machine.seed_bugs(core_bugs());
    if active(SeededBug::ResultDependsOnBatch) {
        machine.seed_stale_meta();
    }
    Ok(machine)
}

/// Fails if the state has a table that this build does not know. The integrity scan would report it as damage.
fn check_no_newer_table(state: &StateDb) -> Result<(), StorageError> {
    let known = Table::ALL[Table::ALL.len() - 1].number();
    for (key, value) in state.range(&[known + 1], &[RAFT_ROWS], 1)? {
        let mut recount = Recount::default();
        recount.add(key[0], &key[1..], &value);
        if recount.is_newer() {
            let detail =
                format!("table {} is newer than {known}, the last table that this build knows", key[0]);
            return Err(StorageError::newer("load the state", state.path(), detail));
        }
    }
    Ok(())
}

/// Returns the leadership that appended an entry.
pub(super) fn leader_of(id: &LogId) -> LeaderId {
    let leader = id.committed_leader_id();
    LeaderId { term: Term(leader.term), node: leader.node_id }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFiles;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let mut entries = entries.fuse();
        while let Some(first) = entries.next().await {
            let mut batch = vec![DecodedEntry::new(first?)?];
            let mut bytes = batch[0].bytes();
            // A batch takes only the entries that are ready, so it never waits to be filled.
            while batch.len() < BATCH_ENTRIES_MAX
                && bytes < APPLY_BYTES_MAX
                && !batch.last().is_some_and(DecodedEntry::ends_batch)
                && let Some(Some(next)) = entries.next().now_or_never()
            {
                let next = DecodedEntry::new(next?)?;
                bytes += next.bytes();
                batch.push(next);
            }

            let is_full = batch.last().is_some_and(DecodedEntry::ends_batch);
            self.apply_entries(batch).await?;
            if is_full {
                // A long backlog must not keep the thread from heartbeats.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        // A flush that does not fit would take the space that the log needs. Skipping it only postpones the purge.
        let has_room = self.state.current().can_flush();
        if !force && (!has_room || self.defers_snapshot()) {
            return None;
        }
        // Waiting here blocks applying, so an optional build is skipped while another one is running.
        let source = self.snapshot_source();
        if force { Some(source.builder().await) } else { source.try_builder() }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.snapshot_source().builder().await
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, files: SnapshotFiles) -> Result<(), io::Error> {
        self.log.wait_synced().await?;

        let store = Arc::clone(&self.snapshots);
        let data = Arc::clone(&self.data);
        let (installed, snapshot) = tokio::task::spawn_blocking(move || {
            let snapshot = files.into_local(&store)?;
            // The trial load keeps the data directory from switching to a state that this build cannot read.
            let state = SnapshotStore::install(&snapshot, &data, |state| load_machine(state).map(drop));
            state.map(|state| (state, snapshot)).map_err(io::Error::other)
        })
        .await
        .map_err(io::Error::other)??;
        let contained = meta_of(snapshot.meta())?;
        if contained != *meta {
            return Err(io::Error::other("snapshot contents do not match the metadata from the sender"));
        }

        self.switch_to(installed.into())?;
        self.counters.snapshot_installed();
        probe::report(|| RaftStep::SnapshotInstalled { index: self.last_applied.map_or(0, |id| id.index) });
        tracing::info!(last = self.last_applied.map(|id| id.index()), "installed snapshot");
        // The receiver is gone only during shutdown.
        let _ = self.notices.send(Notice::Replaced).await;
        Ok(())
    }

    /// Blocks applying, so files are verified only at startup. Later damage is detected when the snapshot is sent.
    async fn get_current_snapshot(&mut self) -> Result<Option<StoredSnapshot>, io::Error> {
        let found = self.usable_snapshot().await?;
        let purged = self.log.purged()?;
        if found.is_some() || purged.is_none() || self.last_applied < purged {
            return Ok(found);
        }
        // No snapshot reaches the start of the log, for instance because it was removed for its space. The flushed state does.
        let may_be_damaged = self.snapshots.newest().is_some();
        let made = self.get_snapshot_builder().await.build(Flush::Never).await?;
        if may_be_damaged {
            // It has taken over the checksums of the files that it shares with the older one.
            made.mark_unverified();
            let checked = Arc::clone(&made);
            if let Err(error) = tokio::task::spawn_blocking(move || checked.verify_once()).await? {
                tracing::warn!(%error, "ignoring damaged snapshot");
                return Ok(None);
            }
        }
        stored(made).map(Some)
    }
}
