//! Each rule of the levels below the floor: one log gives the old result at the last level with the rule, and another at the next.

use super::history::{rollback, rows};
use super::holds::force;
use super::suspension::{close, queue_set};
use super::trees::{CONNECT, children, command, write};
use super::{
    CheckedStore, claim_ref, create, grants, ns, put, queue_own, release, releases, rev, token, try_own,
};
use crate::LogTime;
use crate::domain::{
    Command, Compact, NewRelease, Rejection, ReleaseAction, RolloutAction, RolloutStep, Table, TreeAction,
    TreeCommand, TreeRejection, ZnodeOp,
};
use crate::znode::{Acl, Code, Identity};

const COMPACT_ALL: Command =
    Command::Compact(Compact { superseded_before: LogTime::ZERO, history_bytes: 0, rows: 100 });

/// Runs a log at the level before `level`, and at that level.
fn before_and_at<R>(level: u32, log: impl Fn(&mut CheckedStore) -> R) -> [R; 2] {
    [level - 1, level].map(|level| log(&mut CheckedStore::founded_at(level)))
}

fn granted(claim: &str, token: u64) -> Vec<(String, u64)> {
    vec![(claim.to_owned(), token)]
}

#[test]
fn below_level_4_a_compaction_deletes_versions() {
    let rollbacks = before_and_at(4, |store| {
        store.apply_all([put("k", "one"), put("k", "two"), COMPACT_ALL]);
        store.outcome(rollback("k", 2)).map(drop)
    });
    assert_eq!(rollbacks, [Err(Rejection::RevisionCompacted { oldest: rev(3) }), Ok(())]);
}

#[test]
fn below_level_3_no_empty_revision_follows_a_compaction() {
    let tokens = before_and_at(3, |store| {
        store.apply_all([put("k", "one"), put("k", "two"), COMPACT_ALL]);
        grants(&store.apply(try_own("l", "a")))
    });
    assert_eq!(tokens, [granted("a", 4), granted("a", 5)]);
}

#[test]
fn below_level_5_a_forced_release_cannot_lift_a_minimum_hold() {
    let forced = before_and_at(5, |store| {
        let hold = Command::HoldLock { claim: claim_ref("l", "a"), min_hold_ms: 100 };
        store.apply_all([try_own("l", "a"), hold, release("l", "a"), queue_own("l", "b")]);
        let applied = store.apply(force(token(2)));
        (applied.outcome.is_ok(), grants(&applied))
    });
    assert_eq!(forced, [(false, Vec::new()), (true, granted("b", 6))]);
}

#[test]
fn below_level_5_a_znode_with_an_x509_acl_is_not_created() {
    let created = before_and_at(5, |store| {
        let acl = vec![Acl { permissions: Acl::ALL, identity: Identity::new("x509", "CN=a") }];
        store.apply_all([TreeAction::Create, CONNECT].map(command));
        let applied =
            store.apply(write([ZnodeOp::Create { path: "/a".to_owned(), data: None, acl, flags: 0 }]));
        (applied.revision, children(store, "/a").map(drop))
    });
    assert_eq!(created, [(rev(3), Err(Code::NO_NODE)), (rev(4), Ok(()))]);
}

#[test]
fn below_level_6_a_set_that_waits_for_maintenance_blocks_its_other_locks() {
    let passed = before_and_at(6, |store| {
        store.apply_all([
            create("s"),
            try_own("a", "holder"),
            queue_set(&["a", "b", "c"], "set", "s"),
            queue_own("b", "behind"),
        ]);
        [close("a", 100), try_own("c", "new")].map(|command| grants(&store.apply(command)))
    });
    assert_eq!(passed, [[Vec::new(), Vec::new()], [granted("behind", 7), granted("new", 8)]]);
}

#[test]
fn below_level_6_two_trees_have_sessions() {
    let other = |action| Command::Tree(TreeCommand { namespace: ns("other"), unix_ms: 0, action });
    let connections = before_and_at(6, |store| {
        store.apply_all([command(TreeAction::Create), command(CONNECT), other(TreeAction::Create)]);
        store.outcome(other(CONNECT)).map(drop)
    });
    assert_eq!(connections, [Ok(()), Err(Rejection::Tree(TreeRejection::OtherTreeInUse))]);
}

#[test]
fn below_level_2_keys_are_not_counted() {
    let counters = before_and_at(2, |store| {
        store.apply_all([put("k", "v")]);
        rows(store, Table::NamespaceBytes)
    });
    assert_eq!(counters, [0, 1]);
}

#[test]
fn below_level_5_versions_are_whole_rows() {
    let versions = before_and_at(5, |store| {
        store.apply_all([put("k", "one"), put("k", "two")]);
        [Table::ConfigVersion, Table::ConfigChange, Table::VersionLog].map(|table| rows(store, table))
    });
    assert_eq!(versions, [[2, 2, 0], [0, 1, 2]]);
}

#[test]
fn below_level_5_events_are_single_rows() {
    let events = before_and_at(5, |store| {
        store.apply_all([create("a"), create("b")]);
        [Table::Event, Table::EventChunk].map(|table| rows(store, table))
    });
    assert_eq!(events, [[2, 0], [0, 1]]);
}

#[test]
fn below_level_5_a_rollout_has_no_record() {
    let records = before_and_at(5, |store| {
        let start =
            RolloutAction::Start { release: None, steps: vec![RolloutStep::Percent(50)], pause_ms: 0 };
        let actions = [ReleaseAction::Create(NewRelease::default()), ReleaseAction::Rollout(start)];
        store.apply_all([put("a/k", "v")]);
        store.apply_all(actions.map(|action| Command::History(releases::command(action))));
        [Table::RolloutProgress, Table::RolloutHistory].map(|table| rows(store, table))
    });
    assert_eq!(records, [[0, 0], [1, 1]]);
}
