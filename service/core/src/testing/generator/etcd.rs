//! Random commands of the etcd API, on byte keys and on the keys of the other commands.

use bytes::Bytes;

use super::{Generator, KEYS, Profile, history_with_batches};
use crate::domain::{
    Command, Comparison, EtcdCommand, EtcdCompare, EtcdOp, EtcdPut, EtcdRange, EtcdTarget, EtcdTxn, KeySpan,
    Proposal,
};
use crate::{ConfigKey, LeaderId, Random, Revision};

/// Returns a history of `pairs` other commands, each followed by one of etcd or by an expiry.
#[must_use]
pub fn history_with_etcd(seed: u64, pairs: usize) -> Vec<(LeaderId, Proposal)> {
    let mut generator = Generator::new(Profile::of_seed(seed), seed);
    let mut log = Vec::new();
    for (leader, other) in history_with_batches(seed, pairs) {
        generator.leader = leader;
        let _ = generator.model.apply(leader, &other);
        let command = match generator.random.below(20) {
            0 => Command::Expire(generator.expire()),
            1..5 => generator.grant_lease(),
            5 => generator.revoke_lease(),
            6 => generator.etcd_compact(),
            _ => generator.etcd_txn(),
        };
        let etcd = Proposal { level: other.level, time: other.time, replay: None, command };
        let _ = generator.model.apply(leader, &etcd);
        log.extend([(leader, other), (leader, etcd)]);
    }
    log
}

impl Generator {
    fn lease(&mut self) -> i64 {
        1 + self.random.below(2).cast_signed()
    }

    pub(super) fn grant_lease(&mut self) -> Command {
        let ttl_ms = [2_000, 3_660_000][self.random.index(2)];
        Command::Etcd(EtcdCommand::GrantLease { id: self.lease(), ttl_ms })
    }

    pub(super) fn revoke_lease(&mut self) -> Command {
        Command::Etcd(EtcdCommand::RevokeLease { id: self.lease() })
    }

    pub(super) fn etcd_compact(&mut self) -> Command {
        Command::Etcd(EtcdCommand::Compact { namespace: self.namespace(), revision: self.recent_revision() })
    }

    pub(super) fn etcd_txn(&mut self) -> Command {
        let namespace = self.namespace();
        let random = &mut self.random;
        let now = self.model.revision;
        let txn = TxnGenerator { random, now, puts: Vec::new(), deletes: Vec::new() }.txn(true);
        Command::Etcd(EtcdCommand::Txn { namespace, txn })
    }
}

/// Generates one transaction.
struct TxnGenerator<'g> {
    random: &'g mut Random,
    /// The store's revision.
    now: Revision,
    /// The keys that it puts, and the spans that it deletes. They must not overlap.
    puts: Vec<Bytes>,
    deletes: Vec<KeySpan>,
}

impl TxnGenerator<'_> {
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
        Revision::new(self.now.next().as_u64().saturating_sub(self.random.below(20)))
    }

    fn compare(&mut self) -> EtcdCompare {
        let small = self.random.below(3).cast_signed();
        let revision = self.revision().as_u64().cast_signed();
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
}
