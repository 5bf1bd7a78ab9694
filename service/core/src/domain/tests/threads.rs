//! Threads that share a session, and name the claims that they hold while they wait.

use std::collections::BTreeSet;

use super::golden_level_4::assert_pinned;
use super::suspension::{close, queue_set};
use super::{CheckedStore, create, grants, queue, release, try_lock};
use crate::ClaimId;
use crate::domain::{ClaimRef, Command, LockSetState, Outcome, Rejection, Success};
use crate::testing::Random;

fn holding<'c>(claims: impl IntoIterator<Item = &'c str>, command: Command) -> Command {
    let claims = claims.into_iter().map(|claim| ClaimId::new(claim).unwrap()).collect();
    Command::Holding { claims, command: Box::new(command) }
}

/// Session `s` holds `x` with the claim `sx`, and session `t` holds `y` with `ty`.
fn two_holders() -> CheckedStore {
    with_two_holders(CheckedStore::founded())
}

fn with_two_holders(mut store: CheckedStore) -> CheckedStore {
    store.apply_all([create("s"), create("t"), try_lock("x", "sx", "s"), try_lock("y", "ty", "t")]);
    store
}

fn cycle(store: &mut CheckedStore, command: Command) -> Vec<String> {
    let Rejection::WouldDeadlock { stuck } = store.outcome(command).unwrap_err() else {
        panic!("no deadlock")
    };
    stuck.iter().map(|wait| format!("{} {}", wait.session, wait.lock)).collect()
}

#[test]
fn the_command_and_its_rows_are_as_pinned() {
    let commands = [holding(["sx"], queue("y", "sy", "s")), holding([], queue_set(&["x", "y"], "set", "t"))];
    assert_pinned(
        with_two_holders(CheckedStore::founded_at(1)),
        commands.into_iter(),
        include_str!("threads_level_6.txt"),
    );
}

#[test]
fn a_wait_keeps_only_the_claims_that_it_names() {
    let mut store = two_holders();
    store.outcome(holding([], queue("x", "idle", "t"))).unwrap();
    store.outcome(queue("y", "sy", "s")).unwrap();

    assert_eq!(cycle(&mut store, holding(["ty"], queue("x", "nested", "t"))), ["t x", "t x", "s y"]);
    assert_eq!(cycle(&mut store, queue("x", "unnamed", "t")), ["t x", "t x", "s y"]);
}

#[test]
fn a_repeated_request_replaces_the_named_claims_unless_that_closes_a_cycle() {
    for wait in [queue("y", "sy", "s"), queue_set(&["y", "z"], "set", "s")] {
        let mut store = two_holders();
        let first = store.outcome(holding([], wait.clone())).unwrap();
        assert_eq!(store.view().is_repeated_claim(&holding([], wait.clone())), Ok(true));
        assert_eq!(store.view().is_repeated_claim(&holding(["sx"], wait.clone())), Ok(false));
        store.outcome(holding(["sx"], wait.clone())).unwrap();
        assert_eq!(cycle(&mut store, queue("x", "tx", "t")), ["t x", "s y"]);

        store.apply_all([holding([], wait.clone()), queue("x", "tx", "t")]);
        assert_eq!(cycle(&mut store, holding(["sx"], wait.clone())), ["s y", "t x"]);
        assert!(matches!(store.refusal(wait), Rejection::WouldDeadlock { .. }));
        assert!(!grants(&store.apply(release("y", "ty"))).is_empty(), "it has lost its place: {first:?}");
    }
}

#[test]
fn a_claim_queues_behind_another_thread_of_its_session() {
    let mut store = two_holders();
    assert_eq!(cycle(&mut store, holding(["sx"], queue("x", "nested", "s"))), ["s x"]);
    store.outcome(holding(["unknown"], queue("x", "next", "s"))).unwrap();
    assert_eq!(grants(&store.apply(release("x", "sx")))[0].0, "next");
}

#[test]
fn a_set_resumes_unless_its_own_thread_is_in_the_cycle() {
    for (named, ends) in [(None, false), (Some("sx"), true)] {
        let mut store = two_holders();
        store.apply_all([
            close("z", 100),
            holding(named, queue_set(&["y", "z"], "set", "s")),
            queue("x", "tx", "t"),
        ]);
        store.at(100).pass();
        let set = store.view().lock_set(&super::default_ns(), &ClaimId::new("set").unwrap()).unwrap();
        assert_eq!(matches!(set, Some(LockSetState::Ended { .. })), ends, "{set:?}");
    }
}

/// A thread that works on two stores: in one it shares its session, and in the other it has its own.
#[derive(Default)]
struct Thread {
    held: Vec<ClaimRef>,
    queued: Option<ClaimRef>,
}

#[test]
fn threads_that_name_their_claims_are_treated_like_sessions_of_their_own() {
    const LOCKS: [&str; 4] = ["a", "b", "c", "d"];
    const THREADS: usize = 6;
    let kind = |outcome: &Outcome| match outcome {
        Ok(Success::Held { .. } | Success::SetHeld { .. }) => "held",
        Ok(Success::Queued { .. } | Success::SetQueued { .. }) => "queued",
        Err(Rejection::WouldDeadlock { .. }) => "deadlock",
        other => panic!("{other:?}"),
    };
    let mut deadlocks = 0;
    for seed in 0..60 {
        let mut random = Random::new(seed);
        let mut shared = CheckedStore::founded();
        let mut apart = CheckedStore::founded();
        for store in [&mut shared, &mut apart] {
            store.apply_all((0..THREADS).map(|thread| create(&format!("s{thread}"))));
        }
        let mut threads: [Thread; THREADS] = Default::default();
        for step in 0..30 {
            let number = random.index(THREADS);
            let thread = &mut threads[number];
            if thread.queued.is_some() || random.percent(25) {
                let Some(claim) = thread
                    .queued
                    .take_if(|_| random.percent(20))
                    .or_else(|| thread.queued.is_none().then(|| thread.held.pop()).flatten())
                else {
                    continue;
                };
                let granted = grants(&shared.apply(Command::Release { claim: claim.clone() }));
                assert_eq!(granted, grants(&apart.apply(Command::Release { claim })), "seed {seed}");
                let granted: BTreeSet<_> = granted.into_iter().map(|(claim, _)| claim).collect();
                for thread in &mut threads {
                    thread
                        .held
                        .extend(thread.queued.take_if(|queued| granted.contains(queued.claim.as_str())));
                }
                continue;
            }

            let locks = [(); 2].map(|()| LOCKS[random.index(LOCKS.len())]);
            let is_set = random.percent(20);
            let id = format!("c{step}");
            let acquire = |session: usize| {
                let session = format!("s{session}");
                if is_set { queue_set(&locks, &id, &session) } else { queue(locks[0], &id, &session) }
            };
            let named = thread.held.iter().map(|held| held.claim.as_str());
            let result = kind(&shared.outcome(holding(named, acquire(number % 2))));
            assert_eq!(result, kind(&apart.outcome(acquire(number))), "seed {seed}, step {step}");
            let claim = super::claim_ref(locks[0], &id);
            match result {
                "held" => thread.held.push(claim),
                "queued" => thread.queued = Some(claim),
                _ => deadlocks += 1,
            }
        }
    }
    assert!(deadlocks >= 60, "only {deadlocks} waits were rejected");
}
