//! Reads the data of a stopped node without starting Raft, so that a new cluster can begin with it.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use holdfast_core::Revision;
use holdfast_core::domain::Proposal;
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::state_db::StateDb;
use holdfast_storage::sticky_error::StorageError;

use crate::health::hash_tracker::{is_marked_inconsistent, verify_rows};
use crate::replication::log_store::LogStore;
use crate::start::{OpenedStores, open};
use crate::state_machine::{applied_row, leader_of, load_machine};
use crate::tables::{self, LiveReader, RAFT_ROWS};
use crate::types::{LogId, Payload};
use crate::{EntryId, StartError};

/// The rows that are copied with one write.
const COPY_BYTES: usize = 1 << 20;

/// The open log and state of a stopped node.
pub struct StoppedNode {
    log: LogStore,
    state: Arc<StateDb>,
    /// The last entry in the state.
    applied: Option<LogId>,
    /// The last entry in the log or the state.
    pub last_entry: Option<EntryId>,
    /// The revision of the state. The log can have later ones.
    pub revision: Revision,
}

impl StoppedNode {
    /// Opens the databases, and verifies the state.
    pub fn open(data: &DataDir) -> Result<Self, StartError> {
        let OpenedStores { log, state, .. } = open(data)?;
        let state = state.current();
        let damaged = |detail: &str| StartError::State(StorageError::Damaged { detail: detail.to_owned() });
        if is_marked_inconsistent(&state)? || state.read(|view| verify_rows(view, || true))? == Some(false) {
            return Err(damaged("the state differs from that of its cluster"));
        }
        let applied = applied_row(|key| state.get(key))?.last_log_id;
        if applied < log.purged().map_err(StartError::Load)? {
            let why = "the node stopped while it installed a snapshot; start and stop it once";
            return Err(StartError::Load(io::Error::other(why)));
        }
        let last_entry = log.last().map_err(StartError::Load)?.max(applied).map(EntryId::of);
        let revision = load_machine(&state).map_err(StartError::Load)?.meta().revision;
        Ok(Self { log, state, applied, last_entry, revision })
    }

    /// Fills an empty state with this node's, and applies its whole log. The node cannot know which of its last entries were
    /// committed, and any of them may have been acknowledged.
    pub fn copy_to(&self, target: &StateDb) -> io::Result<()> {
        self.copy_rows(target)?;
        let mut machine = load_machine(target)?;
        let mut next = self.applied.map_or(0, |id| id.index + 1);
        loop {
            let entries = self.log.read(next, u64::MAX)?;
            if entries.is_empty() {
                return Ok(());
            }
            // Each is written by itself, because one entry can change far more than its size.
            for entry in entries {
                if entry.log_id.index != next || Some(entry.log_id) <= self.applied {
                    return Err(io::Error::other(format!("log entry {next} does not follow the state")));
                }
                let reader = LiveReader::new(target);
                let mut batch = machine.batch(&reader);
                match entry.payload {
                    Payload::Blank => {}
                    Payload::Membership(membership) => {
                        let members: BTreeSet<_> = membership.nodes().map(|(node, _)| *node).collect();
                        batch.note_membership(&members).map_err(io::Error::other)?;
                    }
                    Payload::Normal(proposal) => {
                        let proposal = Proposal::decode(&proposal.0).map_err(io::Error::other)?;
                        drop(batch.apply(leader_of(&entry.log_id), &proposal).map_err(io::Error::other)?);
                    }
                }
                target.write(tables::rows(batch.finish()))?;
                next += 1;
            }
        }
    }

    fn copy_rows(&self, target: &StateDb) -> Result<(), StorageError> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut written = Ok(());
        let visit = |key: &[u8], value: &[u8]| {
            bytes += key.len() + value.len();
            rows.push((key.to_vec(), Some(value.to_vec())));
            if bytes >= COPY_BYTES {
                bytes = 0;
                written = target.write(rows.drain(..));
            }
            if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        self.state.read(|view| view.sweep(&[RAFT_ROWS], visit))?;
        written.and_then(|()| target.write(rows))
    }
}
