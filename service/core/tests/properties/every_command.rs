//! Histories of every command, with schemas, callers and quotas: no result depends on batch boundaries.

use std::collections::BTreeSet;

use holdfast_core::domain::Rejection;
use holdfast_core::testing::{COMMAND_KINDS, command_kind, history_with_every_command};

use crate::batching::{boundaries_change_nothing, boundaries_change_nothing_for};
use crate::cases::{HISTORY_LENGTH, History, cases, for_each_of};
use crate::comparison::rows_stay_sound;
use crate::hashes::the_kept_hash_is_that_of_the_rows;
use crate::replica::Replica;

fn history(seed: u64) -> History {
    history_with_every_command(seed, 2 * HISTORY_LENGTH)
}

#[test]
fn no_result_of_any_command_depends_on_batch_boundaries() {
    for_each_of(cases() / 4, history, boundaries_change_nothing);
}

#[test]
fn checks_that_read_the_metadata_of_the_last_batch_are_found() {
    let seeded = || {
        let mut replica = Replica::new();
        replica.machine.seed_stale_meta();
        replica
    };
    assert!((0..3).all(|seed| boundaries_change_nothing_for(seeded, seed, &history(seed)).is_err()));
}

#[test]
fn every_command_keeps_the_invariants_and_the_state_hash() {
    for_each_of(cases() / 10, history, |seed, log| {
        rows_stay_sound(Replica::new(), log)?;
        the_kept_hash_is_that_of_the_rows(seed, log)
    });
}

#[test]
#[ignore = "slow: make test-all"]
fn every_command_succeeds_and_every_write_of_a_value_meets_each_check() {
    let mut seen = BTreeSet::new();
    for seed in 0..30 {
        let mut replica = Replica::new();
        for (leader, proposal) in history(seed) {
            let result = match replica.apply(leader, &proposal).unwrap().outcome {
                Ok(_) => "success",
                Err(Rejection::Denied(_)) => "denied",
                Err(Rejection::QuotaExceeded(_)) => "quota",
                Err(Rejection::NotValidated) => "schema",
                Err(_) => continue,
            };
            seen.insert((command_kind(&proposal.command), result));
        }
    }
    let writes = ["PutConfig", "Rollback", "Txn", "WriteBatch"];
    for kind in COMMAND_KINDS {
        let is_write = writes.iter().any(|write| kind.contains(write));
        for result in &["success", "denied", "quota", "schema"][..if is_write { 4 } else { 1 }] {
            assert!(seen.contains(&(*kind, *result)), "no {kind} ended with: {result}");
        }
    }
}
