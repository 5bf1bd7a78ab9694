//! The tasks that share a session take turns at a lock, first come, first served.
//!
//! The server takes a session for one thread of control, and rejects a claim that would wait behind the same session.

use std::{thread::ThreadId, time::Duration};

use tokio::{sync::watch, time::Instant};

use crate::{
    ErrorCode, Problem,
    client::{ClientError, claims::LockTarget, holds::undecided},
    error::{Applied, StuckView},
};

/// The longest pause after `would-deadlock`. The cycle may also end outside this process.
const RETRY_PERIOD: Duration = Duration::from_millis(500);

/// The tasks that hold or wait for a lock of one session, in the order of their arrival.
#[derive(Debug, Clone, Default)]
pub(super) struct SessionUsers(watch::Sender<Vec<SessionUser>>);

#[derive(Debug)]
struct SessionUser {
    id: u128,
    target: LockTarget,
    /// The task, or the thread of a `block_on`.
    caller: Result<tokio::task::Id, ThreadId>,
    is_held: bool,
}

/// The place of one acquire among the users of its session, until its guard is dropped.
#[derive(Debug)]
pub(super) struct SessionTurn {
    users: SessionUsers,
    id: u128,
}

impl SessionUsers {
    pub(super) fn join(&self, target: LockTarget) -> SessionTurn {
        let id = rand::random();
        let caller = tokio::task::try_id().ok_or_else(|| std::thread::current().id());
        self.0.send_modify(|users| users.push(SessionUser { id, target, caller, is_held: false }));
        SessionTurn { users: self.clone(), id }
    }

    pub(super) fn has_holder(&self) -> bool {
        self.0.borrow().iter().any(|user| user.is_held)
    }

    pub(super) fn has_waiter(&self, target: &LockTarget) -> bool {
        self.0.borrow().iter().any(|user| !user.is_held && user.target == *target)
    }
}

impl SessionTurn {
    /// Sends the claim when it is first in line, and again for as long as only other users of the session are in its way.
    /// `send` gets the rest of the wait.
    pub(super) async fn take<T, F>(
        &self,
        wait: Duration,
        send: impl Fn(Duration) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let began = Instant::now();
        let mut changes = self.users.0.subscribe();
        let mut left = wait;
        let mut may_exist = false;
        let error = loop {
            if self.may_send(&changes.borrow_and_update()) {
                let error = match send(left).await {
                    Ok(granted) => return Ok(granted),
                    Err(error) => error,
                };
                if !self.waits_for_others(&error) {
                    break error;
                }
                may_exist |= error.applied() != Applied::No;
            }
            let pause = RETRY_PERIOD.min(wait.saturating_sub(began.elapsed()));
            // Without a change, it is time to try again too.
            let _ = tokio::time::timeout(pause, changes.changed()).await;
            left = wait.saturating_sub(began.elapsed());
            if left < Duration::from_millis(1) {
                let code = if wait.is_zero() { ErrorCode::LockHeld } else { ErrorCode::WaitTimeout };
                break Problem::new(code, "another task of the session is ahead").into();
            }
        };
        Err(if may_exist { undecided(error) } else { error })
    }

    pub(super) fn mark_held(&self) {
        self.users.0.send_modify(|users| {
            let position = self.position(users);
            users[position].is_held = true;
        });
    }

    fn position(&self, users: &[SessionUser]) -> usize {
        users.iter().position(|user| user.id == self.id).expect("a turn is listed until it is dropped")
    }

    /// A caller that those ahead are waiting for does not queue behind them. The server decides its claim.
    fn may_send(&self, users: &[SessionUser]) -> bool {
        let (ahead, rest) = users.split_at(self.position(users));
        ahead.iter().all(|other| other.is_held || other.target != rest[0].target)
            || self.is_in_cycle(users, &[])
    }

    fn waits_for_others(&self, error: &ClientError) -> bool {
        let ClientError::Problem(problem) = error else { return false };
        problem.code() == ErrorCode::WouldDeadlock
            && !self.is_in_cycle(&self.users.0.borrow(), problem.stuck.as_deref().unwrap_or_default())
    }

    /// Returns whether this wait and those in `stuck` lead back to a lock of the same caller.
    fn is_in_cycle(&self, users: &[SessionUser], stuck: &[StuckView]) -> bool {
        let own = &users[self.position(users)];
        let target = |wait: &StuckView| LockTarget {
            kind: wait.waits_for.kind(),
            namespace: wait.namespace.clone(),
            name: wait.waits_for.as_str().to_owned(),
        };
        let mut awaited: Vec<_> = stuck.iter().map(target).chain([own.target.clone()]).collect();
        let mut callers = Vec::new();
        while let Some(target) = awaited.pop() {
            for holder in users.iter().filter(|user| user.is_held && user.target == target) {
                if !callers.contains(&holder.caller) {
                    callers.push(holder.caller);
                    let waits = users.iter().filter(|user| !user.is_held && user.caller == holder.caller);
                    awaited.extend(waits.map(|user| user.target.clone()));
                }
            }
        }
        callers.contains(&own.caller)
    }
}

impl Drop for SessionTurn {
    fn drop(&mut self) {
        self.users.0.send_modify(|users| users.retain(|user| user.id != self.id));
    }
}
