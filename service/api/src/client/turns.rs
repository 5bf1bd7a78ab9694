//! The tasks that share a session take turns at a lock, first come, first served.
//!
//! The server takes a session for one thread of control, and rejects a claim that would wait behind the same session. So a
//! wait tells it which claims depend on that wait.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::ThreadId,
    time::Duration,
};

use tokio::sync::watch;

use crate::{
    ErrorCode, Problem,
    client::{ClientError, claims::LockTarget, wait::Wait},
    error::StuckView,
};

/// The longest pause after `would-deadlock`. The cycle may also end outside this process.
const RETRY_PERIOD: Duration = Duration::from_millis(500);
/// The most claims that the field `holding` can name.
const HOLDING_MAX: usize = 64;

/// A task, or the thread of a `block_on`.
type Caller = Result<tokio::task::Id, ThreadId>;

/// The tasks that hold or wait for a lock of one session, in the order of their arrival.
#[derive(Debug, Clone, Default)]
pub(super) struct SessionUsers {
    list: watch::Sender<Vec<SessionUser>>,
}

#[derive(Debug)]
struct SessionUser {
    id: u128,
    /// One lock, or those of a set.
    targets: Vec<LockTarget>,
    caller: Caller,
    is_exclusive: bool,
    /// Whether a response has shown its claim in the queue.
    is_queued: Arc<AtomicBool>,
    /// The id of its claim, once that is held.
    held_claim: Option<String>,
    /// The locks of the cycle for which the server last rejected its claim.
    stuck_on: Vec<LockTarget>,
}

impl SessionUser {
    const fn is_held(&self) -> bool {
        self.held_claim.is_some()
    }
}

/// The place of one acquire among the users of its session, until its guard is dropped.
#[derive(Debug)]
pub(super) struct SessionTurn {
    users: SessionUsers,
    id: u128,
    changes: watch::Receiver<Vec<SessionUser>>,
    /// Whether it stays listed after it is dropped.
    is_kept: bool,
}

/// Finds the claims that one wait keeps from being released.
#[derive(Debug, Clone)]
pub(super) struct Holding {
    users: SessionUsers,
    id: u128,
}

impl Holding {
    /// Returns the ids of the caller's own claims, and of those in its way: the server then does not queue it, so that their
    /// holders can pass it.
    pub(super) fn claims(&self) -> Vec<String> {
        let users = self.users.list.borrow();
        let Some(own) = users.iter().find(|user| user.id == self.id) else { return Vec::new() };
        named(&users, own, &HashSet::from([own.caller]))
    }

    /// Returns those ids and the claims of the users behind the wait, if that makes more. Such a user can give up at any time, so
    /// the server must not keep this list.
    pub(super) fn with_dependents(&self) -> Option<Vec<String>> {
        let users = self.users.list.borrow();
        let own = users.iter().find(|user| user.id == self.id)?;
        let (holders, waiters): (Vec<_>, Vec<_>) = users.iter().partition(|user| user.is_held());
        let mut callers = HashSet::from([own.caller]);
        let own_claims = named(&users, own, &callers).len();
        loop {
            let known = callers.len();
            let kept = holders.iter().filter(|holder| callers.contains(&holder.caller));
            let mut closed: HashSet<_> = kept.flat_map(|holder| &holder.targets).collect();
            for waiter in &waiters {
                if waiter.id == own.id || waiter.targets.iter().any(|target| closed.contains(target)) {
                    closed.extend(&waiter.targets);
                    callers.insert(waiter.caller);
                }
            }
            if callers.len() == known {
                break;
            }
        }
        Some(named(&users, own, &callers)).filter(|claims| claims.len() > own_claims)
    }
}

/// Returns the claims in the way of a wait, and then those of these callers. A list that is cut can only miss a deadlock.
fn named(users: &[SessionUser], own: &SessionUser, callers: &HashSet<Caller>) -> Vec<String> {
    let (in_the_way, others): (Vec<_>, Vec<_>) =
        users.iter().partition(|user| user.targets.iter().any(|target| own.targets.contains(target)));
    let named =
        in_the_way.into_iter().chain(others.into_iter().filter(|user| callers.contains(&user.caller)));
    named.filter_map(|user| user.held_claim.clone()).take(HOLDING_MAX).collect()
}

impl SessionUsers {
    pub(super) fn join(&self, targets: Vec<LockTarget>, is_exclusive: bool) -> SessionTurn {
        let id = rand::random();
        let caller = tokio::task::try_id().ok_or_else(|| std::thread::current().id());
        let user = SessionUser {
            id,
            targets,
            caller,
            is_exclusive,
            is_queued: Arc::default(),
            held_claim: None,
            stuck_on: Vec::new(),
        };
        self.list.send_modify(|users| users.push(user));
        SessionTurn { users: self.clone(), id, changes: self.list.subscribe(), is_kept: false }
    }

    pub(super) fn has_holder(&self) -> bool {
        self.list.borrow().iter().any(|user| user.is_held())
    }

    pub(super) fn has_waiter(&self, target: &LockTarget) -> bool {
        self.list.borrow().iter().any(|user| !user.is_held() && user.targets.contains(target))
    }
}

impl SessionTurn {
    /// Waits until its claim is first in line, and updates `wait`. A claim that `was_rejected` first waits for a change.
    pub(super) async fn wait(&mut self, wait: &mut Wait, mut was_rejected: bool) -> Result<(), ClientError> {
        // A change during the rejected request ends the first pause at once.
        while std::mem::take(&mut was_rejected) || !self.may_send(wait.is_try()) {
            wait.update();
            // Without a change, it is time to try again too.
            let _ = tokio::time::timeout(RETRY_PERIOD.min(wait.left), self.changes.changed()).await;
            wait.update();
            if wait.is_over() {
                let code = if wait.is_try() { ErrorCode::LockHeld } else { ErrorCode::WaitTimeout };
                return Err(Problem::new(code, "another task of the session is ahead").into());
            }
        }
        Ok(())
    }

    /// Returns the flag that the calls of this acquire set once its claim is queued.
    pub(super) fn queued_flag(&self) -> Arc<AtomicBool> {
        let users = self.users.list.borrow();
        Arc::clone(&users[self.position(&users)].is_queued)
    }

    /// Returns the source of the field `holding` for the calls of this acquire.
    pub(super) fn holding(&self) -> Holding {
        Holding { users: self.users.clone(), id: self.id }
    }

    pub(super) fn mark_held(&self, claim: &str) {
        self.users.list.send_modify(|users| {
            let position = self.position(users);
            users[position].held_claim = Some(claim.to_owned());
        });
    }

    /// Leaves the holder listed for as long as the session lives.
    pub(super) fn keep(mut self) {
        self.is_kept = true;
    }

    fn position(&self, users: &[SessionUser]) -> usize {
        users.iter().position(|user| user.id == self.id).expect("a turn is listed until it is dropped")
    }

    fn may_send(&mut self, is_try: bool) -> bool {
        self.changes.mark_unchanged();
        let users = &self.users.list.borrow()[..];
        let (earlier, rest) = users.split_at(self.position(users));
        rest[0].targets.iter().all(|target| {
            let mut ahead = earlier.iter().filter(|other| !other.is_held() && other.targets.contains(target));
            if is_try {
                // The lock may have room for both, and the server keeps the order of the claims that it has.
                let is_behind =
                    |other: &SessionUser| rest[0].is_exclusive && other.is_queued.load(Ordering::Relaxed);
                return ahead.all(|other| other.stuck_on.is_empty() && !is_behind(other));
            }
            // A caller that those ahead are waiting for does not queue behind them. The server decides its claim.
            ahead
                .next()
                .is_none_or(|first| self.is_in_cycle(users, &[&first.stuck_on[..], &first.targets].concat()))
        })
    }

    /// Records the cycle of a `would-deadlock`, and returns whether it lacks the caller's own locks.
    pub(super) fn waits_for_others(&self, error: &ClientError) -> bool {
        let ClientError::Problem(problem) = error else { return false };
        if problem.code() != ErrorCode::WouldDeadlock {
            return false;
        }
        let target = |wait: &StuckView| LockTarget {
            kind: wait.waits_for.kind(),
            namespace: wait.namespace.clone(),
            name: wait.waits_for.as_str().to_owned(),
        };
        let stuck_on: Vec<_> = problem.stuck.iter().flatten().map(target).collect();
        self.users.list.send_if_modified(|users| {
            let position = self.position(users);
            std::mem::replace(&mut users[position].stuck_on, stuck_on.clone()) != stuck_on
        });
        !self.is_in_cycle(&self.users.list.borrow(), &stuck_on)
    }

    /// Returns whether this wait and those for `stuck_on` lead back to a lock of the same caller.
    fn is_in_cycle(&self, users: &[SessionUser], stuck_on: &[LockTarget]) -> bool {
        let own = &users[self.position(users)];
        let mut awaited: Vec<_> = stuck_on.iter().chain(&own.targets).collect();
        let mut callers = Vec::new();
        while let Some(target) = awaited.pop() {
            for holder in users.iter().filter(|user| user.is_held() && user.targets.contains(target)) {
                if !callers.contains(&holder.caller) {
                    callers.push(holder.caller);
                    let waits = users.iter().filter(|user| !user.is_held() && user.caller == holder.caller);
                    awaited.extend(waits.flat_map(|user| &user.targets));
                }
            }
        }
        callers.contains(&own.caller)
    }
}

impl Drop for SessionTurn {
    fn drop(&mut self) {
        if !self.is_kept {
            self.users.list.send_modify(|users| users.retain(|user| user.id != self.id));
        }
    }
}
