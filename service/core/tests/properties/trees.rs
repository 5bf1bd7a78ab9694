//! Histories of a ZooKeeper tree: it is whole after every entry, at any batch boundary, and after a restore.

use std::collections::BTreeSet;

use holdfast_core::NodeId;
use holdfast_core::domain::{Lineage, Table, invariants};
use holdfast_core::testing::history_with_tree;

use crate::batching::boundaries_change_nothing;
use crate::cases::{HISTORY_LENGTH, History, cases, for_each_of};
use crate::comparison::rows_stay_sound;
use crate::hashes::the_kept_hash_is_that_of_the_rows;
use crate::replica::Replica;

fn history(seed: u64) -> History {
    history_with_tree(seed, HISTORY_LENGTH)
}

#[test]
fn a_tree_stays_whole_at_any_batch_boundary() {
    for_each_of(cases() / 10, history, |seed, log| {
        rows_stay_sound(Replica::new(), log)?;
        boundaries_change_nothing(seed, log)?;
        the_kept_hash_is_that_of_the_rows(seed, log)
    });
}

#[test]
#[ignore = "slow: make test-all"]
fn a_restore_leaves_a_whole_tree_without_sessions() {
    let mut filled = BTreeSet::new();
    for seed in 0..20 {
        let mut replica = Replica::new();
        history(seed).iter().for_each(|(leader, proposal)| drop(replica.apply(*leader, proposal).unwrap()));
        filled.extend(
            replica
                .tables
                .rows()
                .map(|(table, ..)| table)
                .filter(|table| (Table::Tree..Table::Hold).contains(table)),
        );
        let revision = replica.machine.meta().revision.next();
        let member = NodeId::new(5).unwrap();
        crate::restore::restore(
            &mut replica,
            &Lineage {
                also_replaces: None,
                earlier: Vec::new(),
                cluster_id: "new".to_owned(),
                history_id: 7,
                revision,
                member,
            },
        )
        .unwrap();
        assert_eq!(invariants::check(&replica.tables), [], "seed {seed}");
        assert!(replica.tables.rows().all(|(table, ..)| table != Table::TreeSession));
    }
    assert_eq!(filled.len(), 5, "the histories fill only {filled:?}");
}
