//! The gossip table: the newest statement of every node including this one, and tombstones of
//! removed nodes.
//!
//! Invariant: the known version of a node never decreases. Once the node has a tombstone, no
//! statement as old as its last one is accepted.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_types::NodeId;

use crate::limits::{DEAD_MS_MAX, NODES_MAX, TOMBSTONES_MAX};
use crate::{Digest, Stamp, Statement};

/// The statements of all nodes.
#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    /// The version of each known node. It indexes `statements` and is sent as the digest.
    known: Vec<(NodeId, Stamp)>,
    /// The statements, at the same indexes as in `known`.
    statements: Vec<Arc<Statement>>,
    tombstones: BTreeMap<NodeId, Tombstone>,
}

/// The tombstone of a removed or forgotten node.
#[derive(Debug, Clone, Copy)]
struct Tombstone {
    /// Statements up to this stamp are rejected.
    stamp: Stamp,
    /// The time after which no node still spreads the statement, so the tombstone can be dropped.
    until_ms: u64,
}

/// The result of merging a received statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MergeResult {
    /// The node was unknown.
    Unknown,
    /// It is newer than the known one, from the same process.
    Newer,
    /// It is the first statement from a restarted process.
    Restarted,
    /// It equals the known one.
    Same,
    /// It is older than the known one.
    Older,
    /// A tombstone rejects it.
    Tombstoned,
    /// The node is unknown, and the table is full.
    Full,
}

impl MergeResult {
    /// Returns whether the statement replaced an older one.
    pub(super) const fn is_newer(self) -> bool {
        matches!(self, Self::Newer | Self::Restarted)
    }
}

/// The difference between this node's table and another node's digest.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Difference {
    /// The statements that the other node lacks.
    pub(super) newer_here: Vec<Arc<Statement>>,
    /// The local versions of the records for which the other node has newer ones.
    pub(super) newer_there: Vec<(NodeId, Stamp)>,
}

impl Table {
    /// Stores a statement if it is newer than the known one.
    pub(super) fn merge(&mut self, statement: &Arc<Statement>) -> MergeResult {
        let node = statement.node;
        let stamp = statement.stamp;
        if self.is_tombstoned(node, stamp) {
            return MergeResult::Tombstoned;
        }
        match self.index(node) {
            Err(_) if self.known.len() >= NODES_MAX => MergeResult::Full,
            Err(index) => {
                self.known.insert(index, (node, stamp));
                self.statements.insert(index, Arc::clone(statement));
                MergeResult::Unknown
            }
            Ok(index) => {
                let before = self.known[index].1;
                match stamp.cmp(&before) {
                    Ordering::Less => return MergeResult::Older,
                    Ordering::Equal => return MergeResult::Same,
                    Ordering::Greater => {}
                }
                self.known[index].1 = stamp;
                self.statements[index] = Arc::clone(statement);
                if before.generation < stamp.generation { MergeResult::Restarted } else { MergeResult::Newer }
            }
        }
    }

    fn index(&self, node: NodeId) -> Result<usize, usize> {
        self.known.binary_search_by_key(&node, |(known, _)| *known)
    }

    /// Returns the newest statement of a node.
    pub(super) fn get(&self, node: NodeId) -> Option<&Arc<Statement>> {
        self.statements.get(self.index(node).ok()?)
    }

    /// Iterates over all statements, in id order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Statement>> {
        self.statements.iter()
    }

    /// Returns the number of known nodes.
    pub(super) fn len(&self) -> usize {
        self.known.len()
    }

    /// Returns the known version of each node.
    pub(super) fn digest(&self) -> Digest {
        Digest::new(self.known.clone()).expect("the index is in order")
    }

    /// Compares with another node's digest. Both are sorted, so one merge pass suffices.
    pub(super) fn difference(&self, theirs: &Digest) -> Difference {
        let mut difference = Difference::default();
        // Skip the common prefix, which is usually most of it.
        let same = self.known.iter().zip(theirs.iter()).take_while(|(ours, theirs)| *ours == theirs).count();
        let mut ours = self.known.iter().zip(&self.statements).skip(same).peekable();
        for (node, stamp) in theirs.iter().skip(same) {
            while let Some((_, lacking)) = ours.next_if(|((known, _), _)| *known < node) {
                difference.newer_here.push(Arc::clone(lacking));
            }
            let known = ours.next_if(|((known, _), _)| *known == node);
            match known.map(|((_, known), statement)| (stamp.cmp(known), *known, statement)) {
                Some((Ordering::Less, _, statement)) => difference.newer_here.push(Arc::clone(statement)),
                Some((Ordering::Greater, known, _)) => difference.newer_there.push((node, known)),
                Some((Ordering::Equal, _, _)) => {}
                None if self.is_tombstoned(node, stamp) => {}
                None => difference.newer_there.push((node, Stamp::NONE)),
            }
        }
        difference.newer_here.extend(ours.map(|(_, statement)| Arc::clone(statement)));
        difference
    }

    /// Returns the statements that are newer than the versions in a request.
    pub(super) fn newer_than(&self, theirs: &Digest) -> Vec<Arc<Statement>> {
        let known = theirs.iter().filter_map(|(node, stamp)| Some((self.get(node)?, stamp)));
        known.filter(|(known, stamp)| *stamp < known.stamp).map(|(known, _)| Arc::clone(known)).collect()
    }

    /// Forgets a node that has been dead for long. It may return, but its old statements are
    /// rejected.
    pub(super) fn forget(&mut self, node: NodeId, now_ms: u64) {
        self.tombstones.retain(|_, tombstone| now_ms < tombstone.until_ms);
        if let Some(statement) = self.drop_statement(node) {
            // The others forget it at about the same time, so the tombstone outlives their copies.
            let until_ms = now_ms.saturating_add(DEAD_MS_MAX);
            self.add_tombstone(node, Tombstone { stamp: statement.stamp, until_ms });
        }
    }

    /// Removes a node permanently. Ids are never reused.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.drop_statement(node);
        self.add_tombstone(node, Tombstone { stamp: Stamp::LAST, until_ms: u64::MAX });
    }

    fn drop_statement(&mut self, node: NodeId) -> Option<Arc<Statement>> {
        let index = self.index(node).ok()?;
        self.known.remove(index);
        Some(self.statements.remove(index))
    }

    fn add_tombstone(&mut self, node: NodeId, tombstone: Tombstone) {
        self.tombstones.insert(node, tombstone);
        if self.tombstones.len() > TOMBSTONES_MAX {
            let oldest = self.tombstones.iter().min_by_key(|(_, tombstone)| tombstone.until_ms);
            if let Some(node) = oldest.map(|(node, _)| *node) {
                self.tombstones.remove(&node);
            }
        }
    }

    /// Returns whether a tombstone rejects this version.
    fn is_tombstoned(&self, node: NodeId, stamp: Stamp) -> bool {
        self.tombstones.get(&node).is_some_and(|tombstone| stamp <= tombstone.stamp)
    }

    /// Returns whether a node was removed permanently.
    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        self.is_tombstoned(node, Stamp::LAST)
    }
}
