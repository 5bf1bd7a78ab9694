//! Reads the data of a stopped node without starting Raft, so that a new cluster can begin with it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use holdfast_core::access::{AccessChange, Kind};
use holdfast_core::domain::{
    Change, Command, OperatingCommand, Proposal, SessionSpec, Succession, SuccessionCommand, Successor,
};
use holdfast_core::{Member, Revision};
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::state_db::StateDb;
use holdfast_storage::sticky_error::StorageError;

use crate::health::hash_tracker::{is_marked_inconsistent, verify_rows};
use crate::replication::log_store::LogStore;
use crate::start::{OpenedStores, open};
use crate::state_machine::{applied_row, leader_of, load_machine};
use crate::tables::{self, LiveReader, RAFT_ROWS};
use crate::types::{Entry, LogId, Payload};
use crate::{EntryId, OldLeases, StartError, old_leases, stored_policy};

/// The rows that are copied with one write.
const COPY_BYTES: usize = 1 << 20;

/// The facts about a cluster that a new one needs, if it replaces that cluster's data.
#[derive(Debug)]
pub struct Legacy {
    pub leases: OldLeases,
    pub succession: Succession,
    pub revision: Revision,
}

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
        // Each is written by itself, because one entry can change far more than its size.
        self.visit_unapplied(|entry| {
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
            Ok(target.write(tables::rows(batch.finish()))?)
        })
    }

    /// Returns the voters of its newest membership. During a change, those are the old and the new ones.
    pub fn voters(&self) -> io::Result<Vec<Member>> {
        let mut newest = applied_row(|key| self.state.get(key))?.last_membership.membership().clone();
        self.visit_unapplied(|entry| {
            if let Payload::Membership(membership) = entry.payload {
                newest = membership;
            }
            Ok(())
        })?;
        Ok(newest.voter_ids().filter_map(|voter| newest.get_node(&voter).cloned()).collect())
    }

    /// Returns the successor that its cluster has named, also if only its log has that.
    pub fn successor(&self) -> io::Result<Option<Successor>> {
        let mut successor = load_machine(&self.state)?.succession().successor.clone();
        for command in self.unapplied_succession()? {
            if let SuccessionCommand::HandOver(handover) = command {
                successor.get_or_insert(handover.successor);
            } else if let SuccessionCommand::TakeOver(_) = command {
                successor = None;
            }
        }
        Ok(successor)
    }

    /// Returns whether its cluster is retired, also if only its log has that.
    pub fn is_retired(&self) -> io::Result<bool> {
        let mut is_retired = load_machine(&self.state)?.operating_state().is_retired;
        self.visit_unapplied(|entry| {
            let Payload::Normal(proposal) = entry.payload else { return Ok(()) };
            let command = Proposal::decode(&proposal.0).map_err(io::Error::other)?.command;
            let serves_again = matches!(
                command,
                Command::Operate(OperatingCommand::Resume)
                    | Command::Succession(SuccessionCommand::TakeOver(_))
            );
            is_retired = command.retires() || (is_retired && !serves_again);
            Ok(())
        })?;
        Ok(is_retired)
    }

    /// Returns the API addresses of the standbys that have followed its cluster.
    pub fn standby_addresses(&self) -> io::Result<BTreeSet<String>> {
        let known = load_machine(&self.state)?.succession().standbys.clone();
        let mut addresses: BTreeSet<_> = known.into_iter().filter_map(|standby| standby.api).collect();
        for command in self.unapplied_succession()? {
            if let SuccessionCommand::NoteStandby { api, .. } = command {
                addresses.extend(api);
            }
        }
        Ok(addresses)
    }

    /// Returns the succession commands that only its log has.
    fn unapplied_succession(&self) -> io::Result<Vec<SuccessionCommand>> {
        let mut commands = Vec::new();
        self.visit_unapplied(|entry| {
            let Payload::Normal(proposal) = entry.payload else { return Ok(()) };
            let proposal = Proposal::decode(&proposal.0).map_err(io::Error::other)?;
            if let Command::Succession(command) = proposal.command {
                commands.push(command);
            }
            Ok(())
        })?;
        Ok(commands)
    }

    /// Returns the legacy of its state, with the changes that only its log has. It changes neither.
    pub fn legacy(&self) -> io::Result<Legacy> {
        let mut machine = load_machine(&self.state)?;
        let reader = LiveReader::new(&self.state);
        let mut batch = machine.batch(&reader);
        let mut created = BTreeMap::new();
        let mut noted = None;
        self.visit_unapplied(|entry| {
            let Payload::Normal(proposal) = entry.payload else { return Ok(()) };
            let proposal = Proposal::decode(&proposal.0).map_err(io::Error::other)?;
            if let Command::NoteLease(lease) = &proposal.command {
                noted = noted.take().max(Some((lease.lease_ms, lease.name.clone())));
            }
            for event in batch.apply(leader_of(&entry.log_id), &proposal).map_err(io::Error::other)?.events {
                if let Change::SessionCreated { id, ttl_ms, .. } = event.change {
                    created.insert(id, spec_of(proposal.command.inner(), ttl_ms));
                } else if let Change::SessionEnded { id, .. } = event.change {
                    created.remove(&id);
                }
            }
            Ok(())
        })?;
        drop(batch.finish());
        let succession = Succession::clone(machine.succession());
        let logged = OldLeases {
            longest: created.iter().map(|(id, spec)| OldLeases::of_session(id, spec)).chain(noted).max(),
            is_recorded: false,
            quiet_ms: machine.operating_state().quiet_until.ms_since(machine.meta().time),
            lease_ms_max: succession.lease_ms_max,
        };
        let leases = old_leases(&self.state)?.with(logged);
        Ok(Legacy { leases, succession, revision: machine.meta().revision })
    }

    /// Visits the entries of its log that its state lacks.
    fn visit_unapplied(&self, visit: impl FnMut(Entry) -> io::Result<()>) -> io::Result<()> {
        visit_after(&self.log, self.applied, visit)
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

/// Returns whether the policy in the state of a stopped node, or in its log, has a binding.
pub fn has_bindings(data: &DataDir) -> Result<bool, StartError> {
    let OpenedStores { log, state, .. } = open(data)?;
    let state = state.current();
    let policy = stored_policy(&state).map_err(StartError::Load)?;
    let mut names =
        BTreeSet::from_iter(policy.records(Kind::Binding).map(|stored| stored.record.name.clone()));
    // The state is behind the start of the log if the node stopped while it installed a snapshot.
    let applied = applied_row(|key| state.get(key))?.last_log_id.max(log.purged().map_err(StartError::Load)?);
    let follow_bindings = |entry: Entry| {
        let Payload::Normal(proposal) = entry.payload else { return Ok(()) };
        let command = Proposal::decode(&proposal.0).map_err(io::Error::other)?.command;
        let Command::Access(change) = command.inner() else { return Ok(()) };
        match change {
            AccessChange::Put(record) if record.kind() == Kind::Binding => {
                names.insert(record.name.clone());
            }
            AccessChange::Delete { kind: Kind::Binding, name } => {
                names.remove(name);
            }
            AccessChange::Put(_) | AccessChange::Delete { .. } | AccessChange::SetKeys { .. } => {}
        }
        Ok(())
    };
    visit_after(&log, applied, follow_bindings).map_err(StartError::Load)?;
    Ok(!names.is_empty())
}

fn visit_after(
    log: &LogStore,
    applied: Option<LogId>,
    mut visit: impl FnMut(Entry) -> io::Result<()>,
) -> io::Result<()> {
    let mut next = applied.map_or(0, |id| id.index + 1);
    loop {
        let entries = log.read(next, u64::MAX)?;
        if entries.is_empty() {
            return Ok(());
        }
        for entry in entries {
            if entry.log_id.index != next || Some(entry.log_id) <= applied {
                return Err(io::Error::other(format!("log entry {next} does not follow the state")));
            }
            visit(entry)?;
            next += 1;
        }
    }
}

/// Returns the parameters of a session that a command has created.
fn spec_of(command: &Command, ttl_ms: u64) -> SessionSpec {
    if let Command::CreateSession { spec, .. } = command {
        spec.clone()
    } else {
        SessionSpec::with_ttl(ttl_ms)
    }
}
