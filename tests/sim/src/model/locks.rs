//! Sessions, holders and queues, with the guarantees L1 to L8 for all modes of locks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_core::domain::{
    Change, ClaimRef, Command, EndReason, Hold, LockCommand, LockMode, Outcome, Proposal, Success,
};
use holdfast_core::{FencingToken, LogTime};
use holdfast_tests::history::{ClaimName, End, EndCause, Grant, Ledger, LockName, SessionEnd, SessionName};

use crate::coverage::Goal;
use crate::os;

/// The longest TTL plus lock delay of a session whose locks are revoked.
const REVOKED_MS_MAX: u64 = 5_500;

#[derive(Default)]
struct Lock {
    holders: BTreeMap<String, LockMode>,
    /// Claims with the revisions that queued them.
    queue: Vec<(String, u64)>,
    changed_at: Duration,
    revisions: BTreeSet<u64>,
}

#[derive(Default)]
struct Session {
    /// The true time until which a client was told that it lasts.
    promised_until: Duration,
    ended: Option<(u64, Duration, EndReason)>,
}

#[derive(Default)]
pub struct Locks {
    locks: BTreeMap<String, Lock>,
    sessions: BTreeMap<String, Session>,
    grants: BTreeMap<u64, Grant>,
    ended_claims: BTreeSet<ClaimRef>,
    queued_sets: BTreeSet<String>,
    maintenance: BTreeMap<String, Hold>,
    last_hold: FencingToken,
    time: LogTime,
    /// The locks that a revocation may keep closed, and until when.
    revoked: BTreeMap<String, LogTime>,
    withdrawn: BTreeSet<u64>,
}

impl Locks {
    pub(super) fn apply(&mut self, revision: u64, change: &Change, command: &Command) {
        match change {
            Change::SessionCreated { id, .. } => {
                self.sessions.insert(id.to_string(), Session::default());
            }
            Change::SessionEnded { id, reason } => {
                self.sessions.entry(id.to_string()).or_default().ended = Some((revision, os::now(), *reason));
                self.promise(id.as_str(), Duration::ZERO);
            }
            Change::SetQueued { claim, .. } => drop(self.queued_sets.insert(claim.claim.to_string())),
            Change::ClaimQueued { claim, .. } => {
                self.change(claim, revision).queue.push((claim.claim.to_string(), revision))
            }
            Change::ClaimGranted { claim, session, mode, token } => {
                self.grant(claim, session.as_str(), *mode, token.as_u64())
            }
            Change::ClaimDowngraded { claim, .. } => {
                let before =
                    self.change(claim, revision).holders.insert(claim.claim.to_string(), LockMode::Shared);
                check!("L1", before == Some(LockMode::Exclusive), "{claim:?} was downgraded from {before:?}");
            }
            Change::ClaimEnded { claim, reason, token, .. } => {
                let lock = self.change(claim, revision);
                let id = claim.claim.as_str();
                lock.holders.remove(id);
                lock.queue.retain(|(queued, _)| queued != id);
                self.ended_claims.insert(claim.clone());
                if *reason == EndReason::Forced {
                    self.revoked.insert(claim.lock.lock.to_string(), self.time.after_ms(REVOKED_MS_MAX));
                }
                self.withdrawn
                    .extend(token.filter(|_| *reason == EndReason::TimedOut).map(FencingToken::as_u64));
                let cause = match (command, reason) {
                    (Command::Release { claim: named }, _) => {
                        check!("L7", named.claim == claim.claim, "the release of {} ended {id}", named.claim);
                        EndCause::Released { claim: ClaimName::new(id) }
                    }
                    (_, EndReason::Expired) => EndCause::Expired,
                    (_, EndReason::Forced) => EndCause::Forced,
                    _ => EndCause::SessionDeleted,
                };
                if let Some(grant) = token.and_then(|token| self.grants.get_mut(&token.as_u64())) {
                    grant.ended = Some(End { revision, cause });
                }
            }
            _ => {}
        }
    }

    /// Follows the maintenance holds, which have no events. It precedes the events of each entry.
    pub(super) fn begin_entry(&mut self, proposal: &Proposal, outcome: &Outcome) {
        self.time = self.time.max(proposal.time);
        self.revoked.retain(|_, until| proposal.time < *until);
        self.maintenance.retain(|_, hold| proposal.time < hold.until);
        match (proposal.command.inner(), outcome) {
            // A retry gets the stored outcome, and closes nothing.
            (Command::Lock(LockCommand::Close(close)), Ok(Success::Closed { hold, .. }))
                if self.last_hold < hold.token =>
            {
                self.last_hold = hold.token;
                self.maintenance.insert(close.lock.lock.to_string(), (**hold).clone());
            }
            (
                Command::ForceRelease { token, .. } | Command::Lock(LockCommand::Revoke { token, .. }),
                Ok(_),
            ) => self.maintenance.retain(|_, hold| hold.token != *token),
            _ => {}
        }
    }

    /// Returns whether a claim waits for a lock that is closed for maintenance.
    fn is_suspended(&self, claim: &str) -> bool {
        let closed = self.maintenance.keys().filter_map(|name| self.locks.get(name));
        closed.flat_map(|lock| &lock.queue).any(|(queued, _)| queued == claim)
    }

    fn change(&mut self, claim: &ClaimRef, revision: u64) -> &mut Lock {
        let lock = self.locks.entry(claim.lock.lock.to_string()).or_default();
        lock.changed_at = os::now();
        lock.revisions.insert(revision);
        lock
    }

    fn grant(&mut self, claim: &ClaimRef, session: &str, mode: LockMode, token: u64) {
        let name = claim.lock.lock.as_str();
        let id = claim.claim.as_str();
        check!("L2", self.grants.keys().next_back() < Some(&token), "token {token} does not increase");
        check!(
            "L3",
            self.sessions.get(session).is_some_and(|it| it.ended.is_none()),
            "{name} was granted to the ended session {session}"
        );
        check!("L8", !self.ended_claims.contains(claim), "the ended claim {id} got {name}");
        let next = self
            .locks
            .get(name)
            .and_then(|lock| lock.queue.iter().position(|(queued, _)| !self.is_suspended(queued)));
        let lock = self.change(claim, token);
        Goal::SuspendedSetPassed.reach_if(next.unwrap_or(lock.queue.len()) > 0);
        let (first, enqueued_revision) =
            next.map_or_else(|| (id.to_owned(), token), |next| lock.queue.remove(next));
        check!("L6", first == id, "{id} overtook {first} in the queue of {name}");
        lock.holders.insert(id.to_owned(), mode);
        let permits = |mode: &LockMode| {
            if let LockMode::Permits { permits, .. } = mode { Some(*permits) } else { None }
        };
        let fits = match mode {
            LockMode::Exclusive => lock.holders.len() == 1,
            LockMode::Shared => lock.holders.values().all(|other| *other == mode),
            LockMode::Permits { of, .. } => {
                lock.holders.values().map(permits).sum::<Option<u32>>().is_some_and(|sum| sum <= of)
            }
        };
        check!("L1", fits, "{name} has the holders {:?}", lock.holders);
        let lock = LockName::new(name);
        let claim = ClaimName::new(id);
        let session = SessionName::new(session);
        self.grants.insert(token, Grant { lock, claim, session, token, enqueued_revision, ended: None });
    }

    /// Records that a client may rely on a session until this time.
    pub fn promise(&mut self, id: &str, until: Duration) {
        let Some(session) = self.sessions.get_mut(id) else {
            fail!("L4", "session {id} was renewed, but never created")
        };
        session.promised_until = session.promised_until.max(until);
        if let Some((_, at, EndReason::Expired)) = session.ended {
            check!(
                "L4",
                session.promised_until <= at,
                "session {id} expired at {at:?}, but was renewed until {:?}",
                session.promised_until
            );
        }
    }

    pub fn is_expiry_near(&self) -> bool {
        let just_now = os::now() - os::ms(4)..os::now();
        self.sessions
            .values()
            .any(|session| session.ended.is_none() && just_now.contains(&session.promised_until))
    }

    pub fn check_grant(&self, claim: &str, token: u64) {
        let is_granted = self.grants.get(&token).is_some_and(|grant| grant.claim.as_str() == claim);
        check!("acknowledgement", is_granted, "claim {claim} was told token {token}, which is not its own");
    }

    /// Returns the tokens that held a lock at a revision.
    pub fn holders(&self, lock: &str, revision: u64) -> BTreeSet<u64> {
        let grants = self.grants.values().filter(|grant| grant.lock.as_str() == lock);
        grants.map(|grant| grant.token).filter(|token| self.was_held(*token, revision)).collect()
    }

    pub fn was_held(&self, token: u64, revision: u64) -> bool {
        token <= revision && self.grants[&token].ended.as_ref().is_none_or(|end| revision < end.revision)
    }

    pub fn was_withdrawn(&self, token: u64) -> bool {
        self.withdrawn.contains(&token)
    }

    /// Returns the first revision after `after` that changed a lock.
    pub fn next_change(&self, lock: &str, after: u64) -> Option<u64> {
        self.locks.get(lock)?.revisions.range(after + 1..).next().copied()
    }

    /// Checks that no claim has been waiting for a free lock since this time. A lock set may wait for its other locks.
    pub fn check_no_idle_waiter(&self, since: Duration) {
        for (name, lock) in
            self.locks.iter().filter(|(_, lock)| lock.holders.is_empty() && lock.changed_at < since)
        {
            let waiter = lock.queue.first().filter(|(claim, _)| !self.queued_sets.contains(claim));
            check!(
                "liveness",
                waiter.is_none() || self.revoked.contains_key(name),
                "{waiter:?} waits for the free lock {name}"
            );
        }
    }

    /// Returns the live sessions, and the locks that are held or waited for.
    pub fn remaining(&self) -> Vec<String> {
        let sessions = self.sessions.iter().filter(|(_, session)| session.ended.is_none()).map(|(id, _)| id);
        let locks = self.locks.iter().filter(|(_, lock)| !lock.holders.is_empty() || !lock.queue.is_empty());
        sessions.chain(locks.map(|(name, _)| name)).cloned().collect()
    }

    /// Returns the record of the locks with a prefix, for the checkers of histories.
    pub fn ledger(&self, prefix: &str) -> Ledger {
        let end = |(id, session): (&String, &Session)| {
            Some(SessionEnd { session: SessionName::new(id), revision: session.ended?.0 })
        };
        Ledger {
            grants: self
                .grants
                .values()
                .filter(|grant| grant.lock.as_str().starts_with(prefix))
                .cloned()
                .collect(),
            waits: Vec::new(),
            session_ends: self.sessions.iter().filter_map(end).collect(),
        }
    }
}
