//! Forced releases that keep a lock closed for its holder, and grants that must be confirmed.

use super::access::{binding, by, put_record};
use super::golden_level_4::assert_pinned;
use super::holds::force;
use super::suspension::{close, queue_set};
use super::{
    CheckedStore, claim_ref, create, create_delayed, default_ns, end, grants, id, lock_ref, queue, queue_own,
    release, token, try_lock, try_own,
};
use crate::domain::{Acquire, ClaimRef, Command, EndReason, LockCommand, LockMode, Rejection, Success};
use crate::{FencingToken, LogTime};

/// The TTL of the sessions.
const TTL_MS: u64 = 15_000;

fn revoke(token: FencingToken) -> Command {
    Command::Lock(LockCommand::Revoke { lock: lock_ref("l"), token, reason: String::new() })
}

fn revoke_session() -> Command {
    Command::Lock(LockCommand::RevokeSession { session: id("s") })
}

fn provisional(claim: &str) -> Command {
    let Command::Acquire(acquire) = queue_own("l", claim) else { unreachable!("it makes an acquire") };
    Command::Lock(LockCommand::AcquireProvisionally { acquire, min_hold_ms: 60_000 })
}

fn confirm(claim: &str) -> Command {
    Command::Lock(LockCommand::Confirm { claim: claim_ref("l", claim) })
}

fn withdraw(claim: &str) -> Command {
    Command::Lock(LockCommand::Withdraw { claim: claim_ref("l", claim) })
}

/// Session `s` holds `l` with the claim `a` and the token 3, and `next` waits for it.
fn contended(lock_delay_ms: u64) -> CheckedStore {
    let mut store = CheckedStore::founded_at(7);
    store.apply_all([create_delayed("s", lock_delay_ms), try_lock("l", "a", "s"), queue_own("l", "next")]);
    store
}

fn granted(store: &mut CheckedStore, command: Command) -> Vec<String> {
    let applied = store.apply(command);
    assert!(applied.outcome.is_ok(), "{applied:?}");
    grants(&applied).into_iter().map(|(claim, _)| claim).collect()
}

fn assert_opens_at(store: &mut CheckedStore, at_ms: u64) {
    assert!(granted(store.at(at_ms - 1), Command::Tick).is_empty());
    assert_eq!(granted(store.at(at_ms), Command::Tick), ["next"]);
}

#[test]
fn the_commands_and_their_rows_are_as_pinned() {
    let commands = [revoke(token(3)), revoke_session(), provisional("p"), confirm("next"), withdraw("next")];
    assert_pinned(contended(5), commands.into_iter(), include_str!("revocations_level_7.txt"));
}

#[test]
fn the_claim_ends_at_once_and_the_lock_opens_after_the_ttl_and_the_lock_delay() {
    for command in [revoke(token(3)), revoke_session()] {
        let mut store = contended(500);
        let (Ok(Success::Revoked { opens_in_ms, .. }) | Ok(Success::SessionRevoked { opens_in_ms })) =
            store.at(100).outcome(command)
        else {
            panic!("nothing was revoked")
        };
        assert_eq!(opens_in_ms, TTL_MS + 500);
        let ended = Rejection::ClaimEnded { reason: EndReason::Forced, token: Some(token(3)) };
        assert_eq!(store.refusal(try_lock("l", "a", "s")), ended);
        assert_opens_at(&mut store, 100 + TTL_MS + 500);
    }
}

#[test]
fn the_holder_or_an_administrator_ends_the_wait_but_not_the_lock_delay() {
    let forfeit = Command::Lock(LockCommand::Forfeit { session: id("s") });
    for revocation in [revoke(token(3)), revoke_session()] {
        for lift in [release("l", "a"), end("s"), forfeit.clone(), force(token(3))] {
            let mut store = contended(0);
            assert!(granted(&mut store, revocation.clone()).is_empty());
            assert_eq!(granted(&mut store, lift.clone()), ["next"]);

            let mut store = contended(500);
            store.apply_all([revocation.clone()]);
            assert!(granted(store.at(2_000), lift).is_empty());
            assert_opens_at(&mut store, 2_500);
        }
    }
}

#[test]
fn nothing_else_ends_the_wait() {
    let mut store = contended(0);
    store.apply_all([try_lock("other", "a", "s"), revoke(token(3)), revoke_session(), revoke_session()]);
    store.apply_all([release("other", "a"), release("l", "b"), create("t"), end("t"), close("l", 10)]);
    assert!(matches!(store.refusal(revoke(token(3))), Rejection::TokenMismatch { .. }));
    assert_opens_at(&mut store, TTL_MS);
}

#[test]
fn only_the_owner_can_release_a_revoked_claim() {
    let mut store = CheckedStore::founded_at(7);
    store.apply_all(["a", "b"].map(|name| put_record(name, binding(name, "user"))));
    store.apply_all([by("a", create("s")), by("a", try_lock("l", "a", "s")), queue_own("l", "next")]);
    store.apply_all([revoke(token(5))]);

    for command in [release("l", "a"), end("s"), revoke_session()] {
        assert!(matches!(store.refusal(by("b", command)), Rejection::Denied(_)));
    }
    assert_eq!(granted(&mut store, by("a", release("l", "a"))), ["next"]);
}

#[test]
fn all_locks_of_a_set_stay_closed_and_open_together() {
    let set = ClaimRef::lock_set(default_ns(), claim_ref("l", "a").claim);
    for lift in [Command::Release { claim: set }, release("m", "a"), force(token(3))] {
        let mut store = CheckedStore::founded_at(7);
        store.apply_all([
            create("s"),
            queue_set(&["l", "m"], "a", "s"),
            queue_own("l", "x"),
            queue_own("m", "y"),
        ]);
        assert!(granted(&mut store, revoke(token(3))).is_empty());
        assert_eq!(granted(&mut store, lift), ["x", "y"]);
    }
}

#[test]
fn a_lock_waits_for_each_of_its_revoked_holders() {
    let reader = |claim| {
        let Command::Acquire(acquire) = try_lock("l", claim, "s") else {
            unreachable!("it makes an acquire")
        };
        Command::Acquire(Acquire { mode: LockMode::Shared, ..acquire })
    };
    let mut store = CheckedStore::founded_at(7);
    store.apply_all([create("s"), reader("a"), reader("b"), queue_own("l", "next"), revoke(token(3))]);
    store.at(1_000).apply_all([revoke(token(4))]);
    assert!(granted(&mut store, release("l", "b")).is_empty());
    assert_opens_at(&mut store, TTL_MS);
}

#[test]
fn an_unconfirmed_grant_is_withdrawn_with_its_minimum_hold() {
    let mut store = CheckedStore::founded_at(7);
    store.apply_all([create("s"), try_own("l", "a"), provisional("p"), queue("l", "next", "s")]);
    let due = |store: &CheckedStore, now_ms| store.view().unconfirmed_claims(100, LogTime::from_ms(now_ms));
    assert_eq!(due(&store, 1_000), Ok(Vec::new()));

    store.at(1_000).apply_all([release("l", "a")]);
    assert_eq!((due(&store, 1_099), due(&store, 1_100)), (Ok(Vec::new()), Ok(vec![claim_ref("l", "p")])));
    assert_eq!(granted(&mut store, withdraw("p")), ["next"]);
    assert!(matches!(store.refusal(confirm("p")), Rejection::ClaimEnded { .. }));
    assert_eq!(due(&store, 9_000), Ok(Vec::new()));
}

#[test]
fn a_confirmed_grant_stays() {
    let mut store = CheckedStore::founded_at(7);
    store.apply_all([try_own("l", "a"), provisional("p"), release("l", "a"), confirm("p"), provisional("p")]);
    assert_eq!(store.apply(withdraw("p")).events, []);
}
