//! Handovers, takeovers, and the limit of leases.

use super::golden_level_4::assert_pinned;
use super::prefixes::rollback;
use super::restore::restore_as;
use super::retention::delete;
use super::schemas::rollback_key;
use super::{
    CheckedStore, config_key, create, create_delayed, default_ns, grants, id, put, queue, release, rev,
    try_lock, try_own,
};
use crate::domain::{
    Command, Compact, FLOOR, HandOver, HistoryCommand, NewHistory, OperatingCommand, Rejection, RestoreKind,
    SessionSpec, SessionState, SuccessionCommand, SuccessionRejection, Successor, TakeOver, Trim,
};
use crate::limits::{EXPIRE_SESSIONS_MAX, KEY_TTL_SESSION_NAME};
use crate::{LogTime, NodeId, Revision};

const RETIRE: Command = Command::Operate(OperatingCommand::Retire);
const RESUME: Command = Command::Operate(OperatingCommand::Resume);
const FORCED: Option<NewHistory> =
    Some(NewHistory { history_id: 9, revision: Revision::new(90_000), quiet_ms: 5_000 });

fn node(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

fn handover(cluster_id: &str, to: u64) -> HandOver {
    let successor = Successor {
        cluster_id: cluster_id.to_owned(),
        node: node(to),
        api: None,
        is_waiting: true,
        is_forced: false,
    };
    HandOver { successor, may_retire: true, revision: None }
}

fn send(handover: HandOver) -> Command {
    Command::Succession(SuccessionCommand::HandOver(handover))
}

fn take_over(cluster_id: &str, by: u64, forced: Option<NewHistory>) -> Command {
    let takeover = TakeOver {
        cluster_id: cluster_id.to_owned(),
        node: node(by),
        key: None,
        forced,
        contact: crate::domain::Contact {
            endpoints: vec!["https://old:7700".to_owned()],
            ca: Some("pem".to_owned()),
            tls_name: Some("old".to_owned()),
            secret: Some("secret".to_owned()),
        },
    };
    Command::Succession(SuccessionCommand::TakeOver(takeover))
}

const fn limit(ms: Option<u64>) -> Command {
    Command::Succession(SuccessionCommand::LimitLeases { ms })
}

fn cluster_id(store: &CheckedStore) -> String {
    store.view().meta().unwrap().cluster_id.unwrap()
}

fn predecessors(store: &CheckedStore) -> Vec<(String, bool)> {
    let all = store.view().succession().unwrap().predecessors.into_iter();
    all.map(|old| (old.cluster_id, old.replacement == crate::domain::Replacement::Planned)).collect()
}

#[test]
fn the_commands_and_their_row_are_as_pinned() {
    let note = Command::Succession(SuccessionCommand::NoteStandby {
        node: node(7),
        api: Some("us:7700".to_owned()),
        right: Some(crate::domain::RetireRight {
            digest: "digest".to_owned(),
            holder: crate::access::Requester::ANONYMOUS,
        }),
    });
    let commands = [
        note,
        limit(Some(60_000)),
        create("a"),
        send(handover("us", 7)),
        take_over("us", 7, None),
        take_over("eu", 8, FORCED),
    ];
    assert_pinned(CheckedStore::founded_at(1), commands.into_iter(), include_str!("succession_level_6.txt"));
}

#[test]
fn a_handover_succeeds_for_one_node_and_cannot_be_undone() {
    let mut store = CheckedStore::founded();
    store.apply_all([send(handover("us", 7)), send(handover("again", 7))]);

    let has_successor = Rejection::Succession(SuccessionRejection::HasSuccessor("us".to_owned()));
    assert_eq!(store.refusal(send(handover("other", 8))), has_successor);
    assert_eq!(store.refusal(RESUME), has_successor);
    assert_eq!(store.refusal(put("k", "v")), Rejection::Retired);
    assert_eq!(
        store.refusal(take_over("other", 8, None)),
        Rejection::Succession(SuccessionRejection::NoHandover)
    );
}

#[test]
fn a_copy_becomes_the_successor_only_of_the_retired_state_that_it_has() {
    let mut store = CheckedStore::founded();
    let copied_at =
        |revision| send(HandOver { may_retire: false, revision: Some(revision), ..handover("us", 7) });
    let before = store.tick().revision;
    let not_retired = Rejection::Succession(SuccessionRejection::NotRetired);
    assert_eq!(store.refusal(copied_at(before)), not_retired);

    store.apply_all([RETIRE, RESUME, put("k", "v"), RETIRE]);
    assert_eq!(store.refusal(copied_at(before)), not_retired);
    store.outcome(copied_at(before.next())).unwrap();
}

#[test]
fn a_planned_takeover_keeps_holders_and_waiters() {
    let mut store = CheckedStore::founded();
    let old = cluster_id(&store);
    store.apply_all([create("a"), create("b"), try_lock("lock", "x", "a"), queue("lock", "y", "b")]);
    store.apply_all([send(handover("us", 7)), take_over("us", 7, None)]);

    assert_eq!((cluster_id(&store), predecessors(&store)), ("us".to_owned(), vec![(old.clone(), true)]));
    assert!(store.view().succession().unwrap().continues(&old));
    assert_eq!(grants(&store.apply(release("lock", "x"))).len(), 1);
}

#[test]
fn a_forced_takeover_ends_all_sessions_in_one_entry_and_gives_up_the_named_successor() {
    let mut store = CheckedStore::founded();
    let old = cluster_id(&store);
    store.apply_all((0..=EXPIRE_SESSIONS_MAX).map(|number| create(&format!("s{number}"))));
    store.apply_all([try_lock("lock", "x", "s0"), queue("lock", "y", "s1"), send(handover("lost", 7))]);

    let applied = store.apply(take_over("us", 8, FORCED));
    assert_eq!((applied.revision, applied.events), (rev(90_000), Vec::new()));
    assert_eq!(store.view().meta().unwrap().counters.sessions, 0);
    assert!(matches!(store.view().session(&id("s1")), Ok(Some(SessionState::Ended { .. }))));
    assert_eq!(store.refusal(try_own("lock", "z")), Rejection::Quiet { remaining_ms: 5_000 });
    assert_eq!(predecessors(&store), [(old.clone(), false), ("lost".to_owned(), false)]);
    assert!(!store.view().succession().unwrap().continues(&old));
}

#[test]
fn a_restore_of_a_copy_of_any_level_reaches_the_newest_and_records_its_predecessor_and_revisions() {
    for level in 1..=FLOOR.0 {
        let mut store = CheckedStore::founded_at(level);
        store.apply_all([put("app/a", "one"), put("app/a", "two"), try_own("lock", "x")]);
        let old = cluster_id(&store);
        restore_as(&mut store, RestoreKind::Backup);
        assert_eq!(
            (store.machine.meta().level, predecessors(&store)),
            (crate::domain::LEVEL, vec![(old, false)])
        );
        store.outcome(rollback("app/", rev(2))).unwrap();
        assert_eq!(
            store.view().config_get(&default_ns(), &config_key("app/a")).unwrap().unwrap().value,
            "one"
        );
    }
}

#[test]
fn the_limit_of_leases_counts_the_lock_delay_but_not_a_key_that_only_expires() {
    let mut store = CheckedStore::founded();
    let Command::CreateSession { spec, .. } = create("a") else { unreachable!() };
    store.apply_all([limit(Some(spec.ttl_ms)), create("a")]);
    let too_long = Rejection::Succession(SuccessionRejection::LeaseTooLong(spec.ttl_ms));
    assert_eq!(store.refusal(create_delayed("b", 1)), too_long);

    let of_key = SessionSpec { name: KEY_TTL_SESSION_NAME.to_owned(), ..SessionSpec::with_ttl(3_600_000) };
    store.outcome(Command::CreateSession { id: id("key"), spec: of_key }).unwrap();
    assert_eq!(store.view().longest_session().unwrap().unwrap().0, id("a"));
    store.apply_all([limit(None), create_delayed("b", 1)]);
}

/// Returns a store whose prefix `app/` has changed after the returned revision.
fn with_changed_prefix() -> (CheckedStore, Revision) {
    let mut store = CheckedStore::founded();
    store.apply_all([put("app/a", "one"), put("app/b", "one")]);
    let good = store.view().meta().unwrap().revision;
    store.apply_all([put("app/a", "two"), delete("app/b"), put("app/c", "two")]);
    (store, good)
}

#[test]
fn config_is_rolled_back_across_restores_but_not_to_a_lost_revision() {
    let (mut store, good) = with_changed_prefix();
    let last = store.view().meta().unwrap().revision;
    restore_as(&mut store, RestoreKind::Backup);
    store.apply_all([put("app/d", "three"), take_over("eu", 8, FORCED)]);
    let compact = Compact { superseded_before: LogTime::default(), history_bytes: u64::MAX, rows: 100 };
    store.outcome(Command::Compact(compact)).unwrap();

    let lost = store.refusal(rollback("app/", last.next()));
    assert_eq!(lost, Rejection::RevisionCompacted { oldest: rev(90_000) });
    assert_eq!(store.refusal(rollback_key("app/a", last.next())), lost);
    store.outcome(rollback_key("app/a", good)).unwrap();
    store.outcome(rollback("app/", good)).unwrap();
    let now = store.view().meta().unwrap().revision;
    assert_eq!(store.view().config_diff(&default_ns(), "app/", [good, now], None, 10).unwrap().items, []);
    let undone = store.view().config_diff(&default_ns(), "app/", [rev(90_000), now], None, 10).unwrap();
    assert_eq!(undone.items.len(), 4);
}

#[test]
fn a_trim_after_a_restore_compacts_the_inherited_revisions() {
    let (mut store, good) = with_changed_prefix();
    restore_as(&mut store, RestoreKind::Backup);
    let keys = [(config_key("app/a"), good.next())].into();
    let trim = Trim { namespace: default_ns(), keys, keep: 1, generation: 0 };
    store.outcome(Command::History(HistoryCommand::Trim(trim))).unwrap();
    for prefix in ["", "app/"] {
        assert_eq!(
            store.refusal(rollback(prefix, good)),
            Rejection::RevisionCompacted { oldest: good.next() }
        );
    }
    store.outcome(rollback("app/", good.next())).unwrap();
}
