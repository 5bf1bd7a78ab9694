//! Lock sets that wait for a maintenance hold, and the claims that pass them.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    CheckedStore, claim_ref, create, default_ns, end, grants, id, lock_ref, queue, queue_own, release,
    try_lock, try_own,
};
use crate::domain::{
    AcquireSet, Applied, Change, Command, EndReason, IfHeld, LockCommand, LockMode, LockSetState,
    Maintenance, Rejection,
};
use crate::limits::{DEADLOCK_VISITED_MAX, LOCK_SET_MAX, PASSED_SETS_MAX};
use crate::testing::Random;
use crate::{ClaimId, SessionId};

const SESSIONS: [&str; 4] = ["s", "t", "u", "v"];

fn with_sessions() -> CheckedStore {
    let mut store = CheckedStore::founded();
    store.apply_all(SESSIONS.map(create));
    store
}

pub(super) fn close(lock: &str, for_ms: u64) -> Command {
    let maintenance =
        Maintenance { lock: lock_ref(lock), for_ms, by: "ops".to_owned(), reason: String::new() };
    Command::Lock(LockCommand::Close(maintenance))
}

pub(super) fn queue_set(locks: &[&str], claim: &str, session: &str) -> Command {
    Command::AcquireSet(AcquireSet {
        namespace: default_ns(),
        claim: ClaimId::new(claim).unwrap(),
        session: id(session),
        locks: locks.iter().map(|name| (lock_ref(name).lock, LockMode::Exclusive)).collect(),
        if_held: IfHeld::Queue { wait_ms: 1_000, keep_waiting: true },
        label: String::new(),
    })
}

fn granted(applied: &Applied) -> Vec<String> {
    grants(applied).into_iter().map(|(claim, _)| claim).collect()
}

#[test]
fn claims_pass_a_suspended_set_which_keeps_its_place() {
    let mut store = with_sessions();
    store.apply_all([close("a", 100), queue_set(&["a", "b"], "set", "s")]);
    assert_eq!(granted(&store.apply(try_own("b", "first"))), ["first"]);
    store.apply_all([queue_set(&["b", "c"], "second", "t"), queue_own("b", "third")]);
    assert_eq!(granted(&store.apply(release("b", "first"))), ["second"; 2]);
    assert!(granted(&store.at(100).tick()).is_empty());
    assert_eq!(granted(&store.apply(end("t"))), ["set"; 2]);
    assert_eq!(granted(&store.apply(end("s"))), ["third"]);
}

#[test]
fn a_minimum_hold_suspends_no_set() {
    let mut store = with_sessions();
    let hold = Command::HoldLock { claim: claim_ref("a", "job"), min_hold_ms: 100 };
    store.apply_all([try_own("a", "job"), hold, release("a", "job"), queue_set(&["a", "b"], "set", "s")]);
    assert!(matches!(store.refusal(try_own("b", "late")), Rejection::LockHeld { .. }));
}

#[test]
fn a_suspended_set_causes_no_deadlock_and_gives_way_if_it_resumes_into_one() {
    for (is_lifted, has_cycle) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut store = with_sessions();
        store.apply_all([close("a", 100), try_own("c", "holder"), queue_set(&["a", "b", "c"], "set", "s")]);
        store.apply_all([try_lock("b", "outer", "t"), queue("c", "inner", "t")]);
        store.apply_all((!has_cycle).then(|| release("c", "holder")));
        if is_lifted {
            let token = store.view().hold(&lock_ref("a")).unwrap().unwrap().token;
            store.apply_all([Command::ForceRelease { lock: lock_ref("a"), token, reason: String::new() }]);
        } else {
            store.at(100).pass();
        }
        let set = store.view().lock_set(&default_ns(), &ClaimId::new("set").unwrap()).unwrap();
        assert_eq!(set == Some(LockSetState::Ended { reason: EndReason::LeftQueue }), has_cycle);
    }
}

#[test]
fn a_cycle_through_a_suspended_set_counts_only_at_its_closed_lock() {
    for (held, is_deadlock) in [("a", true), ("b", false)] {
        let waits = [queue_set(&["a", "b"], "set", "s"), queue("c", "inner", "t")];
        for first in 0..2 {
            let mut store = with_sessions();
            store.apply_all([
                try_lock(held, "outer", "t"),
                try_lock("c", "own", "s"),
                close("a", 100),
                waits[first].clone(),
            ]);
            let outcome = store.outcome(waits[1 - first].clone());
            assert_eq!(matches!(outcome, Err(Rejection::WouldDeadlock { .. })), is_deadlock, "{outcome:?}");
        }
    }
}

#[test]
fn a_set_that_is_only_behind_a_deadlocked_one_stays() {
    // In the second case, the first set could be granted, but its session would then wait for ever.
    for cycle in [
        vec![try_lock("b", "outer", "t"), queue("a", "inner", "t")],
        vec![
            try_own("b", "holder"),
            try_lock("d", "outer", "t"),
            queue("b", "inner", "t"),
            queue("d", "also", "s"),
        ],
    ] {
        let mut store = with_sessions();
        store.apply_all([
            close("a", 100),
            queue_set(&["a", "b"], "first", "s"),
            queue_set(&["a", "c"], "second", "u"),
        ]);
        store.apply_all(cycle);
        assert_eq!(granted(&store.at(100).tick()), ["second"; 2]);
    }
}

#[test]
fn sets_that_are_too_many_to_check_do_not_resume_into_a_deadlock() {
    let mut store = with_sessions();
    let names: Vec<_> = (0..LOCK_SET_MAX).map(|number| number.to_string()).collect();
    let locks: Vec<_> = names.iter().map(String::as_str).collect();
    // The check visits each part twice: in its session, and in its queue.
    let sets = (0..=DEADLOCK_VISITED_MAX / LOCK_SET_MAX / 2).map(|number| format!("s{number}"));
    let sets = sets.flat_map(|name| [create(&name), queue_set(&locks, &name, &name)]);
    let nested = [try_lock("1", "outer", "t"), queue("0", "inner", "t")];
    store.apply_all([close("0", 100)].into_iter().chain(sets).chain(nested));
    assert_eq!(granted(&store.at(100).tick()), ["inner"]);
}

#[test]
fn a_claim_passes_a_limited_number_of_sets() {
    let mut store = with_sessions();
    store.apply_all([close("a", 100)]);
    let names = (0..=PASSED_SETS_MAX).map(|number| format!("s{number}"));
    store.apply_all(names.flat_map(|name| [create(&name), queue_set(&["a", "b"], &name, &name)]));
    assert!(granted(&store.apply(queue_own("b", "last"))).is_empty());
    assert_eq!(granted(&store.apply(end("s0"))), ["last"]);
}

/// The exclusive claims of a store, according to its events.
#[derive(Default)]
struct ObservedLocks {
    queues: BTreeMap<String, Vec<(ClaimId, SessionId)>>,
    held: BTreeSet<String>,
    closed_until_ms: BTreeMap<String, u64>,
    passes: usize,
}

impl ObservedLocks {
    /// Applies a command, and checks that exactly those claims are granted whose turn it is at free locks.
    fn apply(&mut self, store: &mut CheckedStore, command: Command) {
        self.closed_until_ms.retain(|_, until_ms| store.now_ms < *until_ms);
        for event in store.apply(command).events {
            if let Change::ClaimQueued { claim, session, .. } = event.change {
                self.queues.entry(claim.lock.lock.to_string()).or_default().push((claim.claim, session));
            } else if let Change::ClaimGranted { claim, .. } = event.change {
                let lock = claim.lock.lock.to_string();
                assert!(self.is_free(&lock) && self.next(&lock).is_none_or(|next| *next == claim.claim));
                let queue = self.queues.entry(lock.clone()).or_default();
                self.passes += usize::from(queue.first().is_some_and(|(first, _)| *first != claim.claim));
                queue.retain(|(queued, _)| *queued != claim.claim);
                self.held.insert(lock);
            } else if let Change::ClaimEnded { claim, token, .. } = event.change {
                let lock = claim.lock.lock.to_string();
                if token.is_some() {
                    self.held.remove(&lock);
                }
                self.queues.entry(lock).or_default().retain(|(queued, _)| *queued != claim.claim);
            }
        }
        for (claim, _) in self.queues.values().flatten() {
            let is_due =
                self.locks_of(claim).all(|lock| self.is_free(lock) && self.next(lock) == Some(claim));
            assert!(!is_due, "{claim} waits for free locks");
        }
    }

    fn is_free(&self, lock: &str) -> bool {
        !self.held.contains(lock) && !self.closed_until_ms.contains_key(lock)
    }

    fn locks_of(&self, claim: &ClaimId) -> impl Iterator<Item = &String> {
        self.queues.keys().filter(move |lock| self.queues[*lock].iter().any(|(queued, _)| queued == claim))
    }

    fn next(&self, lock: &str) -> Option<&ClaimId> {
        let mut claims = self.queues.get(lock)?.iter().map(|(claim, _)| claim);
        claims.find(|claim| !self.locks_of(claim).any(|lock| self.closed_until_ms.contains_key(lock)))
    }
}

#[test]
fn random_holds_keep_the_order_and_leave_no_idle_waiter_and_no_deadlock() {
    const LOCKS: [&str; 4] = ["a", "b", "c", "d"];
    let mut passes = 0;
    for seed in 0..150 {
        let mut random = Random::new(seed);
        let mut store = with_sessions();
        let mut observed = ObservedLocks::default();
        let mut releases = Vec::new();
        for step in 0..20 {
            observed.apply(store.at(step), Command::Tick);
            let [lock, other] = [(); 2].map(|()| LOCKS[random.index(LOCKS.len())]);
            let session = SESSIONS[random.index(SESSIONS.len())];
            let claim = format!("c{step}");
            releases.push(release(lock, &claim));
            // Each history begins with a hold and two sets.
            let kind = if step < 3 { step } else { random.below(8) };
            let command = match kind {
                0 => {
                    // Holds that are due together end one by one, which the events do not show.
                    let is_alone = |for_ms: &u64| {
                        observed.closed_until_ms.values().all(|until_ms| *until_ms != step + for_ms)
                    };
                    let for_ms = (1 + random.below(40)..100).find(is_alone).unwrap();
                    observed.closed_until_ms.insert(lock.to_owned(), step + for_ms);
                    close(lock, for_ms)
                }
                1..3 => queue_set(&[lock, other], &claim, session),
                3..5 => queue(lock, &claim, session),
                _ => releases.swap_remove(random.index(releases.len())),
            };
            observed.apply(&mut store, command);
        }
        passes += observed.passes;

        // Once the holds are over, some session always has all its locks, and can end.
        while let Some(until_ms) = observed.closed_until_ms.values().copied().min() {
            observed.apply(store.at(until_ms), Command::Tick);
        }
        let mut live = SESSIONS.to_vec();
        while !live.is_empty() {
            let waits =
                |name: &str| observed.queues.values().flatten().any(|(_, session)| *session == id(name));
            let done = live.iter().position(|name| !waits(name));
            let done = done.unwrap_or_else(|| panic!("seed {seed}: {live:?} are deadlocked"));
            observed.apply(&mut store, end(live.remove(done)));
        }
    }
    assert!(passes >= 30, "only {passes} grants have passed a set");
}
