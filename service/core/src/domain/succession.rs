//! Succession: the clusters that this one has replaced, and the one that replaces it.
//!
//! ```text
//!   the primary's log:    … ─ HandOver                 it is retired for good, and names its only successor
//!   the successor's log:  … ─ HandOver ─ TakeOver ─ …  the same state goes on under another cluster id
//! ```
//!
//! A forced takeover has no handover before it. It ends all sessions, as a restore does, and the handover follows as soon as
//! the old cluster can be reached.

use std::cmp::Ordering;
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::Requester;
use crate::domain::entry::Entry;
use crate::domain::restore::RestoreProgress;
use crate::domain::tables::record;
use crate::domain::{
    Fault, KeyFingerprint, Lineage, OperatingState, Outcome, Rejection, RestoreKind, SessionSpec, Success,
    Table, Tables, View,
};
use crate::limits::{PREDECESSORS_MAX, STANDBYS_MAX};
use crate::{LogTime, NodeId, Revision};

/// The start of a name that stands for the successors of one cluster below a revision.
const RIVALS: &str = "below.";

/// The row of [`Table::Succession`]. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// The clusters that this one has replaced, the newest first. The first is the one whose state it has.
    pub predecessors: Vec<Predecessor>,
    /// The cluster that replaces this one. Invariant: this one is then retired.
    pub successor: Option<Successor>,
    /// The standbys that have followed the log, the most recently seen first. Each may have been promoted since.
    pub standbys: Vec<KnownStandby>,
    /// The limit of a new session's TTL plus lock delay.
    pub lease_ms_max: Option<u64>,
    /// The revisions that each restored copy could read, the newest first. The ones between them belong to lost writes.
    pub inherited: Vec<RangeInclusive<Revision>>,
}

/// A cluster that was replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    pub cluster_id: String,
    pub replacement: Replacement,
    pub contact: Contact,
    /// The first revision of the cluster that has replaced it without a handover. A restore before 0.5.0 has recorded none.
    pub outranked_below: Option<Revision>,
}

/// All that a later cluster needs to retire a replaced one, so that it depends on no flag of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// The API URLs at which a standby has followed that cluster.
    pub endpoints: Vec<String>,
    /// The CAs of their certificates, in PEM.
    pub ca: Option<String>,
    /// The name in those certificates.
    pub tls_name: Option<String>,
    /// The secret of that standby's [`RetireRight`]. Backups may have it, because it retires only what is replaced already.
    pub secret: Option<String>,
}

/// The right of an administrator's standby to retire the cluster with a secret, which it reveals only at its takeover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetireRight {
    /// A digest of the secret.
    pub digest: String,
    /// The administrator. The right ends with that one's credential or role.
    pub holder: Requester,
}

impl Predecessor {
    /// Returns the end of the name for its outranked successors. Its id would make that name too long.
    fn rival_suffix(&self) -> String {
        format!(".{:08x}", crc32c::crc32c(self.cluster_id.as_bytes()))
    }
}

/// The way in which a cluster was replaced. Add variants only at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replacement {
    /// It was retired first, so its successor has all of its sessions and writes.
    Planned,
    /// A standby has taken over by force.
    Forced,
    /// A copy was restored. Without `outranked_below`, that can have been a drill, so the cluster may be meant to go on.
    Restored,
}

/// A standby that has followed the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownStandby {
    pub node: NodeId,
    /// Its API address. Other standbys send their tokens there, so only an administrator can name one.
    pub api: Option<String>,
    pub right: Option<RetireRight>,
    /// A recent time at which it followed.
    pub seen: LogTime,
}

/// A cluster that replaces another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    pub cluster_id: String,
    /// Its first node.
    pub node: NodeId,
    /// The API address of that node, if that is known before it starts.
    pub api: Option<String>,
    /// Whether that node is a standby that still needs this cluster's log, and takes over when it has applied the handover.
    pub is_waiting: bool,
    /// Whether it has taken over by force, and so may lack writes of this cluster.
    pub is_forced: bool,
}

/// A step of a succession. Add variants only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SuccessionCommand {
    HandOver(HandOver),
    TakeOver(TakeOver),
    /// Records that a standby follows the log.
    NoteStandby {
        node: NodeId,
        api: Option<String>,
        right: Option<RetireRight>,
    },
    /// Sets or removes the limit of new leases.
    LimitLeases {
        ms: Option<u64>,
    },
}

/// Retires the cluster for good, and names its successor. It succeeds for only one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandOver {
    pub successor: Successor,
    /// Whether it may retire an active cluster, which needs an administrator.
    pub may_retire: bool,
    /// The revision that the cluster must have, if the successor is a copy that follows no log.
    pub revision: Option<Revision>,
}

/// Continues the state as another cluster. A standby appends it to its own log, and with it a membership of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOver {
    pub cluster_id: String,
    /// The standby.
    pub node: NodeId,
    /// The key that encrypts its files.
    pub key: Option<KeyFingerprint>,
    /// Present unless the cluster has handed over to that standby.
    pub forced: Option<NewHistory>,
    /// The way to the old cluster.
    pub contact: Contact,
}

/// The start of a successor that may lack writes and sessions of its predecessor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewHistory {
    pub history_id: u64,
    /// Its first revision, above all that the predecessor can have issued.
    pub revision: Revision,
    /// The length of its quiet period.
    pub quiet_ms: u64,
}

/// The reason why a step of a succession, or a lease, was rejected. Add variants only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SuccessionRejection {
    #[error("this cluster has a successor, cluster {0}, and never serves again")]
    HasSuccessor(String),
    #[error("this cluster is not retired, or has changed since it was copied")]
    NotRetired,
    #[error("that node is not the successor of this cluster")]
    NoHandover,
    #[error("the TTL plus the lock delay must be at most {0} ms in this cluster")]
    LeaseTooLong(u64),
}

impl Succession {
    /// Returns whether the sessions of that cluster have gone on into this one.
    #[must_use]
    pub fn continues(&self, cluster_id: &str) -> bool {
        let mut kept = self
            .predecessors
            .iter()
            .take_while(|predecessor| predecessor.replacement == Replacement::Planned);
        kept.any(|predecessor| predecessor.cluster_id == cluster_id)
    }

    /// Returns the first revision of this cluster's history, if that has begun by replacing another. Of two rivals, the one with the
    /// higher rank stays, because its fencing tokens are the higher ones.
    #[must_use]
    pub fn rank(&self) -> Option<Revision> {
        self.predecessors.iter().filter_map(|old| old.outranked_below).max()
    }

    /// Returns the names of all that this cluster has replaced, the newest first. Besides the ids, one name stands for the other
    /// successors of a cluster that did not hand over: they may have begun unnoticed, so their ids are unknown.
    pub fn replaced_names(&self) -> impl Iterator<Item = String> {
        self.predecessors.iter().flat_map(|old| {
            let rivals = old
                .outranked_below
                .and(self.rank())
                .map(|below| format!("{RIVALS}{below}{}", old.rival_suffix()));
            std::iter::once(old.cluster_id.clone()).chain(rivals)
        })
    }

    /// Returns whether such a name for other successors includes this cluster, which is at this revision.
    #[must_use]
    pub fn is_outranked_by(&self, name: &str, revision: Revision) -> bool {
        let Some(rest) = name.strip_prefix(RIVALS) else { return false };
        self.predecessors.iter().any(|old| {
            let below = rest.strip_suffix(&old.rival_suffix()).and_then(|below| below.parse().ok());
            below.is_some_and(|below| self.rank().unwrap_or(revision) < Revision::new(below))
        })
    }

    /// Compares this cluster, at `revision`, with `rival`, which has replaced `old` and has the rank `rival_rank`. The lesser one
    /// must end. Returns `None` if this is no successor of `old`.
    #[must_use]
    pub fn compare(
        &self,
        rival: &str,
        old: &str,
        rival_rank: Revision,
        revision: Revision,
    ) -> Option<Ordering> {
        let find = |cluster_id: &str| self.predecessors.iter().find(|it| it.cluster_id == cluster_id);
        let shared = find(old)?;
        // It has no address at which it could retire its rival.
        let is_mute = shared.replacement == Replacement::Restored && shared.outranked_below.is_none();
        if is_mute && find(rival).is_none() {
            return Some(Ordering::Less);
        }
        Some(self.rank().unwrap_or(revision).cmp(&rival_rank))
    }

    /// Returns the successor, if this node is to take over as that.
    #[must_use]
    pub fn planned_for(&self, node: NodeId) -> Option<&Successor> {
        self.successor.as_ref().filter(|successor| successor.is_waiting && successor.node == node)
    }

    fn add_standby(&mut self, standby: KnownStandby) {
        self.standbys.retain(|other| other.node != standby.node);
        self.standbys.insert(0, standby);
        self.standbys.truncate(STANDBYS_MAX);
    }

    fn add_predecessor(&mut self, predecessor: Predecessor) {
        self.predecessors.retain(|other| other.cluster_id != predecessor.cluster_id);
        // A cluster that has handed over needs to hear only from its own successor.
        for earlier in self.predecessors.iter_mut().filter(|it| it.replacement == Replacement::Planned) {
            earlier.contact = Contact::default();
        }
        self.predecessors.insert(0, predecessor);
        self.predecessors.truncate(PREDECESSORS_MAX);
    }

    /// Adds a predecessor of other data as the oldest. The latest record prevails: it has the way to retire that cluster.
    fn keep_predecessor(&mut self, kept: &Predecessor) {
        let prevails = |known: &Predecessor| {
            (kept.replacement == Replacement::Forced || kept.outranked_below.is_some())
                && kept.outranked_below >= known.outranked_below
        };
        match self.predecessors.iter_mut().find(|known| known.cluster_id == kept.cluster_id) {
            Some(known) if prevails(known) => known.clone_from(kept),
            Some(_) => {}
            None => self.predecessors.push(kept.clone()),
        }
        self.predecessors.truncate(PREDECESSORS_MAX);
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns the cluster's predecessors and successor.
    pub fn succession(&self) -> Result<Succession, Fault> {
        Ok(record::read(self.tables(), Table::Succession, &[])?.unwrap_or_default())
    }

    /// Returns whether a revision lies between a restored copy and the history that began with it, so that its writes are unknown.
    pub(crate) fn is_lost(&self, revision: Revision) -> Result<bool, Fault> {
        if self.current_meta()?.compacted_revision <= revision {
            return Ok(false);
        }
        let inherited = self.succession()?.inherited;
        let is_recorded = inherited.last().is_some_and(|oldest| *oldest.start() <= revision);
        Ok(is_recorded && !inherited.iter().any(|revisions| revisions.contains(&revision)))
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn succeed(&mut self, command: &SuccessionCommand) -> Result<Outcome, Fault> {
        match command {
            SuccessionCommand::HandOver(handover) => return self.hand_over(handover),
            SuccessionCommand::TakeOver(takeover) => return self.take_over(takeover),
            SuccessionCommand::NoteStandby { node, api, right } => {
                let standby = KnownStandby {
                    node: *node,
                    api: api.clone(),
                    right: right.clone(),
                    seen: self.meta.time,
                };
                self.change_succession(|succession| succession.add_standby(standby))?;
            }
            SuccessionCommand::LimitLeases { ms } => {
                self.change_succession(|succession| succession.lease_ms_max = *ms)?;
            }
        }
        Ok(Ok(Success::Done))
    }

    fn hand_over(
        &mut self,
        HandOver { successor, may_retire, revision }: &HandOver,
    ) -> Result<Outcome, Fault> {
        if self.succession.successor.as_ref().is_some_and(|named| named.node == successor.node) {
            // A standby that repeats its request has chosen another cluster id, and the first one stays. One that has taken over
            // reports what it has become.
            if !successor.is_waiting {
                self.change_succession(|succession| succession.successor = Some(successor.clone()))?;
            }
            return Ok(Ok(Success::Done));
        }
        if let Some(rejection) = self.check_no_successor() {
            return Ok(Err(rejection));
        }
        let has_changed = revision.is_some_and(|revision| revision != self.meta.revision);
        if has_changed || !(*may_retire || self.operating.is_retired) {
            return Ok(Err(Rejection::Succession(SuccessionRejection::NotRetired)));
        }
        self.set_operating_state(OperatingState { is_retired: true, ..*self.operating })?;
        self.change_succession(|succession| succession.successor = Some(successor.clone()))?;
        Ok(Ok(Success::Done))
    }

    fn take_over(&mut self, takeover: &TakeOver) -> Result<Outcome, Fault> {
        let TakeOver { cluster_id, node, key, forced, contact } = takeover;
        if let Some(NewHistory { history_id, revision, quiet_ms }) = *forced {
            let revision = revision.max(self.meta.revision.next());
            self.rename_cluster(cluster_id, Replacement::Forced, contact, None, revision)?;
            let lineage = Lineage {
                cluster_id: cluster_id.clone(),
                history_id,
                revision,
                member: *node,
                also_replaces: None,
                earlier: Vec::new(),
            };
            let mut progress = RestoreProgress::default();
            while self.restore_step(RestoreKind::Takeover, &lineage, &mut progress)? {
                // No watch continues across the takeover.
                self.events.clear();
            }
            self.events.clear();
            let quiet_until = self.meta.time.after_ms(quiet_ms);
            self.set_operating_state(OperatingState { is_retired: false, quiet_until })?;
        } else if self.succession.planned_for(*node).is_some() {
            self.rename_cluster(cluster_id, Replacement::Planned, contact, None, self.meta.revision)?;
            self.set_operating_state(OperatingState { is_retired: false, ..*self.operating })?;
        } else {
            return Ok(Err(Rejection::Succession(SuccessionRejection::NoHandover)));
        }
        self.change_succession(|succession| succession.standbys.retain(|standby| standby.node != *node))?;
        self.set_encryption_key(*key)?;
        Ok(Ok(Success::Done))
    }

    /// Gives the store the id of a successor, and records the clusters that it replaces: the store's own, a successor that
    /// was named before, and `other`.
    pub(crate) fn rename_cluster(
        &mut self,
        cluster_id: &str,
        replacement: Replacement,
        contact: &Contact,
        other: Option<&str>,
        first_revision: Revision,
    ) -> Result<(), Fault> {
        let former = self.meta.cluster_id.replace(cluster_id.to_owned());
        let Some(former) = former.filter(|former| former != cluster_id) else { return Ok(()) };
        self.change_succession(|succession| {
            let named = succession.successor.take().map(|named| named.cluster_id);
            for given_up in named.into_iter().chain(other.map(str::to_owned)).filter(|id| id != cluster_id) {
                let replacement = if replacement == Replacement::Forced {
                    Replacement::Forced
                } else {
                    Replacement::Restored
                };
                succession.add_predecessor(Predecessor {
                    cluster_id: given_up,
                    replacement,
                    contact: Contact::default(),
                    outranked_below: None,
                });
            }
            succession.add_predecessor(Predecessor {
                cluster_id: former,
                replacement,
                contact: contact.clone(),
                outranked_below: (replacement == Replacement::Forced).then_some(first_revision),
            });
        })
    }

    /// Records the predecessors of the data that a restore replaces.
    pub(crate) fn keep_predecessors(&mut self, earlier: &[Predecessor]) -> Result<(), Fault> {
        if earlier.is_empty() {
            return Ok(());
        }
        // A cluster that has handed over never serves again.
        let kept = earlier.iter().filter(|old| old.replacement != Replacement::Planned);
        self.change_succession(|succession| kept.for_each(|old| succession.keep_predecessor(old)))
    }

    /// Records the revisions of a copy that is about to begin a new history.
    pub(crate) fn inherit_revisions(&mut self) -> Result<(), Fault> {
        let revisions = self.meta.compacted_revision..=self.meta.revision;
        self.change_succession(|succession| {
            succession.inherited.insert(0, revisions);
            succession.inherited.truncate(PREDECESSORS_MAX);
        })
    }

    /// Forgets the predecessors, so that neither a client nor a node takes this cluster for a successor.
    pub(crate) fn forget_predecessors(&mut self) -> Result<(), Fault> {
        self.change_succession(|succession| succession.predecessors.clear())
    }

    /// Forgets the standbys, which follow another log than that of a restored store.
    pub(crate) fn forget_standbys(&mut self) -> Result<(), Fault> {
        if self.succession.standbys.is_empty() {
            return Ok(());
        }
        self.change_succession(|succession| succession.standbys.clear())
    }

    /// Returns a rejection if the cluster has a successor.
    pub(crate) fn check_no_successor(&self) -> Option<Rejection> {
        let successor = self.succession.successor.as_ref()?;
        Some(Rejection::Succession(SuccessionRejection::HasSuccessor(successor.cluster_id.clone())))
    }

    /// Returns a rejection if a new session could outlast the quiet period of a successor.
    pub(crate) fn check_lease(&self, spec: &SessionSpec) -> Option<Rejection> {
        let max = self.succession.lease_ms_max.filter(|max| *max < spec.exclusion_ms())?;
        Some(Rejection::Succession(SuccessionRejection::LeaseTooLong(max)))
    }

    fn change_succession(&mut self, change: impl FnOnce(&mut Succession)) -> Result<(), Fault> {
        change(Arc::make_mut(self.succession));
        let row = Some(Succession::clone(self.succession)).filter(|row| *row != Succession::default());
        self.set_row(Table::Succession, Vec::new(), row)
    }
}
