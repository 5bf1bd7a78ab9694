//! The incrementally maintained hash equals that of the rows, and is the same on every replica.

use holdfast_core::LeaderId;
use holdfast_core::domain::{Machine, MemoryTables, Proposal, Recount, StateHash};
use holdfast_core::testing::{Random, members};

use crate::cases::{History, for_each_history};

/// One replica with its hash.
struct Hashed {
    tables: MemoryTables,
    machine: Machine,
    hash: StateHash,
}

impl Hashed {
    fn new() -> Result<Self, String> {
        let tables = MemoryTables::default();
        let machine = Machine::load(&tables).map_err(|fault| fault.to_string())?;
        Ok(Self { tables, machine, hash: StateHash::default() })
    }

    /// Applies the entries from `at` on as one batch.
    fn batch(&mut self, seed: u64, at: usize, log: &[(LeaderId, Proposal)]) -> Result<(), String> {
        let mut batch = self.machine.batch(&self.tables);
        for (offset, (leader, proposal)) in log.iter().enumerate() {
            let _ = batch.apply(*leader, proposal).map_err(|fault| fault.to_string())?;
            if let Some(members) = members(seed, at + offset) {
                batch.note_membership(&members).map_err(|fault| fault.to_string())?;
            }
        }
        let own = batch.hash();
        let changes = batch.finish();
        self.hash.follow(&self.tables, own, &changes).map_err(|fault| fault.to_string())?;
        self.tables.write(changes);
        let mut recount = Recount::default();
        self.tables.rows().for_each(|(table, key, value)| recount.add(table.number(), key, value));
        if recount.equals(self.hash) {
            return Ok(());
        }
        Err(format!("after entry {}: kept {:?}, counted {recount:?}", at + log.len(), self.hash))
    }
}

pub(crate) fn the_kept_hash_is_that_of_the_rows(seed: u64, log: &History) -> Result<(), String> {
    let mut singly = Hashed::new()?;
    let mut batched = Hashed::new()?;
    let mut random = Random::new(seed);
    let mut at = 0;
    while at < log.len() {
        let end = log.len().min(at + 1 + random.index(9));
        batched.batch(seed, at, &log[at..end])?;
        for one in at..end {
            singly.batch(seed, one, &log[one..=one])?;
        }
        if singly.hash != batched.hash {
            let singly = singly.hash;
            let batched = batched.hash;
            return Err(format!("after entry {end}: {singly:?} entry by entry, {batched:?} in batches"));
        }
        at = end;
    }
    Ok(())
}

#[test]
fn the_incremental_hash_equals_that_of_the_rows_for_any_batches() {
    for_each_history(the_kept_hash_is_that_of_the_rows);
}
