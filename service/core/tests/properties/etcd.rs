//! Histories with etcd's commands on byte keys among all others. What they return is compared with etcd itself, by the
//! black-box tests.

use bytes::Bytes;
use holdfast_core::domain::{
    Command, Comparison, EtcdCommand, EtcdCompare, EtcdOp, EtcdPut, EtcdTarget, EtcdTxn, KeySpan, Proposal,
    Success,
};
use holdfast_core::testing::{KEYS, history_with_batches};
use holdfast_core::{ConfigKey, NamespaceName, Random, Revision};

use crate::batching::boundaries_change_nothing;
use crate::cases::{HISTORY_LENGTH, History, cases, for_each_of};
use crate::comparison::rows_stay_sound;
use crate::hashes::the_kept_hash_is_that_of_the_rows;
use crate::replica::Replica;

/// Returns a key of the other commands, or one of the bytes that row keys escape.
fn key(random: &mut Random) -> Bytes {
    if random.percent(30) {
        return KEYS[random.index(KEYS.len())].into();
    }
    (0..=random.index(2)).map(|_| b"\x00\x01\x02/\xff"[random.index(5)]).collect()
}

fn span(random: &mut Random) -> KeySpan {
    KeySpan { key: key(random), end: if random.percent(50) { key(random) } else { Bytes::new() } }
}

fn op(random: &mut Random) -> EtcdOp {
    let (value, lease) =
        (random.percent(90).then(|| key(random)), random.percent(90).then(|| random.below(3).cast_signed()));
    match ConfigKey::from_bytes(&key(random)) {
        Ok(key) if random.percent(80) => EtcdOp::Put(EtcdPut { key, value, lease, prev_kv: false }),
        Ok(_) | Err(_) => EtcdOp::Delete { span: span(random), prev_kv: false },
    }
}

fn command(random: &mut Random) -> Command {
    let (namespace, id) = (NamespaceName::default_namespace(), 1 + random.below(2).cast_signed());
    Command::Etcd(match random.below(20) {
        0..4 => EtcdCommand::GrantLease { id, ttl_ms: [2_000, 3_660_000][random.index(2)] },
        4 => EtcdCommand::RevokeLease { id },
        5 => EtcdCommand::Compact { namespace, revision: Revision::new(random.below(200)) },
        _ => {
            let (span, target) = (span(random), EtcdTarget::Version(id));
            let compare = vec![EtcdCompare { span, comparison: Comparison::Less, target }];
            EtcdCommand::Txn {
                namespace,
                txn: EtcdTxn { compare, success: vec![op(random)], failure: vec![op(random)] },
            }
        }
    })
}

fn history(seed: u64) -> History {
    let (mut random, mut log) = (Random::new(seed), Vec::new());
    for (leader, proposal) in history_with_batches(seed, HISTORY_LENGTH) {
        let (time, command) = (proposal.time, command(&mut random));
        log.extend([
            (leader, proposal),
            (leader, Proposal { level: command.level(), time, replay: None, command }),
        ]);
    }
    log
}

#[test]
fn etcd_commands_keep_the_invariants_and_the_state_hash_for_any_batches() {
    let mut replica = Replica::new();
    let outcomes =
        history(0).into_iter().map(|(leader, proposal)| replica.apply(leader, &proposal).unwrap().outcome);
    let writes = outcomes
        .filter(|outcome| matches!(outcome, Ok(Success::EtcdTxn(done)) if done.before < done.revision));
    assert!(HISTORY_LENGTH / 10 < writes.count());
    for_each_of(cases() / 10, history, |seed, log| {
        rows_stay_sound(Replica::new(), log)?;
        boundaries_change_nothing(seed, log)?;
        the_kept_hash_is_that_of_the_rows(seed, log)
    });
}
