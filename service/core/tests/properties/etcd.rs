//! Histories with etcd's commands on byte keys among all others. What reads return is compared with etcd itself, by the
//! black-box tests.

use holdfast_core::domain::Success;
use holdfast_core::testing::history_with_etcd as history;

use crate::batching::boundaries_change_nothing;
use crate::cases::{HISTORY_LENGTH, cases, for_each_of};
use crate::comparison::{equals_model, rows_stay_sound};
use crate::hashes::the_kept_hash_is_that_of_the_rows;
use crate::replica::Replica;

#[test]
fn etcd_commands_equal_the_model() {
    // The model's time grows faster than the square of the length.
    let short = |seed| history(seed, HISTORY_LENGTH / 3);
    for_each_of(cases() / 8, short, |seed, log| equals_model(Replica::new(), seed, log));
}

#[test]
fn etcd_commands_keep_the_invariants_and_the_state_hash_for_any_batches() {
    let history = |seed| history(seed, HISTORY_LENGTH);
    let mut replica = Replica::new();
    let outcomes =
        history(0).into_iter().map(|(leader, proposal)| replica.apply(leader, &proposal).unwrap().outcome);
    let writes = outcomes
        .filter(|outcome| matches!(outcome, Ok(Success::EtcdTxn(done)) if done.before < done.revision));
    assert!(writes.count() > HISTORY_LENGTH / 10);
    for_each_of(cases() / 10, history, |seed, log| {
        rows_stay_sound(Replica::new(), log)?;
        boundaries_change_nothing(seed, log)?;
        the_kept_hash_is_that_of_the_rows(seed, log)
    });
}
