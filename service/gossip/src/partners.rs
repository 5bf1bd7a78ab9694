//! Selects the partners of a round.
//!
//! If each node picked a partner independently, some would be picked several times and others not
//! at all, and the last nodes without an update would wait long for it (Pittel, "On Spreading a
//! Rumor", 1987). Instead the nodes form a ring in id order, and in each round all use the same
//! offset on it, so each is picked by exactly one other.
//!
//! The offset is pseudorandom and derived from the wall clock, so it needs no coordination. If
//! clocks or node lists differ, the selection degrades to independent random choice.

use std::iter::repeat_with;

use holdfast_types::Random;

use crate::Gossip;

impl Gossip {
    /// Returns an endless sequence of ring indexes of this node's partners in the current round of
    /// length `round_ms`. If no other node is known, the indexes refer to no node.
    pub(super) fn partners(&self, round_ms: u64) -> impl Iterator<Item = usize> {
        let others = self.health.len();
        let next = self.health.next_after(self.node);
        let mut random = Random::new(self.time_ms() / round_ms.max(1));
        repeat_with(move || (next + random.index(others)) % others.max(1))
    }
}
