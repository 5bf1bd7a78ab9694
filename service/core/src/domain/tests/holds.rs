//! Holds, downgrades, sessions that end as lost, and the bytes of cluster level 5.

use super::golden_level_4::assert_pinned;
use super::{
    CheckedStore, claim_ref, create_delayed, grants, id, lock_ref, queue_own, release, try_lock, try_own,
};
use crate::FencingToken;
use crate::domain::{Acquire, Applied, Command, LockCommand, LockMode, Maintenance, Rejection};

fn acquire_of(command: Command) -> Acquire {
    let Command::Acquire(acquire) = command else { panic!("{command:?}") };
    acquire
}

fn with_hold(command: Command, min_hold_ms: u64) -> Command {
    Command::Lock(LockCommand::Acquire { acquire: acquire_of(command), min_hold_ms })
}

fn reader(claim: &str) -> Command {
    Command::Acquire(Acquire { mode: LockMode::Shared, ..acquire_of(queue_own("l", claim)) })
}

fn close(by: &str, for_ms: u64) -> Command {
    let maintenance =
        Maintenance { lock: lock_ref("l"), for_ms, by: by.to_owned(), reason: "why".to_owned() };
    Command::Lock(LockCommand::Close(maintenance))
}

pub(super) fn force(token: FencingToken) -> Command {
    Command::ForceRelease { lock: lock_ref("l"), token, reason: String::new() }
}

fn downgrade(claim: &str) -> Command {
    Command::Lock(LockCommand::Downgrade { claim: claim_ref("l", claim) })
}

fn forfeit() -> Command {
    Command::Lock(LockCommand::Forfeit { session: id("s") })
}

fn granted(applied: &Applied) -> Vec<String> {
    grants(applied).into_iter().map(|(claim, _)| claim).collect()
}

fn lift(store: &mut CheckedStore) -> Applied {
    let token = store.view().hold(&lock_ref("l")).unwrap().unwrap().token;
    store.apply(force(token))
}

#[track_caller]
fn assert_granted_at(store: &mut CheckedStore, time_ms: u64, claim: &str) {
    assert_eq!(granted(&store.at(time_ms - 1).tick()), [""; 0]);
    assert_eq!(granted(&store.at(time_ms).tick()), [claim]);
}

#[test]
fn a_minimum_hold_begins_in_the_entry_that_grants_a_waiter() {
    let mut store = CheckedStore::founded();
    store.at(0).apply_all([with_hold(try_own("l", "a"), 100), release("l", "a")]);
    store.apply_all([
        with_hold(reader("gone"), 900),
        with_hold(reader("b"), 200),
        reader("c"),
        release("l", "gone"),
    ]);
    assert_granted_at(&mut store, 100, "b");
    // A retry does not start it again.
    store.at(250).apply_all([with_hold(reader("b"), 200)]);
    assert_granted_at(&mut store, 300, "c");
}

#[test]
fn lifting_a_hold_leaves_the_other_and_the_lock_delay() {
    for is_lost_first in [true, false] {
        let mut store = CheckedStore::founded();
        store.at(0).apply_all([create_delayed("s", 500), with_hold(try_lock("l", "a", "s"), 9_000)]);
        store.apply_all(is_lost_first.then(forfeit));
        store.apply_all([close("ops", 5_000), queue_own("l", "b")]);
        assert!(granted(&lift(&mut store)).is_empty());
        assert!(granted(&lift(&mut store)).is_empty());
        assert!(matches!(
            store.refusal(try_own("l", "c")),
            Rejection::LockHeld { delay_remaining_ms: 500, .. }
        ));
        assert_granted_at(&mut store, 500, "b");
    }
}

#[test]
fn a_hold_does_not_shorten_a_lock_delay_that_began_before_it() {
    let mut store = CheckedStore::founded();
    store.at(0).apply_all([create_delayed("s", 500), try_lock("l", "a", "s"), forfeit()]);
    store.apply_all([close("ops", 100), queue_own("l", "b")]);
    assert!(granted(&lift(&mut store)).is_empty());
    assert_granted_at(&mut store, 500, "b");
}

#[test]
fn only_its_own_caller_or_a_forced_release_shortens_a_maintenance_hold() {
    let mut store = CheckedStore::founded();
    store.at(0).apply_all([close("ops", 900), queue_own("l", "a")]);
    assert!(matches!(store.refusal(close("dev", 800)), Rejection::LockClosed { .. }));
    store.apply_all([close("ops", 300)]);
    assert_granted_at(&mut store, 300, "a");
    store.apply_all([close("ops", 900), queue_own("l", "b"), release("l", "a")]);
    assert!(matches!(store.refusal(force(FencingToken::default())), Rejection::TokenMismatch { .. }));
    assert_eq!(granted(&lift(&mut store)), ["b"]);
}

#[test]
fn a_downgrade_admits_the_readers_before_the_next_writer() {
    let mut store = CheckedStore::founded();
    store.apply_all([try_own("l", "a"), reader("b"), queue_own("l", "c"), reader("d")]);
    assert_eq!(store.refusal(downgrade("c")), Rejection::CannotDowngrade);
    assert_eq!(granted(&store.apply(downgrade("a"))), ["b"]);
    assert!(store.apply(downgrade("a")).events.is_empty());
    assert!(granted(&store.apply(release("l", "b"))).is_empty());
    assert_eq!(granted(&store.apply(release("l", "a"))), ["c"]);
}

#[test]
fn every_format_of_level_5_is_as_it_is_pinned() {
    let commands = [
        create_delayed("s", 5),
        with_hold(try_lock("l", "a", "s"), 6),
        with_hold(queue_own("l", "b"), 7),
        close("ops", 8),
        try_own("l", "c"),
        downgrade("a"),
        downgrade("b"),
        forfeit(),
    ];
    assert_pinned(CheckedStore::founded_at(1), commands.into_iter(), include_str!("level_5.txt"));
}
