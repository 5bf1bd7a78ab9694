//! Derives from the clients' results alone how long sessions and claims certainly lasted.
//!
//! All bounds are conservative. A renewal counts from when it was sent, since it cannot have been received earlier, and
//! a release from when it was sent, since it cannot have been applied earlier.

use std::collections::BTreeMap;

use crate::history::{Call, CallRejection, CallResult, ClaimName, History, LockName, Outcome, SessionName};

const NS_PER_MS: u64 = 1_000_000;

/// The known bounds on one session's lifetime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionLifetime {
    ttl_ms: Option<u64>,
    /// The last moment from which a full TTL certainly runs.
    last_renewal_sent_ns: u64,
    pub(super) last_renewal: Option<usize>,
    /// When a client first learned that the session had ended, and from which operation.
    pub(super) known_over: Option<(u64, usize)>,
    /// Calls that may have deleted it, with their send times.
    pub(super) deletions: Vec<(u64, usize)>,
    /// When a deletion was first acknowledged.
    pub(super) deleted_ns: Option<(u64, usize)>,
}

impl SessionLifetime {
    /// The earliest moment at which the session may have expired; 0 if its TTL is unknown.
    pub(super) fn earliest_expiry_ns(&self) -> u64 {
        match self.ttl_ms {
            Some(ttl_ms) => self.last_renewal_sent_ns.saturating_add(ttl_ms.saturating_mul(NS_PER_MS)),
            None => 0,
        }
    }

    /// The earliest moment at which the session may have ended for any reason.
    pub(super) fn earliest_end_ns(&self) -> u64 {
        let deletion = self.deletions.iter().map(|(sent_ns, _)| *sent_ns).min();
        self.earliest_expiry_ns().min(deletion.unwrap_or(u64::MAX))
    }
}

/// All sessions of a history.
pub(super) struct SessionLifetimes {
    sessions: BTreeMap<SessionName, SessionLifetime>,
}

impl SessionLifetimes {
    /// Collects the bounds from the operations of `history`.
    pub(super) fn of(history: &History) -> Self {
        let mut sessions: BTreeMap<SessionName, SessionLifetime> = BTreeMap::new();
        for (index, op) in history.operations.iter().enumerate() {
            match &op.call {
                Call::OpenSession { session, ttl_ms } => {
                    let known = sessions.entry(session.clone()).or_default();
                    // A replay need not renew, so only the first call counts, whatever its outcome: the session did not
                    // exist before it.
                    let is_first = known.ttl_ms.is_none() || op.invoked_ns < known.last_renewal_sent_ns;
                    if known.last_renewal.is_none() && is_first {
                        known.last_renewal_sent_ns = op.invoked_ns;
                    }
                    known.ttl_ms = Some(*ttl_ms);
                }
                Call::KeepAlive { session } => {
                    let known = sessions.entry(session.clone()).or_default();
                    let later = known.last_renewal.is_none() || known.last_renewal_sent_ns < op.invoked_ns;
                    if op.answer().is_some() && later {
                        known.last_renewal_sent_ns = known.last_renewal_sent_ns.max(op.invoked_ns);
                        known.last_renewal = Some(index);
                    }
                }
                Call::EndSession { session } if op.may_have_happened() => {
                    let known = sessions.entry(session.clone()).or_default();
                    known.deletions.push((op.invoked_ns, index));
                    if let Some(at_ns) = op.completed_ns() {
                        known.deleted_ns = Some(earliest(known.deleted_ns, (at_ns, index)));
                    }
                }
                Call::Acquire { session, .. } => {
                    sessions.entry(session.clone()).or_default();
                }
                Call::EndSession { .. }
                | Call::Read { .. }
                | Call::Write { .. }
                | Call::Delete { .. }
                | Call::Release { .. }
                | Call::LookAtLock { .. } => {}
            }
            if let (Some(session), Outcome::Refused { at_ns, refusal: CallRejection::SessionExpired }) =
                (session_of(&op.call), &op.outcome)
            {
                let known = sessions.entry(session.clone()).or_default();
                known.known_over = Some(earliest(known.known_over, (*at_ns, index)));
            }
        }
        Self { sessions }
    }

    /// All sessions, by name.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&SessionName, &SessionLifetime)> {
        self.sessions.iter()
    }

    /// The bounds of `session`.
    pub(super) fn session(&self, session: &SessionName) -> Option<&SessionLifetime> {
        self.sessions.get(session)
    }

    /// The earliest time at which `session` may have expired and, if it must have expired, the latest.
    pub(super) fn expiry_window_ns(&self, session: &SessionName) -> (u64, Option<u64>) {
        let Some(known) = self.sessions.get(session) else { return (0, None) };
        let earliest_ns = known.earliest_expiry_ns();
        match known.known_over {
            Some((over_ns, _)) if known.deletions.is_empty() => (earliest_ns.min(over_ns), Some(over_ns)),
            Some(_) | None => (earliest_ns, None),
        }
    }
}

fn earliest(known: Option<(u64, usize)>, other: (u64, usize)) -> (u64, usize) {
    known.map_or(other, |known| known.min(other))
}

fn session_of(call: &Call) -> Option<&SessionName> {
    match call {
        Call::OpenSession { session, .. }
        | Call::KeepAlive { session }
        | Call::EndSession { session }
        | Call::Acquire { session, .. } => Some(session),
        Call::Read { .. }
        | Call::Write { .. }
        | Call::Delete { .. }
        | Call::Release { .. }
        | Call::LookAtLock { .. } => None,
    }
}

/// A claim whose grant was acknowledged to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KnownHold {
    pub(super) lock: LockName,
    pub(super) claim: ClaimName,
    pub(super) session: SessionName,
    pub(super) token: u64,
    /// The operation that first acknowledged the grant.
    pub(super) operation: usize,
    /// When that operation was sent; the grant is not older unless the call was a replay.
    pub(super) requested_ns: u64,
    /// When that operation completed.
    pub(super) acknowledged_ns: u64,
    /// Calls that may have released this claim.
    pub(super) releases: Vec<usize>,
    /// The earliest moment at which the claim may legitimately have ended.
    pub(super) earliest_end_ns: u64,
}

/// Returns the first acknowledgement of each grant, in order of tokens.
pub(super) fn holds(history: &History, sessions: &SessionLifetimes) -> Vec<KnownHold> {
    let mut holds: BTreeMap<(&LockName, &ClaimName), KnownHold> = BTreeMap::new();
    for (index, op) in history.operations.iter().enumerate() {
        let (
            Call::Acquire { lock, claim, session, .. },
            Outcome::Ok { at_ns, answer: CallResult::Held { token } },
        ) = (&op.call, &op.outcome)
        else {
            continue;
        };
        let session_end_ns = sessions.session(session).map_or(0, SessionLifetime::earliest_end_ns);
        let hold = KnownHold {
            lock: lock.clone(),
            claim: claim.clone(),
            session: session.clone(),
            token: *token,
            operation: index,
            requested_ns: op.invoked_ns,
            acknowledged_ns: *at_ns,
            releases: Vec::new(),
            earliest_end_ns: session_end_ns,
        };
        let first = holds.entry((lock, claim)).or_insert_with(|| hold.clone());
        if hold.acknowledged_ns < first.acknowledged_ns {
            *first = hold;
        }
    }
    for (index, op) in history.operations.iter().enumerate() {
        let Call::Release { lock, claim } = &op.call else { continue };
        if let Some(hold) = holds.get_mut(&(lock, claim))
            && op.may_have_happened()
        {
            hold.releases.push(index);
            hold.earliest_end_ns = hold.earliest_end_ns.min(op.invoked_ns);
        }
    }
    let mut holds: Vec<KnownHold> = holds.into_values().collect();
    holds.sort_by_key(|hold| hold.token);
    holds
}
