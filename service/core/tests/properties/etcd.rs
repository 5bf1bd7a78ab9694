//! Histories with etcd's commands on byte keys among all others. What reads return is compared with etcd itself, by the
//! black-box tests.

use bytes::Bytes;
use holdfast_core::domain::{
    Command, Comparison, EtcdCommand, EtcdCompare, EtcdOp, EtcdPut, EtcdRange, EtcdTarget, EtcdTxn, Expire,
    KeySpan, Proposal, SessionRef, Success,
};
use holdfast_core::testing::{KEYS, Model, NAMESPACES, history_with_batches};
use holdfast_core::{ConfigKey, LeaderId, NamespaceName, Random, Revision, SessionId};

use crate::batching::boundaries_change_nothing;
use crate::cases::{HISTORY_LENGTH, History, cases, for_each_of};
use crate::comparison::{equals_model, rows_stay_sound};
use crate::hashes::the_kept_hash_is_that_of_the_rows;
use crate::replica::Replica;

struct Generator {
    random: Random,
    /// The state after the entries so far.
    model: Model,
    /// The keys that the current transaction puts, and the spans that it deletes. They must not overlap.
    puts: Vec<Bytes>,
    deletes: Vec<KeySpan>,
}

impl Generator {
    /// Returns a key of the other commands, or one of the bytes that row keys escape.
    fn key(&mut self) -> Bytes {
        if self.random.percent(30) {
            return KEYS[self.random.index(KEYS.len())].into();
        }
        (0..=self.random.index(2)).map(|_| b"\x00\x01\x02/\xff"[self.random.index(5)]).collect()
    }

    fn span(&mut self) -> KeySpan {
        KeySpan { key: self.key(), end: if self.random.percent(50) { self.key() } else { Bytes::new() } }
    }

    /// Returns a recent revision, or the next one.
    fn revision(&mut self) -> Revision {
        Revision::new(self.model.revision.next().as_u64().saturating_sub(self.random.below(20)))
    }

    fn compare(&mut self) -> EtcdCompare {
        let (small, revision) = (self.random.below(3).cast_signed(), self.revision().as_u64().cast_signed());
        let target = match self.random.below(5) {
            0 => EtcdTarget::Version(small),
            1 => EtcdTarget::Create(revision),
            2 => EtcdTarget::Mod(revision),
            3 => EtcdTarget::Lease(small),
            _ => EtcdTarget::Value(self.key()),
        };
        let comparisons = [Comparison::Equal, Comparison::NotEqual, Comparison::Less, Comparison::Greater];
        EtcdCompare { span: self.span(), comparison: comparisons[self.random.index(4)], target }
    }

    fn op(&mut self, may_nest: bool) -> EtcdOp {
        let span = self.span();
        let is_free = !self.puts.contains(&span.key) && !self.deletes.iter().any(|d| d.contains(&span.key));
        match (self.random.below(10), ConfigKey::from_bytes(&span.key)) {
            (0..6, Ok(key)) if is_free => {
                self.puts.push(span.key);
                let value = self.random.percent(90).then(|| self.key());
                let lease = self.random.percent(90).then(|| [0, 0, 1, 2][self.random.index(4)]);
                EtcdOp::Put(EtcdPut { key, value, lease, prev_kv: false })
            }
            (6..8, _) if !self.puts.iter().any(|key| span.contains(key)) => {
                self.deletes.push(span.clone());
                EtcdOp::Delete { span, prev_kv: false }
            }
            (8, _) if may_nest => EtcdOp::Txn(self.txn(false)),
            _ => {
                let at = self.random.percent(30).then(|| self.revision());
                EtcdOp::Range(EtcdRange { span, at, ..EtcdRange::default() })
            }
        }
    }

    fn txn(&mut self, may_nest: bool) -> EtcdTxn {
        let compare = (0..self.random.below(3)).map(|_| self.compare()).collect();
        let mut branch = || (0..=self.random.below(3)).map(|_| self.op(may_nest)).collect();
        EtcdTxn { compare, success: branch(), failure: branch() }
    }

    fn command(&mut self, leader: LeaderId) -> Command {
        let other = NamespaceName::new(NAMESPACES[self.random.index(NAMESPACES.len())].to_owned())
            .expect("a valid name");
        let namespace = if self.random.percent(80) { NamespaceName::default_namespace() } else { other };
        let id = 1 + self.random.below(2).cast_signed();
        (self.puts, self.deletes) = Default::default();
        Command::Etcd(match (self.random.below(20), self.model.session(&SessionId::lease(id))) {
            (0, Some(lease)) => {
                let sessions =
                    vec![SessionRef { id: lease.id.clone(), create_revision: lease.create_revision }];
                return Command::Expire(Expire { leader, sessions, waits: Vec::new() });
            }
            (0..5, _) => EtcdCommand::GrantLease { id, ttl_ms: [2_000, 3_660_000][self.random.index(2)] },
            (5, _) => EtcdCommand::RevokeLease { id },
            (6, _) => EtcdCommand::Compact { namespace, revision: self.revision() },
            _ => EtcdCommand::Txn { namespace, txn: self.txn(true) },
        })
    }
}

/// Returns a history of `pairs` other commands, each followed by one of etcd.
fn history(seed: u64, pairs: usize) -> History {
    let (model, puts, deletes) = Default::default();
    let (mut generator, mut log) =
        (Generator { random: Random::new(seed), model, puts, deletes }, Vec::new());
    for (leader, other) in history_with_batches(seed, pairs) {
        let _ = generator.model.apply(leader, &other);
        let command = generator.command(leader);
        let etcd = Proposal { level: command.level(), time: other.time, replay: None, command };
        let _ = generator.model.apply(leader, &etcd);
        log.extend([(leader, other), (leader, etcd)]);
    }
    log
}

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
    assert!(HISTORY_LENGTH / 10 < writes.count());
    for_each_of(cases() / 10, history, |seed, log| {
        rows_stay_sound(Replica::new(), log)?;
        boundaries_change_nothing(seed, log)?;
        the_kept_hash_is_that_of_the_rows(seed, log)
    });
}
