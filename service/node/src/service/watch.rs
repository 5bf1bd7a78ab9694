//! Opens watches of config keys, locks, elections and sessions.
//!
//! The node that received the request serves the watch from its own state. It asks the leader only where the watch begins, and
//! only if it cannot tell: a watch that resumes after a revision that this node has needs no leader to start.

use std::sync::Arc;

use holdfast_core::Revision;
use holdfast_core::access::{Denial, Need, Requester, Verb, authorize};
use holdfast_core::domain::{Rejection, SessionState};
use holdfast_raft::Handle;
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_runtime::serving::Serving;
use holdfast_watch::{
    FrameCheck, InitialFrame, Listing, StreamPermit, StreamStart, Subject, WatchBounds, WatchFrame,
    WatchStream, WatchTarget,
};

use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::{Caller, LockInfo, Meter, Result, Service, ServiceError, SessionInfo, Share};

/// The position at which a watch begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchFrom {
    /// After every write that was acknowledged before the request.
    Now,
    /// With the current state.
    State,
    /// After a revision.
    After {
        /// The last revision that the client has.
        revision: Revision,
        /// The history that the revision belongs to, if the client knows it.
        history: Option<u64>,
    },
}

/// The state with which a watch begins. Config keys are listed in the stream instead.
#[derive(Debug)]
pub enum InitialState {
    /// A lock or an election.
    Lock(LockInfo),
    Session(SessionInfo),
}

/// An open watch.
pub struct OpenWatch {
    /// The id of the history that its revisions belong to.
    pub history: u64,
    /// The revision after which its changes begin.
    pub after: Revision,
    /// The state at that revision, if the client asked for it.
    pub initial: Option<InitialState>,
    /// Its frames.
    pub stream: WatchStream<Handle>,
}

/// This node's knowledge of the subject of a watch.
struct SubjectState {
    bounds: WatchBounds,
    /// `None` if the subject is no session, or an unknown one.
    session: Option<SessionState>,
    initial: Option<InitialState>,
}

impl Service {
    /// Opens a watch. A `stale` one begins at this node's revision, without asking the leader.
    pub async fn watch(
        self: &Arc<Self>,
        caller: &Caller,
        subject: Subject,
        from: WatchFrom,
        stale: bool,
    ) -> Result<OpenWatch> {
        let audited = self.begin(caller, AccessRequest::Watch(&subject));
        audited
            .finish_with(self.open_watch(caller, subject.clone(), from, stale).await, |open| Some(open.after))
    }

    async fn open_watch(
        self: &Arc<Self>,
        caller: &Caller,
        subject: Subject,
        from: WatchFrom,
        stale: bool,
    ) -> Result<OpenWatch> {
        let requester = caller.requester();
        if requester.is_enforced {
            self.check(caller, &AccessRequest::Watch(&subject), stale).await?;
        }
        let (permit, share) = self.admit_watch(caller)?;
        let must_confirm = match from {
            WatchFrom::Now | WatchFrom::State => !stale,
            WatchFrom::After { revision, .. } => {
                self.revision() < revision || (!stale && self.drain.serving() != Serving::Member)
            }
        };
        let mut confirmed = None;
        if must_confirm {
            let newest = self.confirmed_revision(caller).await?;
            if let WatchFrom::After { revision, history } = from
                && newest < revision
            {
                if let Some(history) = history {
                    // Revisions of different histories cannot be compared.
                    self.reach(newest).await?;
                    if history != self.subject_state(caller, &subject, from).await?.bounds.history {
                        return Err(ServiceError::HistoryChanged);
                    }
                }
                return Err(Rejection::FutureRevision { revision: newest }.into());
            }
            self.reach(newest).await?;
            confirmed = Some(newest);
        }
        let mut state = self.subject_state(caller, &subject, from).await?;
        if state.is_absent(&subject) && confirmed.is_none() && !stale {
            // Only the leader can confirm that the subject does not exist.
            self.reach(self.confirmed_revision(caller).await?).await?;
            state = self.subject_state(caller, &subject, from).await?;
        }
        let check = requester.is_enforced.then(|| self.frame_check(caller, subject.clone(), &state, share));
        let start = start(subject, from, confirmed, &state)?;
        let history = start.target.history;
        let after = start.after;
        let stream = WatchStream::new(&self.feed, permit, self.raft.clone(), self.drain.clone(), start);
        let stream = stream.with_memory(self.admission.forwarded(self.account(requester).as_ref()));
        Ok(OpenWatch { history, after, initial: state.initial, stream: stream.with_check(check) })
    }

    /// Counts a watch against the limits of the node and of the caller's account.
    pub(super) fn admit_watch(&self, caller: &Caller) -> Result<(StreamPermit, Option<Share>)> {
        let share = |account| self.admission.share_stream(&account, self.config.streams_max);
        let share = self.account(caller.requester()).map(share).transpose()?;
        let full = || {
            ServiceError::Overloaded("too many watch streams on this node; retry on another node".to_owned())
        };
        Ok((self.feed.admit(self.config.streams_max).ok_or_else(full)?, share))
    }

    /// Returns the check that each frame of an open watch must pass. The policy that it reads is never older than the frame, so
    /// no change after a revocation is sent. An idle stream has a progress frame each second.
    fn frame_check(
        self: &Arc<Self>,
        caller: &Caller,
        subject: Subject,
        state: &SubjectState,
        share: Option<Share>,
    ) -> FrameCheck {
        let service = Arc::clone(self);
        let caller = caller.authenticated.clone();
        // Before this revision, the retained events of a session may be those of another owner's session with the same id.
        let owned_since = match &state.session {
            Some(SessionState::Live(session)) => session.create_revision,
            Some(SessionState::Ended { revision, .. }) => revision.next(),
            None => Revision::ZERO,
        };
        let mut checked_at = None;
        Box::new(move |frame| {
            // The stream counts for its account as long as it has this check.
            let _share = &share;
            if seeded_bugs::active(SeededBug::WatchNotRechecked) {
                return Ok(());
            }
            let policy = service.policy();
            let requester = &caller.requester;
            service.auth.recheck(&caller)?;
            // An empty namespace can become a ZooKeeper tree while it is watched.
            let may_have_znode = || frame.keys_with_values().any(|key| key.has_prefix("/"));
            if checked_at.replace(policy.revision()) != Some(policy.revision()) || may_have_znode() {
                service.decide(requester, &AccessRequest::Watch(&subject))??;
            }
            if let Subject::Config { namespace, .. } = &subject
                && frame.keys_with_values().next().is_some()
            {
                service.check_values(requester, namespace, |guard| {
                    frame.keys_with_values().try_for_each(|key| guard.check(key))
                })?;
            }
            if let (Subject::Session(id), WatchFrame::Change(delivery)) = (&subject, frame)
                && delivery.revision() < owned_since
                && let Some(subject) = requester.subject()
            {
                let needs: Vec<_> = delivery.locks().map(|lock| Need::lock(Verb::Read, lock)).collect();
                // The denial itself would name the lock.
                authorize(&policy, requester, &needs)
                    .map_err(|_| Denial::NotOwner { subject: subject.clone(), session: Some(id.clone()) })?;
            }
            Ok(())
        })
    }

    /// Reads the state of a subject, as a scan if it has many claims.
    async fn subject_state(
        self: &Arc<Self>,
        caller: &Caller,
        subject: &Subject,
        from: WatchFrom,
    ) -> Result<SubjectState> {
        self.check_has_state()?;
        let inline = {
            let meter = Meter::inline();
            Some(self.read_subject(&meter, caller.requester(), subject, from))
                .filter(|_| !meter.is_exceeded())
        };
        if let Some(state) = inline {
            return state;
        }
        let service = Arc::clone(self);
        let requester = caller.requester().clone();
        let subject = subject.clone();
        let scanned = caller.permit.scan_until_cancelled(move |cancelled| {
            service.read_subject(&Meter::unlimited().until(cancelled), &requester, &subject, from)
        });
        Box::pin(scanned).await?
    }

    fn read_subject(
        &self,
        meter: &Meter,
        requester: &Requester,
        subject: &Subject,
        from: WatchFrom,
    ) -> Result<SubjectState> {
        let read = |state: &StateAt<'_>| {
            let session = if let Subject::Session(id) = subject { state.view.session(id)? } else { None };
            let initial = match (from, subject, &session) {
                (WatchFrom::State, Subject::Lock(lock), _) => {
                    Some(InitialState::Lock(state.lock_info(lock, super::locks::QUEUE_SHOWN_MAX)?))
                }
                (WatchFrom::State, _, Some(SessionState::Live(session))) => {
                    Some(InitialState::Session(state.session_info(session.clone())?))
                }
                _ => None,
            };
            Ok(SubjectState { bounds: WatchBounds::of(state.view, subject)?, session, initial })
        };
        let request = AccessRequest::Watch(subject);
        Ok(self.read_metered(meter, None, |state| state.read_as(requester, &request, read))?.value)
    }
}

impl SubjectState {
    /// Returns whether this node lacks the session or the namespace of the subject.
    const fn is_absent(&self, subject: &Subject) -> bool {
        match subject {
            Subject::Config { .. } | Subject::Lock(_) => self.bounds.created.is_none(),
            Subject::Session(_) => self.session.is_none(),
        }
    }
}

/// Returns where the stream begins, if that position is available.
fn start(
    subject: Subject,
    from: WatchFrom,
    confirmed: Option<Revision>,
    state: &SubjectState,
) -> Result<StreamStart> {
    let WatchBounds { revision, history, created, oldest } = state.bounds;
    let created = created.ok_or(Rejection::NamespaceNotFound)?;
    let after = match from {
        WatchFrom::Now => confirmed.unwrap_or(revision),
        WatchFrom::State => revision,
        WatchFrom::After { history: Some(other), .. } if other != history => {
            return Err(ServiceError::HistoryChanged);
        }
        WatchFrom::After { revision, .. } => revision,
    };
    if let Subject::Session(_) = &subject {
        check_session(state.session.as_ref(), from, after)?;
    }
    if after.next() < oldest {
        return Err(ServiceError::WatchCompacted(oldest));
    }
    let first = match (from, &subject) {
        (WatchFrom::State, Subject::Config { .. }) => InitialFrame::Listing(Listing::at(revision)),
        (WatchFrom::State, Subject::Lock(_) | Subject::Session(_)) => InitialFrame::Changes,
        (WatchFrom::Now | WatchFrom::After { .. }, _) => InitialFrame::Cursor,
    };
    Ok(StreamStart { target: WatchTarget { subject, history, created }, after, first })
}

/// Only a client that has not seen the end of an ended session can watch it.
fn check_session(state: Option<&SessionState>, from: WatchFrom, after: Revision) -> Result<()> {
    match (state, from) {
        (Some(SessionState::Live(_)), _) => Ok(()),
        (Some(SessionState::Ended { revision, .. }), WatchFrom::After { .. }) if after < *revision => Ok(()),
        (Some(SessionState::Ended { reason, .. }), _) => {
            Err(Rejection::SessionExpired { reason: *reason }.into())
        }
        (None, _) => Err(Rejection::SessionNotFound.into()),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::NamespaceName;
    use holdfast_core::domain::{EndReason, Rejection, SessionState};

    use super::{Revision, ServiceError, SubjectState, WatchBounds, WatchFrom, check_session, start};
    use holdfast_watch::{InitialFrame, Prefixes, Subject};

    fn keys() -> Subject {
        let namespace = NamespaceName::default_namespace();
        Subject::Config { namespace, prefixes: Prefixes::new(Vec::new()) }
    }

    fn seen(created: u64, oldest: u64) -> SubjectState {
        let bounds = WatchBounds {
            revision: Revision::new(100),
            history: 7,
            created: Some(Revision::new(created)),
            oldest: Revision::new(oldest),
        };
        SubjectState { bounds, session: None, initial: None }
    }

    fn after(revision: u64) -> WatchFrom {
        WatchFrom::After { revision: Revision::new(revision), history: None }
    }

    fn begins(wanted: WatchFrom, seen: &SubjectState) -> Result<u64, ServiceError> {
        let started = start(keys(), wanted, Some(Revision::new(90)), seen);
        started.map(|start| start.after.as_u64())
    }

    #[test]
    fn a_stream_begins_after_what_was_confirmed_and_not_after_what_came_meanwhile() {
        assert_eq!(begins(WatchFrom::Now, &seen(1, 1)), Ok(90));
        assert_eq!(begins(WatchFrom::State, &seen(1, 1)), Ok(100));
    }

    #[test]
    fn the_oldest_revision_can_be_watched_from_and_none_before_it() {
        assert_eq!(begins(after(49), &seen(1, 50)), Ok(49));
        assert_eq!(begins(after(48), &seen(1, 50)), Err(ServiceError::WatchCompacted(Revision::new(50))));
    }

    #[test]
    fn a_position_in_another_history_is_rejected() {
        let wanted = |history| WatchFrom::After { revision: Revision::new(60), history: Some(history) };
        assert_eq!(begins(wanted(7), &seen(1, 1)), Ok(60));
        assert_eq!(begins(wanted(8), &seen(1, 1)), Err(ServiceError::HistoryChanged));
    }

    #[test]
    fn only_a_config_watch_from_the_state_begins_with_a_listing() {
        let listed = start(keys(), WatchFrom::State, None, &seen(1, 1)).unwrap();
        assert!(matches!(listed.first, InitialFrame::Listing(_)));
        let resumed = start(keys(), after(50), None, &seen(1, 1)).unwrap();
        assert!(matches!(resumed.first, InitialFrame::Cursor));
    }

    #[test]
    fn an_ended_session_can_be_watched_only_from_before_its_end() {
        let ended = SessionState::Ended { reason: EndReason::Expired, revision: Revision::new(60) };
        let refused = |wanted, at: u64| check_session(Some(&ended), wanted, Revision::new(at));
        assert_eq!(refused(after(59), 59), Ok(()));
        assert_eq!(
            refused(after(60), 60),
            Err(Rejection::SessionExpired { reason: EndReason::Expired }.into())
        );
        assert_eq!(
            refused(WatchFrom::Now, 10),
            Err(Rejection::SessionExpired { reason: EndReason::Expired }.into())
        );
        let unknown = check_session(None, WatchFrom::Now, Revision::ZERO);
        assert_eq!(unknown, Err(Rejection::SessionNotFound.into()));
    }
}
