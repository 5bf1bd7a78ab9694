//! Locks and sessions with more claims than fit inline in their rows. The other histories are too
//! small for that.

use std::collections::BTreeMap;

use holdfast_core::domain::{
    Acquire, AcquireSet, ClaimOwner, ClaimRef, Command, IfHeld, LEVEL, LockMode, LockRef, Proposal,
    SessionSpec, Settings,
};
use holdfast_core::testing::Random;
use holdfast_core::{ClaimId, LeaderId, LockName, LogTime, NamespaceName, NodeId, SessionId, Term};

use crate::batching::boundaries_change_nothing;
use crate::cases::{History, cases, for_each_of};
use crate::comparison::{equals_model, rows_stay_sound};
use crate::replica::Replica;

/// Long enough for the contention to rise and fall twice.
const LENGTH: u64 = 400;
/// Number of entries in which the contention rises or falls.
const PHASE_ENTRIES: u64 = 100;
const SESSIONS: u64 = 6;

/// Picks a mode for the most contended lock.
fn mode(random: &mut Random, seed: u64) -> LockMode {
    match seed % 3 {
        0 => LockMode::Permits { permits: 1 + random.u32_below(2), of: 30 },
        1 if random.percent(97) => LockMode::Shared,
        _ if random.percent(60) => LockMode::Shared,
        _ => LockMode::Exclusive,
    }
}

/// Generates a history whose contention rises and falls. Every claim has its own id, and most are
/// on one lock and of few sessions.
fn crowd(seed: u64) -> History {
    let mut random = Random::new(seed ^ 0x0063_726f_7764);
    let settings = Settings {
        session_tombstones_max: 12,
        tombstone_ms: 400,
        tombstone_ms_min: 100,
        ..Settings::default()
    };
    let found = Command::Found { cluster_id: "crowd".to_owned(), history_id: 1, settings };
    let mut commands = vec![found];
    commands.extend((0..SESSIONS).map(create_session));
    let mut live = Vec::new();
    let mut sessions = SESSIONS;
    for at in 0..LENGTH {
        let gathers = (at / PHASE_ENTRIES).is_multiple_of(2);
        let claim = ClaimId::new(format!("c{at}")).expect("a valid id");
        let session = session(sessions - 1 - random.below(SESSIONS));
        if random.percent(if gathers { 15 } else { 75 }) && !live.is_empty() {
            commands.push(Command::Release { claim: live.swap_remove(random.index(live.len())) });
        } else if random.percent(2) {
            commands.extend([Command::EndSession { id: session }, create_session(sessions)]);
            sessions += 1;
        } else if random.percent(4) {
            let locks = ["crowded", "l0", "l1", "l2"].map(|name| (lock(name).lock, LockMode::Shared));
            let set = ClaimRef::lock_set(NamespaceName::default_namespace(), claim.clone());
            live.push(set);
            commands.push(Command::AcquireSet(AcquireSet {
                namespace: NamespaceName::default_namespace(),
                claim,
                session,
                locks: BTreeMap::from(locks),
                if_held: if_held(&mut random),
                label: String::new(),
            }));
        } else {
            let crowded = random.percent(75);
            let lock = if crowded { lock("crowded") } else { lock(&format!("l{}", random.below(12))) };
            let mode = if crowded { mode(&mut random, seed) } else { LockMode::Shared };
            let claim = ClaimRef { lock, claim };
            live.push(claim.clone());
            let owner = ClaimOwner::Session(session);
            let if_held = if_held(&mut random);
            commands.push(Command::Acquire(Acquire { claim, owner, mode, if_held, label: String::new() }));
        }
    }
    let leader = LeaderId { term: Term(1), node: NodeId::new(1).expect("1 is a node id") };
    let entry = |(at, command): (u64, Command)| {
        let time = LogTime::from_ms(at * 3);
        (leader, Proposal { level: LEVEL, time, replay: None, command })
    };
    (0..).zip(commands).map(entry).collect()
}

/// Like [`crowd`], but most waits name some recent claims as the only ones that they keep, and some are repeated with others.
fn crowd_of_threads(seed: u64) -> History {
    let mut random = Random::new(seed);
    let mut log = crowd(seed);
    let mut acquires: Vec<Command> = Vec::new();
    for (at, (_, proposal)) in (0u64..).zip(&mut log) {
        if !matches!(proposal.command, Command::Acquire(_) | Command::AcquireSet(_)) {
            continue;
        }
        match random.pick(&acquires[acquires.len().saturating_sub(20)..]).cloned() {
            Some(earlier) if random.percent(30) => proposal.command = earlier,
            Some(_) | None => acquires.push(proposal.command.clone()),
        }
        if random.percent(80) {
            let recent = (at.saturating_sub(60)..at).filter(|_| random.percent(30));
            let claims =
                recent.map(|number| ClaimId::new(format!("c{number}")).expect("a valid id")).collect();
            proposal.command = Command::Holding { claims, command: Box::new(proposal.command.clone()) };
        }
    }
    log
}

fn if_held(random: &mut Random) -> IfHeld {
    if random.percent(15) { IfHeld::Refuse } else { IfHeld::Queue { wait_ms: 100, keep_waiting: true } }
}

fn session(number: u64) -> SessionId {
    SessionId::new(format!("s{number}")).expect("a valid id")
}

fn create_session(number: u64) -> Command {
    let name = String::new();
    let labels = BTreeMap::new();
    let spec = SessionSpec { ttl_ms: 1_000, name, labels, lock_delay_ms: 0 };
    Command::CreateSession { id: session(number), spec }
}

fn lock(name: &str) -> LockRef {
    let lock = LockName::new(name).expect("a valid name");
    LockRef { namespace: NamespaceName::default_namespace(), lock }
}

#[test]
#[ignore = "slow: make test-all"]
fn contended_histories_match_the_model_for_any_batch_boundaries() {
    for_each_of(cases().div_ceil(20), crowd, |seed, log| {
        equals_model(Replica::new(), seed, log)?;
        rows_stay_sound(Replica::new(), log)?;
        boundaries_change_nothing(seed, log)
    });
}

#[test]
#[ignore = "slow: make test-all"]
fn contended_histories_of_threads_match_the_model() {
    for_each_of(cases().div_ceil(20), crowd_of_threads, |seed, log| equals_model(Replica::new(), seed, log));
}

/// The histories must reach more holders, waiters and claims per session than fit inline.
#[test]
fn contended_histories_exceed_the_inline_capacity() {
    let mut holders = 0;
    let mut queued = 0;
    let mut owned = 0;
    for seed in 0..3 {
        let mut replica = Replica::new();
        for (leader, proposal) in crowd(seed) {
            let _ = replica.apply(leader, &proposal).expect("sound tables");
            let seen = replica.view().lock(&lock("crowded"), 0).expect("sound tables");
            let sessions = replica.view().live_sessions().expect("sound tables");
            holders = holders.max(seen.holders.len());
            queued = queued.max(seen.queued);
            owned = sessions.iter().map(|session| session.owned).fold(owned, u64::max);
        }
    }
    assert!(holders >= 25 && queued >= 16 && owned >= 12, "{holders} {queued} {owned}");
}
