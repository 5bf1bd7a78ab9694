//! Tests of the history, watches, and keys that belong to sessions.

use super::restore::restore;
use super::{CheckedStore, config_key, default_ns, end, expire, id, ns, put, rev, try_own};
use crate::domain::{
    Change, Command, Compact, ConfigAt, DeleteConfig, Event, Precondition, PutConfig, Rejection,
    RollbackConfig, Settings, Success, Table,
};
use crate::{LogTime, Revision};

pub(super) fn delete(key: &str) -> Command {
    let namespace = default_ns();
    let key = config_key(key);
    Command::DeleteConfig(DeleteConfig { namespace, key, precondition: Precondition::None, guard: None })
}

fn put_owned(key: &str, session: &str) -> Command {
    let Command::PutConfig(put) = put(key, "x") else { panic!("put makes a put") };
    Command::PutConfig(PutConfig { session: Some(id(session)), ..put })
}

pub(super) fn rollback(key: &str, to: u64) -> Command {
    Command::RollbackConfig(RollbackConfig {
        namespace: default_ns(),
        key: config_key(key),
        to: rev(to),
        managed_by: "me".to_owned(),
        precondition: Precondition::None,
        guard: None,
    })
}

pub(super) fn at(store: &CheckedStore, key: &str, revision: u64) -> Result<Option<String>, Revision> {
    let meta = store.view().meta().unwrap();
    let found =
        store.view().config_at(&default_ns(), &config_key(key), rev(revision), meta.compacted_revision);
    match found.unwrap() {
        ConfigAt::Item(item) => Ok(Some(String::from_utf8(item.value.to_vec()).unwrap())),
        ConfigAt::Absent => Ok(None),
        ConfigAt::Compacted => Err(meta.compacted_revision),
    }
}

pub(super) fn rows(store: &CheckedStore, table: Table) -> usize {
    store.tables.rows().filter(|(of, _, _)| *of == table).count()
}

#[test]
fn a_delete_can_be_rolled_back_while_its_versions_are_kept() {
    let mut store = CheckedStore::founded();
    store.outcome(put("k", "one")).unwrap();
    store.outcome(delete("k")).unwrap();
    assert_eq!(store.refusal(rollback("k", 3)), Rejection::KeyNotFound);
    let back = store.outcome(rollback("k", 2)).unwrap();
    assert_eq!(back, Success::ConfigPut { create_revision: rev(4), mod_revision: rev(4), version: 1 });
    let item = store.view().config_get(&default_ns(), &config_key("k")).unwrap().unwrap();
    assert_eq!((&*item.value, item.managed_by.as_str()), (&b"one"[..], "me"));
}

#[test]
fn the_changes_from_before_a_restore_are_compacted_in_batches_and_the_versions_stay() {
    let mut store = CheckedStore::founded();
    store.apply_all([put("a", "one"), put("a", "two"), put("b", "one"), put("c", "one")]);
    assert_eq!(store.view().compaction_due(), Ok(None));
    restore(&mut store);
    store.apply_all([put("d", "one")]);
    for expected in [(2, true), (1, false)] {
        let due = store.view().compaction_due().unwrap().unwrap();
        let outcome = store.outcome(Command::Compact(Compact { rows: 2, ..due }));
        let Ok(Success::Compacted { rows, more, .. }) = outcome else { panic!("{outcome:?}") };
        assert_eq!((rows, more), expected);
    }
    assert_eq!((store.view().compaction_due(), rows(&store, Table::ConfigChange)), (Ok(None), 1));
    assert_eq!(at(&store, "a", 2), Ok(Some("one".to_owned())));
}

#[test]
fn a_watch_reads_whole_revisions_from_where_it_stopped() {
    let mut store = CheckedStore::founded();
    store.outcome(put("a/1", "one")).unwrap();
    store.outcome(put("b/1", "x")).unwrap();
    store.outcome(delete("a/1")).unwrap();
    let page =
        store.view().config_events(&default_ns(), rev(1), |key| key.as_str().starts_with("a/")).unwrap();
    let seen: Vec<u64> = page.events.iter().map(|event| event.revision.as_u64()).collect();
    assert_eq!((seen, page.seen), (vec![2, 4], rev(4)));
    let page = store.view().config_events(&default_ns(), rev(2), |_| true).unwrap();
    assert_eq!(page.events.len(), 2);
    let page = store.view().config_events(&ns("other"), rev(1), |_| true).unwrap();
    assert_eq!((page.events, page.seen), (vec![], rev(4)));
}

#[test]
fn the_keys_of_a_session_go_with_it_at_one_revision() {
    let mut store = CheckedStore::founded();
    store.session("s");
    store.outcome(put_owned("a", "s")).unwrap();
    store.outcome(put_owned("b", "s")).unwrap();
    store.outcome(put("stays", "x")).unwrap();
    let ended = store.apply(expire(&[("s", 2)], &[]));
    let gone = |key| Change::ConfigDeleted { namespace: default_ns(), key: config_key(key), expired: true };
    let changes: Vec<&Event> = ended.events.iter().collect();
    assert_eq!(changes[0], &Event { revision: rev(6), change: gone("a") });
    assert_eq!(changes[1], &Event { revision: rev(6), change: gone("b") });
    assert!(matches!(changes[2].change, Change::SessionEnded { .. }));
    assert_eq!((at(&store, "a", 5), at(&store, "a", 6)), (Ok(Some("x".to_owned())), Ok(None)));
    assert_eq!(at(&store, "stays", 6), Ok(Some("x".to_owned())));
}

#[test]
fn every_put_sets_the_owner_of_the_key() {
    let mut store = CheckedStore::founded();
    store.session("s");
    store.session("t");
    store.outcome(put_owned("k", "s")).unwrap();
    store.outcome(put_owned("k", "t")).unwrap();
    store.outcome(put_owned("k", "t")).unwrap();
    let owned = |store: &CheckedStore| {
        let live = store.view().live_sessions().unwrap();
        live.iter().map(|session| session.owned).collect::<Vec<u64>>()
    };
    assert_eq!(owned(&store), [0, 1]);
    store.outcome(put("k", "permanent")).unwrap();
    assert_eq!(owned(&store), [0, 0]);
    store.outcome(end("t")).unwrap();
    assert_eq!(at(&store, "k", 8), Ok(Some("permanent".to_owned())));
    assert_eq!(store.refusal(put_owned("k", "nobody")), Rejection::SessionNotFound);
    assert!(matches!(store.refusal(put_owned("k", "t")), Rejection::SessionExpired { .. }));
}

#[test]
fn a_key_of_a_claims_own_session_goes_with_the_claim() {
    let mut store = CheckedStore::founded();
    store.outcome(try_own("l", "x")).unwrap();
    store.outcome(put_owned("k", "c-2")).unwrap();
    store.outcome(super::release("l", "x")).unwrap();
    assert_eq!(at(&store, "k", 4), Ok(None));
}

#[test]
fn changes_of_locks_and_sessions_are_kept_for_a_while() {
    let mut store = CheckedStore::with(Settings { events_max: 4, events_ms: 1_000, ..Settings::default() });
    store.session("a");
    store.session("b");
    store.session("c");
    let logged = |store: &CheckedStore, after| {
        let page = store.view().logged_events(rev(after), |_| true).unwrap();
        page.events.iter().map(|event| event.revision.as_u64()).collect::<Vec<u64>>()
    };
    assert_eq!(logged(&store, 1), [2, 3, 4]);
    store.session("d");
    store.session("e");
    assert_eq!(store.view().meta().unwrap().events_compacted_revision, rev(2));
    assert_eq!(logged(&store, 2), [3, 4, 5, 6]);
    let _ = store.at(1_000).tick();
    assert_eq!(logged(&store, 6), [] as [u64; 0]);
    assert_eq!(store.view().meta().unwrap().events_compacted_revision, rev(6));
    assert_eq!(store.view().meta().unwrap().time, LogTime::from_ms(1_000));
}
