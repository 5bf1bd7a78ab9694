//! A batch of entries: they see each other's writes, and nothing reaches the tables before `finish`.

use std::collections::BTreeSet;

use crate::domain::entry::Entry;
use crate::domain::machine::{Machine, Oldest};
use crate::domain::overlay::Overlay;
use crate::domain::{Applied, Changes, Fault, Meta, Proposal, StateHash, Table, Tables, key};
use crate::{LeaderId, NodeId, Revision};

use serde::{Deserialize, Serialize};

/// Entries being applied. Neither outcomes nor state depend on where batches begin and end.
#[derive(Debug)]
pub struct Batch<'a, T> {
    pub(crate) machine: &'a mut Machine,
    pub(crate) rows: Overlay<'a, T>,
    pub(crate) meta: Meta,
    pub(crate) oldest: Oldest,
}

/// A node that was a member once. Its id is refused for ever.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovedNode {
    /// The store's revision when it was removed.
    pub(crate) revision: Revision,
}

impl<'a, T: Tables> Batch<'a, T> {
    /// Applies one entry; `leader` is the leadership that the log gives for it.
    ///
    /// # Errors
    /// [`Fault`] when the store cannot go on. The batch must then be dropped: it may hold half of the entry.
    pub fn apply(&mut self, leader: LeaderId, proposal: &Proposal) -> Result<Applied, Fault> {
        proposal.level.check(self.machine.supported)?;
        self.entry().run(leader, proposal)
    }

    /// An entry of this batch that has done nothing yet.
    pub(crate) fn entry(&mut self) -> Entry<'_, 'a, T> {
        Entry {
            rows: &mut self.rows,
            meta: &mut self.meta,
            oldest: &mut self.oldest,
            events: Vec::new(),
            unsettled: BTreeSet::new(),
            bugs: self.machine.bugs,
        }
    }

    /// Remembers a membership: who was a member before and is none in it is removed for ever. `members` are all of its
    /// nodes, learners and both halves of a joint membership included.
    ///
    /// # Errors
    /// As [`Batch::apply`].
    pub fn note_membership(&mut self, members: &BTreeSet<NodeId>) -> Result<(), Fault> {
        for id in self.meta.members.difference(members) {
            let key = key::removed_node(*id);
            if self.rows.read::<RemovedNode>(Table::RemovedNode, &key)?.is_none() {
                self.rows.put(Table::RemovedNode, key, &RemovedNode { revision: self.meta.revision });
            }
        }
        self.meta.members.clone_from(members);
        Ok(())
    }

    /// What the batch adds to the hash of the state by writes that it overwrote itself; [`StateHash::follow`] takes in the rest.
    #[must_use]
    pub const fn hash(&self) -> StateHash {
        self.rows.hash()
    }

    /// All rows that the batch changed, to be written at once together with the log index.
    #[must_use]
    pub fn finish(mut self) -> Changes {
        if self.meta != self.machine.meta {
            self.rows.put_meta(&self.meta);
        }
        self.machine.meta = self.meta;
        self.machine.oldest = self.oldest;
        self.machine.fronts.clone_from(self.rows.fronts());
        self.rows.into_changes()
    }
}
