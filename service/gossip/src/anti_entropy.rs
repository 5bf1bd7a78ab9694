//! Anti-entropy: two nodes compare their tables, so that eventually every node has every update
//! (Demers et al., "Epidemic Algorithms for Replicated Database Maintenance", PODC 1987).
//!
//! ```text
//!             initiator                                     partner
//!   push        │ ── Push: digest ────────────────────────▶ │
//!               │ ◀─ Delta: wanted versions ─────────────── │
//!               │ ── Delta: statements ───────────────────▶ │
//!   pull        │ ── Pull: digest ────────────────────────▶ │
//!               │ ◀─ Delta: statements ──────────────────── │
//!   push-pull   │ ── PushPull: digest ────────────────────▶ │
//!               │ ◀─ Delta: statements, wanted versions ─── │
//!               │ ── Delta: statements ───────────────────▶ │
//! ```
//!
//! In epidemic terms a node is susceptible or infective, but never removed (SI): it keeps comparing
//! for as long as it runs. The partner may be a node that is considered dead, because after a
//! partition heals each half considers the other dead.

use crate::protocol::Recipient;
use crate::{Address, Body, Digest, Gossip, Output, ROUND_MS, SyncMode};

/// One in this many syncs goes to a seed, in case two halves have forgotten each other. It is rare
/// because it needs a DNS lookup.
const SYNCS_PER_SEED: u64 = 10;

impl Gossip {
    /// Starts an exchange with one partner.
    pub(super) fn sync(&mut self, outputs: &mut Vec<Output>) {
        let Some(mode) = self.settings.sync else { return };
        let others = self.health.len();
        let asks_seed = others == 0 || self.random.below(SYNCS_PER_SEED) == 0;
        let to = match self.random.pick(&self.seeds) {
            Some(seed) if asks_seed => Some(Recipient { node: None, at: Address::Name(seed.clone()) }),
            Some(_) | None => {
                let partner = self.partners(ROUND_MS.saturating_mul(self.settings.sync_rounds)).next();
                partner.and_then(|place| self.recipient(self.health.nth(place)?))
            }
        };
        let digest = self.table.digest();
        let body = match mode {
            SyncMode::Push => Body::Push(digest),
            SyncMode::Pull => Body::Pull(digest),
            SyncMode::PushPull => Body::PushPull(digest),
        };
        self.send(to, body, outputs);
    }

    /// Responds to another node's digest with the differences.
    pub(super) fn compare(
        &self,
        mode: SyncMode,
        digest: &Digest,
        sender: Option<Recipient>,
        outputs: &mut Vec<Output>,
    ) {
        let difference = self.table.difference(digest);
        let (statements, wanted) = match mode {
            SyncMode::Push => (Vec::new(), difference.newer_there),
            SyncMode::Pull => (difference.newer_here, Vec::new()),
            SyncMode::PushPull => (difference.newer_here, difference.newer_there),
        };
        if !(statements.is_empty() && wanted.is_empty()) {
            let wanted = Digest::new(wanted).expect("it is a part of a digest, in its order");
            self.send(sender, Body::Delta { statements, wanted }, outputs);
        }
    }

    /// Sends the statements that another node requested.
    pub(super) fn give(&self, wanted: &Digest, sender: Option<Recipient>, outputs: &mut Vec<Output>) {
        let statements = self.table.newer_than(wanted);
        if !statements.is_empty() {
            self.send(sender, Body::Delta { statements, wanted: Digest::default() }, outputs);
        }
    }
}
