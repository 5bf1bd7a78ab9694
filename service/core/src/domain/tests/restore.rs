//! Tests of the state that a restore ends and keeps.

use std::collections::BTreeSet;

use super::{
    CheckedStore, claim_ref, config_key, create, create_delayed, default_ns, id, put, queue, rev, scope,
    try_lock, try_own,
};
use crate::domain::invariants::check;
use crate::domain::{
    ClaimState, Command, ConfigAt, ConfigVersionView, EndReason, Lineage, PutConfig, Rejection, RestoreKind,
    SessionState, Success,
};
use crate::limits::EXPIRE_SESSIONS_MAX;
use crate::{NodeId, Revision};

const FIRST: u64 = 5_000;

pub(super) fn lineage() -> Lineage {
    let member = NodeId::new(99).unwrap();
    Lineage {
        also_replaces: None,
        earlier: Vec::new(),
        cluster_id: "restored".to_owned(),
        history_id: 8,
        revision: rev(FIRST),
        member,
    }
}

/// Restores the store in place, and returns the number of batches.
pub(super) fn restore(store: &mut CheckedStore) -> usize {
    restore_as(store, RestoreKind::Backup)
}

pub(super) fn restore_as(store: &mut CheckedStore, kind: RestoreKind) -> usize {
    for slice in 1.. {
        let mut batch = store.machine.batch(&store.tables);
        let more = batch.restore_as(kind, &lineage()).unwrap();
        let changes = batch.finish();
        store.tables.write(changes);
        if !more {
            assert_eq!(check(&store.tables), []);
            return slice;
        }
    }
    unreachable!("it ends")
}

fn put_owned(key: &str, session: &str) -> Command {
    let Command::PutConfig(of_nobody) = put(key, "here") else { panic!("put makes a put") };
    Command::PutConfig(PutConfig { session: Some(id(session)), ..of_nobody })
}

#[test]
fn a_restored_store_has_another_identity_and_only_its_own_member() {
    let mut store = CheckedStore::founded();
    let mut batch = store.machine.batch(&store.tables);
    batch.note_membership(&BTreeSet::from([NodeId::new(1).unwrap(), NodeId::new(2).unwrap()])).unwrap();
    let changes = batch.finish();
    store.tables.write(changes);
    assert_eq!(restore(&mut store), 1);
    let meta = store.machine.meta();
    assert_eq!((meta.cluster_id.as_deref(), meta.history_id), (Some("restored"), 8));
    assert_eq!(meta.members, BTreeSet::from([NodeId::new(99).unwrap()]));
    assert!(store.view().is_removed(NodeId::new(2).unwrap()).unwrap());
    assert_eq!(store.apply(put("k", "v")).revision, rev(FIRST + 1));
}

#[test]
fn all_sessions_end_and_their_ids_stay_used() {
    let mut store = CheckedStore::founded();
    store.session("a");
    store.session("b");
    store.outcome(try_lock("lock", "x", "a")).unwrap();
    store.outcome(queue("lock", "y", "b")).unwrap();
    store.outcome(try_own("other", "z")).unwrap();
    store.outcome(put_owned("up/a", "a")).unwrap();
    restore(&mut store);
    let ended = SessionState::Ended { reason: EndReason::Expired, revision: rev(FIRST) };
    for session in ["a", "b", "c-6"] {
        assert_eq!(store.view().session(&id(session)).unwrap(), Some(ended.clone()), "{session}");
    }
    let waited = store.view().claim(&claim_ref("lock", "y")).unwrap();
    assert!(matches!(waited, Some(ClaimState::Ended { token: None, .. })), "nobody is let in: {waited:?}");
    assert_eq!(store.view().config_get(&default_ns(), &config_key("up/a")).unwrap(), None);
    let reason = EndReason::Expired;
    assert_eq!(store.refusal(create("a")), Rejection::SessionExpired { reason });
    assert!(matches!(store.refusal(try_own("other", "z")), Rejection::ClaimEnded { .. }));
    store.session("c");
    let Ok(Success::Held { token, .. }) = store.outcome(try_lock("lock", "w", "c")) else {
        panic!("it is free")
    };
    assert!(rev(FIRST) < token.revision());
}

#[test]
fn a_lock_delay_keeps_a_lost_lock_closed() {
    let mut store = CheckedStore::founded();
    store.outcome(create_delayed("a", 50)).unwrap();
    store.outcome(try_lock("lock", "x", "a")).unwrap();
    restore(&mut store);
    let delayed = store.refusal(try_own("lock", "y"));
    assert!(matches!(delayed, Rejection::LockHeld { delay_remaining_ms: 50, .. }), "{delayed:?}");
    assert!(store.at(50).outcome(try_own("lock", "y")).is_ok());
}

#[test]
fn config_history_and_idempotency_records_survive() {
    let mut store = CheckedStore::founded();
    let first = store.apply(put("k", "one")).revision;
    store.outcome(put("k", "two")).unwrap();
    let answered = store.apply_keyed(scope(1), put("keyed", "v")).outcome;
    restore(&mut store);
    let namespace = default_ns();
    let key = config_key("k");
    let history = store.view().config_history(&namespace, &key, None, 10).unwrap().versions;
    assert_eq!(history.len(), 2);
    assert!(matches!(&history[0], ConfigVersionView::Put { item, .. } if &item.value[..] == b"two"));
    let compacted = store.machine.meta().compacted_revision;
    let then = store.view().config_at(&namespace, &key, first, compacted).unwrap();
    assert!(matches!(then, ConfigAt::Item(item) if &item.value[..] == b"one"));
    assert_eq!(store.apply_keyed(scope(1), put("keyed", "v")).outcome, answered);
}

#[test]
fn nothing_from_before_a_restore_can_be_watched_on() {
    let mut store = CheckedStore::founded();
    store.session("a");
    store.outcome(put("k", "v")).unwrap();
    restore(&mut store);
    let meta = store.machine.meta();
    assert_eq!((meta.compacted_revision, meta.events_compacted_revision), (rev(FIRST), rev(FIRST)));
    assert_eq!(store.view().logged_events(Revision::ZERO, |_| true).unwrap().events, []);
}

#[test]
fn a_large_restore_runs_in_batches() {
    let mut store = CheckedStore::founded();
    for number in 0..=2 * EXPIRE_SESSIONS_MAX {
        store.outcome(create(&format!("s{number}"))).unwrap();
    }
    assert_eq!(restore(&mut store), 3);
    assert_eq!(store.machine.meta().counters.sessions, 0);
}
