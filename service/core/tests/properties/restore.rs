//! A restored backup matches the model, breaks no invariant, and continues like any other store.

use holdfast_core::domain::{Lineage, invariants};
use holdfast_core::testing::{Model, Random};
use holdfast_core::{NodeId, Revision};

use crate::cases::{History, for_each_history};
use crate::replica::Replica;
use crate::views;

/// Restores in as many batches as needed.
pub(crate) fn restore(replica: &mut Replica, lineage: &Lineage) -> Result<(), String> {
    loop {
        let mut batch = replica.machine.batch(&replica.tables);
        let more = batch.restore(lineage).map_err(|fault| fault.to_string())?;
        let changes = batch.finish();
        replica.tables.write(changes);
        if !more {
            return Ok(());
        }
    }
}

fn is_sound(replica: &Replica, model: &Model) -> Result<(), String> {
    let broken = invariants::check(&replica.tables);
    if !broken.is_empty() {
        return Err(format!("{broken:?}"));
    }
    views::equal_now(replica, model)
}

fn a_restored_store_goes_on_as_the_model(seed: u64, log: &History) -> Result<(), String> {
    let (before, after) = log.split_at(Random::new(seed).index(log.len() + 1));
    let mut replica = Replica::new();
    let mut model = Model::default();
    for (leader, proposal) in before {
        let _ = replica.apply(*leader, proposal).map_err(|fault| fault.to_string())?;
        let _ = model.apply(*leader, proposal);
    }
    if model.identity.is_none() {
        // A store without identity has no backups.
        return Ok(());
    }
    let lineage = Lineage {
        also_replaces: None,
        earlier: Vec::new(),
        cluster_id: "restored".to_owned(),
        history_id: 7_000,
        revision: Revision::new(model.revision.as_u64() + 3),
        member: NodeId::new(5).expect("a valid id"),
    };
    restore(&mut replica, &lineage)?;
    model.restore(&lineage);
    is_sound(&replica, &model).map_err(|why| format!("restored after {} entries: {why}", before.len()))?;
    for (at, (leader, proposal)) in after.iter().enumerate() {
        let applied = replica.apply(*leader, proposal).map_err(|fault| fault.to_string())?;
        let expected = model.apply(*leader, proposal);
        if applied != expected {
            return Err(format!("entry {at} after the restore: {applied:?}, the model {expected:?}"));
        }
    }
    is_sound(&replica, &model)?;
    views::equal_history(&replica, &model)
}

#[test]
fn a_backup_of_any_moment_becomes_a_store_that_goes_on() {
    for_each_history(a_restored_store_goes_on_as_the_model);
}
