//! Ranges of etcd clients at every revision of a history that is long enough for both ways to read them.

use std::collections::BTreeMap;

use super::retention::delete;
use super::{CheckedStore, default_ns, put, rev};
use crate::Random;
use crate::domain::{EtcdOp, EtcdRange, EtcdResult, EtcdTxn, FLOOR, KeySpan, RangeResult, ReadBudget};

/// Returns `None` if it examines more than `keys` rows.
fn read(store: &CheckedStore, range: EtcdRange, keys: u64) -> Option<RangeResult> {
    let txn = EtcdTxn::of(EtcdOp::Range(range));
    let budget = ReadBudget { keys, ..ReadBudget::response() };
    let (_, EtcdResult::Txn(_, mut results)) =
        store.view().etcd_result(&default_ns(), &txn, None, budget).unwrap().ok()?
    else {
        unreachable!()
    };
    let Some(EtcdResult::Range(_, result)) = results.pop() else { unreachable!() };
    Some(result)
}

#[test]
fn a_range_has_the_keys_of_its_revision_in_whole_rows() {
    check_every_revision(CheckedStore::founded_at(4), 500, 0);
}

#[test]
fn so_it_has_in_the_version_log_beside_a_key_with_many_pages() {
    check_every_revision(CheckedStore::founded(), 900, 40);
}

fn check_every_revision(mut store: CheckedStore, writes: usize, busy_percent: u64) {
    let mut random = Random::new(1);
    let mut states = vec![BTreeMap::new()];
    let mut commands = Vec::new();
    for number in 0..writes {
        let mut state = states[number].clone();
        let key = format!("k{}", if random.percent(busy_percent) { 11 } else { random.below(120) });
        if random.percent(40) && state.remove(&key).is_some() {
            commands.push(delete(&key));
        } else {
            commands.push(put(&key, &number.to_string()));
            state.insert(key, number.to_string());
        }
        states.push(state);
    }
    store.apply_all(commands);
    for (at, state) in (1..).zip(&states) {
        let prefix = ["k", "k1", "k2", "k11"][random.index(4)];
        let limit = 1 + random.index(12);
        let descending = random.percent(20);
        let mut expected: Vec<_> = state
            .iter()
            .filter(|(key, _)| key.starts_with(prefix))
            .map(|(key, value)| (key.as_str(), value.as_bytes()))
            .collect();
        if descending {
            expected.reverse();
        }
        let range = EtcdRange {
            span: KeySpan::prefix(prefix.into()),
            at: Some(rev(at)),
            limit: limit as u64,
            descending,
            ..EtcdRange::default()
        };
        let found = read(&store, range, u64::MAX).unwrap();
        assert_eq!(
            (found.count, found.more),
            (expected.len() as u64, limit < expected.len()),
            "{prefix} at {at}"
        );
        expected.truncate(limit);
        assert_eq!(
            found.items.iter().map(|item| (item.key.as_str(), &*item.value)).collect::<Vec<_>>(),
            expected
        );
    }
}

#[test]
fn a_small_range_does_not_pay_for_the_changes_since_its_revision() {
    // In the version log, each of the 20 keys has six pages and a head.
    for (level, rows) in [(4, 120), (FLOOR.0, 20 * 7)] {
        let mut store = CheckedStore::founded_at(level);
        store.apply_all((0..2_000).map(|number| put(&format!("a/{}", number % 20), "v")));
        let range =
            EtcdRange { span: KeySpan::prefix("a/".into()), at: Some(rev(21)), ..EtcdRange::default() };
        assert_eq!(read(&store, range, rows).map(|found| found.count), Some(20), "level {level}");
    }
}
