//! Retirement, the quiet period, and jumps of the revision.

use super::golden_level_4::assert_pinned;
use super::restore::restore_as;
use super::{
    CheckedStore, create, create_delayed, expire, grants, id, put, queue, rev, scope, token, try_lock,
    try_own,
};
use crate::domain::{Command, OperatingCommand, OperatingState, Rejection, RestoreKind, SessionState};
use crate::limits::RAISED_REVISION_MAX;

const RETIRE: Command = Command::Operate(OperatingCommand::Retire);
const RESUME: Command = Command::Operate(OperatingCommand::Resume);

const fn quiet(period_ms: u64) -> Command {
    Command::Operate(OperatingCommand::Quiet { period_ms })
}

fn raise(revision: u64) -> Command {
    Command::Operate(OperatingCommand::RaiseRevision { revision: rev(revision) })
}

#[test]
fn the_commands_and_their_row_are_as_pinned() {
    let commands = [raise(900), quiet(30_000), create("a"), RETIRE, create("a"), RESUME, RETIRE];
    assert_pinned(CheckedStore::founded_at(1), commands.into_iter(), include_str!("operating_level_5.txt"));
}

#[test]
fn the_quiet_period_holds_back_only_new_sessions() {
    let mut store = CheckedStore::founded();
    store.at(1_000).outcome(quiet(5_000)).unwrap();

    store.at(5_999);
    assert_eq!(store.refusal(create("a")), Rejection::Quiet { remaining_ms: 1 });
    assert_eq!(store.refusal(try_own("lock", "x")), Rejection::Quiet { remaining_ms: 1 });
    store.outcome(put("k", "v")).unwrap();

    store.at(6_000).outcome(try_own("lock", "x")).unwrap();
}

#[test]
fn a_retirement_does_not_shorten_the_quiet_period_but_an_administrator_can() {
    let mut store = CheckedStore::founded();
    store.apply_all([quiet(5_000), RETIRE, RESUME]);
    assert_eq!(store.refusal(create("a")), Rejection::Quiet { remaining_ms: 5_000 });

    store.apply_all([quiet(0), create("a")]);
    assert_eq!(store.view().operating_state(), Ok(OperatingState::default()));
}

#[test]
fn a_retired_store_changes_nothing_and_ends_no_lock_delay() {
    let mut store = CheckedStore::founded();
    store.apply_all([
        create_delayed("a", 500),
        create("b"),
        try_lock("lock", "x", "a"),
        queue("lock", "y", "b"),
    ]);
    store.outcome(expire(&[("a", 2)], &[])).unwrap();
    store.outcome(RETIRE).unwrap();

    store.at(10_000);
    for command in [put("k", "v"), create("c"), expire(&[("b", 3)], &[]), raise(900), quiet(1)] {
        assert_eq!(store.refusal(command), Rejection::Retired);
    }
    assert_eq!(store.apply_keyed(scope(1), put("k", "v")).outcome, Err(Rejection::Retired));
    assert_eq!(store.tick().events, []);

    store.outcome(RESUME).unwrap();
    assert_eq!(grants(&store.tick()).len(), 1);
    assert!(store.apply_keyed(scope(1), put("k", "v")).outcome.is_ok(), "the rejection was not stored");
}

#[test]
fn the_revision_only_rises_and_has_a_limit() {
    let mut store = CheckedStore::founded();
    assert_eq!(store.apply(raise(900)).revision, rev(900));
    assert_eq!(store.apply(raise(5)).revision, rev(900));
    assert!(token(900) < token(grants(&store.apply(try_own("lock", "x")))[0].1));
    assert_eq!(store.apply(raise(u64::MAX >> 11)).revision, rev(RAISED_REVISION_MAX));
}

#[test]
fn the_longest_session_counts_its_lock_delay() {
    let mut store = CheckedStore::founded();
    assert_eq!(store.view().longest_session(), Ok(None));
    store.apply_all([create("a"), create_delayed("b", 700), create_delayed("c", 600)]);
    assert_eq!(store.view().longest_session().unwrap().unwrap().0, id("b"));
}

#[test]
fn no_restore_keeps_the_sessions_or_the_retirement() {
    for kind in [RestoreKind::Backup, RestoreKind::Recovery] {
        let mut store = CheckedStore::founded();
        store.apply_all([create("a"), try_lock("lock", "x", "a"), RETIRE]);
        restore_as(&mut store, kind);

        let has_ended = matches!(store.view().session(&id("a")).unwrap(), Some(SessionState::Ended { .. }));
        assert!(has_ended, "{kind:?}");
        assert!(store.outcome(try_own("lock", "y")).is_ok(), "{kind:?}");
        store.outcome(put("k", "v")).unwrap();
    }
}
