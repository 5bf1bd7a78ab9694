//! Random requests on a few keys, with revisions as etcd counts them.

use bytes::Bytes;
use holdfast_etcd_wire::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

/// At most twelve, because etcd's sort keeps ties in order only in such short lists.
const KEYS: [&[u8]; 11] =
    [b"\0", b"\0\0", b"\x01", b"\x01\x01", b"\x02", b"/", b"/a", b"a", b"a\0", b"a/", b"\xff\xff"];
/// Bounds that are no keys.
const BOUNDS: [&[u8]; 4] = [b"\0\x01", b"0", b"b", b"\xff"];
pub(super) const LEASES: [i64; 4] = [1, 2, -1, i64::MAX];

pub(super) struct Generator {
    pub(super) rng: StdRng,
    /// etcd's current revision.
    pub(super) revision: i64,
}

impl Generator {
    pub(super) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        *items.choose(&mut self.rng).expect("there are items")
    }

    pub(super) fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_ratio(percent, 100)
    }

    fn key(&mut self) -> Bytes {
        if self.rng.random_ratio(1, 300) { Bytes::new() } else { self.pick(&KEYS).into() }
    }

    fn value(&mut self) -> Bytes {
        self.pick(&["", "1", "2", "22", "\0"]).into()
    }

    fn span(&mut self, ranges_percent: u32) -> (Bytes, Bytes) {
        let mut bound = || if self.chance(70) { self.key() } else { self.pick(&BOUNDS).into() };
        let key = bound();
        let end = bound();
        (key, if self.chance(ranges_percent) { end } else { Bytes::new() })
    }

    /// Returns a recent revision, or one that is not reached yet.
    pub(super) fn revision(&mut self) -> i64 {
        (self.revision + self.rng.random_range(-12..=1)).max(0)
    }

    fn sometimes_revision(&mut self, percent: u32) -> i64 {
        if self.chance(percent) { self.revision() } else { 0 }
    }

    pub(super) fn range(&mut self) -> RangeRequest {
        let (key, range_end) = self.span(75);
        let sort_target = self.pick(&[0, 0, 1, 2, 3, 4]);
        RangeRequest {
            key,
            range_end,
            limit: self.pick(&[0, 0, 1, 2, 3, -1]),
            revision: self.sometimes_revision(25),
            // Without an order, etcd applies the limit before it sorts.
            sort_order: self.rng.random_range(i32::from(sort_target != 0)..=2),
            sort_target,
            serializable: self.chance(30),
            keys_only: self.chance(20),
            count_only: self.chance(10),
            min_mod_revision: self.sometimes_revision(10),
            max_mod_revision: self.sometimes_revision(10),
            min_create_revision: self.sometimes_revision(10),
            max_create_revision: self.sometimes_revision(10),
        }
    }

    pub(super) fn put(&mut self) -> PutRequest {
        let ignore_value = self.chance(8);
        let ignore_lease = self.chance(8);
        // A put with two errors may report either.
        let has_lease = !ignore_value && self.chance(if ignore_lease { 5 } else { 25 });
        PutRequest {
            key: self.key(),
            value: if ignore_value && self.chance(95) { Bytes::new() } else { self.value() },
            lease: if has_lease { self.pick(&LEASES) } else { 0 },
            prev_kv: self.chance(50),
            ignore_value,
            ignore_lease,
        }
    }

    pub(super) fn delete(&mut self) -> DeleteRangeRequest {
        let (key, range_end) = self.span(25);
        DeleteRangeRequest { key, range_end, prev_kv: self.chance(50) }
    }

    fn compare(&mut self) -> Compare {
        let (key, range_end) = self.span(30);
        let target = self.rng.random_range(0..5);
        let mut compare =
            Compare { result: self.rng.random_range(0..4), target, key, range_end, ..Compare::default() };
        match target {
            0 => compare.version = self.rng.random_range(-1..4),
            1 => compare.create_revision = self.sometimes_revision(70),
            2 => compare.mod_revision = self.sometimes_revision(70),
            3 => compare.value = self.value(),
            _ => compare.lease = self.pick(&[0, 0, 1, 2, -1]),
        }
        compare
    }

    pub(super) fn txn(&mut self, depth: u32) -> TxnRequest {
        let compare = (0..self.rng.random_range(0..3)).map(|_| self.compare()).collect();
        let mut ops = || (0..self.rng.random_range(0..5)).map(|_| self.op(depth)).collect();
        TxnRequest { compare, success: ops(), failure: ops() }
    }

    fn op(&mut self, depth: u32) -> RequestOp {
        let mut op = RequestOp::default();
        match self.rng.random_range(0..10) {
            0 if depth < 2 => op.request_txn = Some(self.txn(depth + 1)),
            0..4 => op.request_put = Some(self.put()),
            4..6 => op.request_delete_range = Some(self.delete()),
            _ => op.request_range = Some(self.range()),
        }
        op
    }

    /// Returns a watcher that starts now, or after `floor`: at the floor, etcd has no previous items.
    pub(super) fn watch(&mut self, floor: i64) -> WatchCreateRequest {
        let (key, range_end) = self.span(80);
        let start = self.revision().min(self.revision);
        WatchCreateRequest {
            key,
            range_end,
            start_revision: if floor <= start && self.chance(60) { start } else { 0 },
            filters: self.pick(&[&[][..], &[], &[], &[0], &[1]]).to_vec(),
            prev_kv: self.chance(50),
            watch_id: self.pick(&[0, 0, 0, 3, 70]),
            ..WatchCreateRequest::default()
        }
    }
}
