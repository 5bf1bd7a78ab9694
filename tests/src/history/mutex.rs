//! The sequential specification of one exclusive lock: an owner-aware mutex with fencing tokens.
//!
//! Claims and sessions are single-use: once ended, they never hold the lock again. No client call causes an expiry, so
//! each session adds a step of its own, which is enabled from the earliest moment at which its deadline may pass.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::holds::SessionLifetimes;
use crate::history::search::{Model, SearchStep};
use crate::history::{
    Call, CallRejection, CallResult, ClaimName, HeldClaim, History, LockName, Operation, SessionName,
};

/// The effect of one operation on the lock, or its observation of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MutexEvent {
    /// The claim holds the lock; the token is `None` if no result reported it.
    Granted { claim: ClaimName, session: SessionName, token: Option<u64> },
    /// An attempt without a wait found another holder.
    Busy { claim: ClaimName },
    /// The claim is over: released, timed out or known to have ended.
    Over { claim: ClaimName },
    /// The claim was rejected because it had already ended.
    WasOver { claim: ClaimName },
    /// The session ended, and with it all its claims.
    SessionOver { session: SessionName },
    /// The lock was seen free, or held by one claim.
    Saw(Option<HeldClaim>),
    /// The lock was seen with two holders or more, which no state explains.
    SawSeveral,
    /// A guarded write found the lock held with this token.
    TokenIsCurrent { token: u64 },
    /// A guarded write found that this token is not the holder's.
    TokenIsStale { token: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ModelHolder {
    claim: ClaimName,
    session: SessionName,
    token: Option<u64>,
}

/// The holder, and the claims and sessions that can never hold the lock again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct MutexState {
    holder: Option<ModelHolder>,
    token_floor: u64,
    claims_over: BTreeSet<ClaimName>,
    sessions_over: BTreeSet<SessionName>,
}

impl MutexState {
    /// The same state after learning that the holder's token is `token`; `None` if it cannot be.
    fn with_token(&self, token: u64) -> Option<Self> {
        let holder = self.holder.as_ref()?;
        match holder.token {
            Some(known) => (known == token).then(|| self.clone()),
            None if token <= self.token_floor => None,
            None => {
                let mut next = self.clone();
                next.holder = Some(ModelHolder { token: Some(token), ..holder.clone() });
                next.token_floor = token;
                Some(next)
            }
        }
    }

    fn granted(&self, claim: &ClaimName, session: &SessionName, token: Option<u64>) -> Option<Self> {
        if let Some(holder) = &self.holder {
            // Only a replay finds the lock held by its own claim, and it never repeats the grant.
            return match token {
                _ if holder.claim != *claim => None,
                Some(token) => self.with_token(token),
                None => Some(self.clone()),
            };
        }
        if self.claims_over.contains(claim) || self.sessions_over.contains(session) {
            return None;
        }
        if token.is_some_and(|token| token <= self.token_floor) {
            return None;
        }
        let mut next = self.clone();
        next.holder = Some(ModelHolder { claim: claim.clone(), session: session.clone(), token });
        next.token_floor = token.unwrap_or(self.token_floor);
        Some(next)
    }

    fn is_held_by(&self, claim: &ClaimName) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.claim == *claim)
    }
}

/// The lock model. It remembers an ended claim only if a request for that claim may arrive later.
pub(super) struct MutexModel {
    claims_that_may_return: BTreeSet<ClaimName>,
    sessions_of_claims: BTreeSet<SessionName>,
}

impl MutexModel {
    fn claim_over(&self, state: &MutexState, claim: &ClaimName) -> MutexState {
        let mut next = state.clone();
        if next.is_held_by(claim) {
            next.holder = None;
        }
        if self.claims_that_may_return.contains(claim) {
            next.claims_over.insert(claim.clone());
        }
        next
    }
}

impl Model for MutexModel {
    type State = MutexState;
    type Event = MutexEvent;

    fn initial(&self) -> MutexState {
        MutexState::default()
    }

    fn apply(&self, state: &MutexState, event: &MutexEvent) -> Option<MutexState> {
        match event {
            MutexEvent::Granted { claim, session, token } => state.granted(claim, session, *token),
            MutexEvent::Busy { claim } => {
                (state.holder.is_some() && !state.is_held_by(claim)).then(|| state.clone())
            }
            MutexEvent::Over { claim } => Some(self.claim_over(state, claim)),
            MutexEvent::WasOver { claim } => {
                (!state.is_held_by(claim)).then(|| self.claim_over(state, claim))
            }
            MutexEvent::SessionOver { session } => {
                let mut next = state.clone();
                next.holder = next.holder.filter(|holder| holder.session != *session);
                if self.sessions_of_claims.contains(session) {
                    next.sessions_over.insert(session.clone());
                }
                Some(next)
            }
            MutexEvent::Saw(None) => state.holder.is_none().then(|| state.clone()),
            MutexEvent::Saw(Some(held)) if state.is_held_by(&held.claim) => state.with_token(held.token),
            MutexEvent::Saw(Some(_)) | MutexEvent::SawSeveral => None,
            MutexEvent::TokenIsCurrent { token } => state.with_token(*token),
            MutexEvent::TokenIsStale { token } => {
                let is_current = state.holder.as_ref().is_some_and(|holder| holder.token == Some(*token));
                (!is_current).then(|| state.clone())
            }
        }
    }

    fn only_observes(&self, event: &MutexEvent) -> bool {
        match event {
            MutexEvent::Busy { .. }
            | MutexEvent::Saw(_)
            | MutexEvent::SawSeveral
            | MutexEvent::TokenIsCurrent { .. }
            | MutexEvent::TokenIsStale { .. } => true,
            MutexEvent::Granted { .. }
            | MutexEvent::Over { .. }
            | MutexEvent::WasOver { .. }
            | MutexEvent::SessionOver { .. } => false,
        }
    }
}

/// The specification and the steps of `lock`.
pub(super) fn steps(history: &History, lock: &LockName) -> (MutexModel, Vec<SearchStep<MutexEvent>>) {
    let mut sessions_of_claims = BTreeSet::new();
    let mut last_requested_ns: BTreeMap<&ClaimName, u64> = BTreeMap::new();
    let mut first_over_ns: BTreeMap<&ClaimName, u64> = BTreeMap::new();
    for op in history.operations.iter().filter(|op| op.call.lock() == Some(lock)) {
        if let Call::Acquire { claim, session, .. } = &op.call {
            sessions_of_claims.insert(session.clone());
            let requested_ns = last_requested_ns.entry(claim).or_default();
            *requested_ns = op.completed_ns().unwrap_or(u64::MAX).max(*requested_ns);
        }
        if let Call::Release { claim, .. } | Call::Acquire { claim, .. } = &op.call
            && (matches!(op.call, Call::Release { .. }) || op.refusal().is_some())
        {
            let over_ns = first_over_ns.entry(claim).or_insert(u64::MAX);
            *over_ns = op.invoked_ns.min(*over_ns);
        }
    }
    // A release may also arrive before the claim's own request, which ends the claim before it exists.
    let may_return = |claim: &&ClaimName| {
        first_over_ns.get(claim).is_some_and(|over_ns| *over_ns <= last_requested_ns[claim])
    };
    let claims_that_may_return = last_requested_ns.keys().copied().filter(may_return).cloned().collect();
    let mut steps: Vec<_> = history
        .operations
        .iter()
        .enumerate()
        .filter_map(|(index, op)| {
            let event = event(op, lock, &sessions_of_claims)?;
            let invoked_ns = op.invoked_ns;
            let completed_ns = op.completed_ns();
            let rank = token_of(&event);
            Some(SearchStep {
                operation: Some(index),
                invoked_ns,
                completed_ns,
                event,
                equivalence: None,
                rank,
            })
        })
        .collect();
    let sessions = SessionLifetimes::of(history);
    steps.extend(sessions_of_claims.iter().map(|session| {
        let (invoked_ns, completed_ns) = sessions.expiry_window_ns(session);
        let event = MutexEvent::SessionOver { session: session.clone() };
        SearchStep { operation: None, invoked_ns, completed_ns, event, equivalence: None, rank: None }
    }));
    (MutexModel { claims_that_may_return, sessions_of_claims }, steps)
}

/// The token that the event shows as the holder's; it never decreases.
fn token_of(event: &MutexEvent) -> Option<u64> {
    match event {
        MutexEvent::Granted { token, .. } => *token,
        MutexEvent::Saw(held) => held.as_ref().map(|held| held.token),
        MutexEvent::TokenIsCurrent { token } => Some(*token),
        MutexEvent::Busy { .. }
        | MutexEvent::Over { .. }
        | MutexEvent::WasOver { .. }
        | MutexEvent::SessionOver { .. }
        | MutexEvent::SawSeveral
        | MutexEvent::TokenIsStale { .. } => None,
    }
}

fn event(op: &Operation, lock: &LockName, sessions: &BTreeSet<SessionName>) -> Option<MutexEvent> {
    if let Call::EndSession { session } = &op.call {
        let ends = op.may_have_happened() && sessions.contains(session);
        return ends.then(|| MutexEvent::SessionOver { session: session.clone() });
    }
    if op.call.lock() != Some(lock) {
        return None;
    }
    match &op.call {
        Call::Acquire { claim, session, .. } => match (op.refusal(), op.answer()) {
            (None, answer) => {
                let token = match answer {
                    Some(CallResult::Held { token }) => Some(*token),
                    Some(_) | None => None,
                };
                Some(MutexEvent::Granted { claim: claim.clone(), session: session.clone(), token })
            }
            (Some(CallRejection::LockHeld), _) => Some(MutexEvent::Busy { claim: claim.clone() }),
            (
                Some(CallRejection::WaitTimeout | CallRejection::ClaimEnded | CallRejection::SessionExpired),
                _,
            ) => Some(MutexEvent::WasOver { claim: claim.clone() }),
            (
                Some(
                    CallRejection::RevisionMismatch
                    | CallRejection::StaleToken
                    | CallRejection::NotServed { .. },
                ),
                _,
            ) => None,
        },
        Call::Release { claim, .. } => {
            op.may_have_happened().then(|| MutexEvent::Over { claim: claim.clone() })
        }
        Call::LookAtLock { .. } => match op.answer()? {
            CallResult::Lock { holders } => match holders.as_slice() {
                [] => Some(MutexEvent::Saw(None)),
                [held] => Some(MutexEvent::Saw(Some(held.clone()))),
                [_, _, ..] => Some(MutexEvent::SawSeveral),
            },
            CallResult::Item { .. }
            | CallResult::NoItem
            | CallResult::Written { .. }
            | CallResult::Deleted
            | CallResult::SessionOpen
            | CallResult::Renewed
            | CallResult::SessionEnded
            | CallResult::Held { .. }
            | CallResult::Released => None,
        },
        Call::Write { guard, .. } => {
            let token = guard.as_ref()?.token;
            match (op.answer(), op.refusal()) {
                (Some(_), _) => Some(MutexEvent::TokenIsCurrent { token }),
                (None, Some(CallRejection::StaleToken)) => Some(MutexEvent::TokenIsStale { token }),
                (None, _) => None,
            }
        }
        Call::Read { .. }
        | Call::Delete { .. }
        | Call::OpenSession { .. }
        | Call::KeepAlive { .. }
        | Call::EndSession { .. } => None,
    }
}
