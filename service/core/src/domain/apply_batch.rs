//! A batch of entries. They see each other's writes, and nothing reaches the tables before
//! `finish`.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::access::Policy;
use crate::domain::entry::Entry;
use crate::domain::machine::{Machine, OldestTimes};
use crate::domain::shortcuts::Shortcuts;
use crate::domain::tables::overlay::Overlay;
use crate::domain::{
    Applied, Changes, Fault, Meta, OperatingState, Proposal, StateHash, Succession, Table, Tables,
    tables::key,
};
use crate::{LeaderId, NodeId, Revision};

use serde::{Deserialize, Serialize};

/// A batch of entries being applied. Neither outcomes nor state depend on batch boundaries.
#[derive(Debug)]
pub struct Batch<'a, T> {
    pub(crate) machine: &'a mut Machine,
    pub(crate) rows: Overlay<'a, T>,
    pub(crate) meta: Meta,
    /// Copied at the first change.
    pub(crate) policy: Arc<Policy>,
    pub(crate) operating: OperatingState,
    /// Copied at the first change.
    pub(crate) succession: Arc<Succession>,
    pub(crate) oldest: OldestTimes,
    pub(crate) shortcuts: Shortcuts,
}

/// A former member. Its id is rejected permanently.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovedNode {
    /// The store's revision when it was removed.
    pub(crate) revision: Revision,
}

impl<'a, T: Tables> Batch<'a, T> {
    /// Applies one entry. `leader` is the leadership in the entry's log id.
    ///
    /// # Errors
    /// [`Fault`] if the store cannot continue. The batch must then be dropped, because it may hold
    /// a partly applied entry.
    pub fn apply(&mut self, leader: LeaderId, proposal: &Proposal) -> Result<Applied, Fault> {
        // This is a fault and not a rejection, because members with a newer build do apply the entry.
        proposal.level.check(self.machine.supported)?;
        self.entry().run(leader, proposal)
    }

    /// Starts a new entry in this batch.
    pub(crate) fn entry(&mut self) -> Entry<'_, 'a, T> {
        Entry {
            rows: &mut self.rows,
            meta: &mut self.meta,
            policy: &mut self.policy,
            operating: &mut self.operating,
            succession: &mut self.succession,
            oldest: &mut self.oldest,
            shortcuts: &mut self.shortcuts,
            events: Vec::new(),
            unsettled: BTreeSet::new(),
            bugs: self.machine.bugs,
            stale_meta: (cfg!(debug_assertions) && self.machine.checks_stale_meta)
                .then_some(&self.machine.meta),
        }
    }

    /// Records a membership. Previous members that are not in it are marked as permanently removed.
    /// `members` has all nodes, including learners and both halves of a joint configuration.
    pub fn note_membership(&mut self, members: &BTreeSet<NodeId>) -> Result<(), Fault> {
        for id in &self.meta.members - members {
            self.entry().advertise(id, None);
            let key = key::node(id);
            if self.rows.read::<RemovedNode>(Table::RemovedNode, &key)?.is_none() {
                self.rows.put(Table::RemovedNode, key, &RemovedNode { revision: self.meta.revision });
            }
        }
        self.meta.members.clone_from(members);
        Ok(())
    }

    /// Returns the contribution to the state hash of the writes that the batch itself overwrote.
    /// [`StateHash::follow`] adds the rest.
    #[must_use]
    pub const fn hash(&self) -> StateHash {
        self.rows.hash()
    }

    /// Returns the bytes of the rows that the batch has written, and of those that it has read one by one. Its memory and
    /// its duration grow with them.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.rows.bytes()
    }

    /// Returns all changed rows, which must be written atomically together with the log index.
    #[must_use]
    pub fn finish(mut self) -> Changes {
        if self.meta != self.machine.meta {
            self.rows.put_meta(&self.meta);
        }
        self.machine.meta = self.meta;
        self.machine.policy = self.policy;
        self.machine.operating = self.operating;
        self.machine.succession = self.succession;
        self.machine.shortcuts = self.shortcuts;
        self.machine.oldest = self.oldest;
        self.machine.low_water_marks.clone_from(self.rows.low_water_marks());
        self.rows.into_changes()
    }
}
