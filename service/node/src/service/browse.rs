//! Reads for the web console, which combine what the REST API returns in separate requests.
//!
//! A reader of a lock sees the name, the owner and the lease of each session that claims it. Only a reader of the session
//! sees its labels.

use std::collections::BTreeMap;

use holdfast_api::cluster::MemberView;
use holdfast_core::access::{Need, Requester, Resource, Subject, Verb, authorize};
use holdfast_core::domain::{
    Change, ClaimView, ConfigEntry, Event, Fault, LockRef, Page, Rejection, SessionSpec, SessionState,
    SessionView,
};
use holdfast_core::{ConfigKey, LockName, LogTime, NamespaceName, SessionId};
use serde::{Deserialize, Serialize};

use crate::service::attempts::Effect;
use crate::service::cluster::AsJson;
use crate::service::forward::{Lane, Operation};
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::secrets::{ValueVisitor, visit_entries};
use crate::service::{Caller, LockInfo, PageRequest, Query, Result, Revised, Service};

/// A live session, without its claims.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SessionSummary {
    pub id: SessionId,
    /// Its settings.
    pub spec: SessionSpec,
    /// The subject that created it.
    pub owner: Option<Subject>,
    /// The time that it has left. Only the leader knows it.
    pub remaining_ms: Option<u64>,
    /// The time since it was created.
    pub age_ms: u64,
    /// The number of its claims and ephemeral keys.
    pub owned: u64,
    /// Whether the caller may read the session itself. If not, `spec` has no labels, and `owned` is 0.
    pub is_readable: bool,
}

/// A lock with the sessions of its first holders and waiters.
#[derive(Debug, Serialize, Deserialize)]
pub struct LockDetails {
    /// The lock, with only those holders and waiters.
    pub info: LockInfo,
    /// The number of holders.
    pub holders: usize,
    pub sessions: BTreeMap<SessionId, SessionSummary>,
}

impl StateAt<'_> {
    fn summary(&self, session: SessionView) -> Result<SessionSummary> {
        let SessionView { id, mut spec, mut owned, age_ms, .. } = session;
        let is_readable = match self.restricted_reader() {
            Some((policy, requester)) => self.view.check_session(policy, requester, &id)?.is_ok(),
            None => true,
        };
        if !is_readable {
            spec.labels = BTreeMap::new();
            owned = 0;
        }
        let age_ms = age_ms + self.now.ms_since(self.view.meta()?.time);
        let owner = self.view.session_owner(&id)?;
        let remaining_ms = self.remaining_ms(&id);
        Ok(SessionSummary { id, spec, owner, remaining_ms, age_ms, owned, is_readable })
    }

    fn details(&self, lock: &LockRef, claims_max: usize) -> Result<LockDetails> {
        let mut info = self.lock_info(lock, claims_max)?;
        let state = &mut info.state;
        let holders = state.holders.len();
        state.holders.truncate(claims_max);
        let mut sessions = BTreeMap::new();
        let waiters = state.queue.iter().map(|waiter| &waiter.session);
        for id in state.holders.iter().map(|holder| &holder.session).chain(waiters) {
            if let Some(SessionState::Live(session)) = self.view.session(id)? {
                sessions.insert(id.clone(), self.summary(session)?);
            }
        }
        Ok(LockDetails { info, holders, sessions })
    }

    fn may_read(&self, lock: &LockRef) -> bool {
        self.restricted_reader().is_none_or(|(policy, requester)| {
            authorize(policy, requester, &[Need::lock(Verb::Read, lock)]).is_ok()
        })
    }
}

/// Reads one lock or election, with up to this many holders, and as many waiters.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InspectLock(pub LockRef, pub usize);

impl Query for InspectLock {
    type Output = LockDetails;
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Lock(&self.0)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<LockDetails> {
        state.check_namespace(&self.0.namespace)?;
        state.details(&self.0, self.1)
    }

    fn locks(details: &mut LockDetails) -> Vec<&mut LockInfo> {
        vec![&mut details.info]
    }
}

/// The locks that a list includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockFilter {
    /// Locks with holders, waiters or holds.
    InUse,
    /// Locks with waiters.
    Contended,
    /// Locks that are in use or recently were.
    All,
    /// Elections with candidates.
    Elections,
}

/// Lists locks by name, each with its first holder and its first waiter.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BrowseLocks {
    pub namespace: NamespaceName,
    /// The locks to include.
    pub filter: LockFilter,
    pub page: PageRequest<LockName>,
}

impl Query for BrowseLocks {
    type Output = Page<LockDetails, LockName>;
    const IS_SCAN: bool = true;
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        let resource =
            if self.filter == LockFilter::Elections { Resource::Elections } else { Resource::Locks };
        AccessRequest::Prefix(&self.namespace, resource, &self.page.prefix)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Page<LockDetails, LockName>> {
        let Self { namespace, filter, page: PageRequest { prefix, after, limit } } = self;
        let counts = state.view.namespace(namespace)?.ok_or(Rejection::NamespaceNotFound)?;
        let is_used = counts.claims != 0 || state.view.meta()?.counters.lock_delays != 0;
        let is_name = LockName::can_start_with(prefix);
        let Page { items, next } = match filter {
            LockFilter::All if is_name => {
                let Page { items, next } = state.view.locks(namespace, prefix, after.as_ref(), *limit)?;
                Page { items: items.into_iter().map(|summary| summary.lock).collect(), next }
            }
            LockFilter::InUse | LockFilter::Contended | LockFilter::Elections if is_name && is_used => {
                let names = (prefix.as_str(), *filter == LockFilter::Elections);
                let only_queued = *filter == LockFilter::Contended;
                state.view.claimed_locks(namespace, names, only_queued, after.as_ref(), *limit)?
            }
            LockFilter::All | LockFilter::InUse | LockFilter::Contended | LockFilter::Elections => {
                Page { items: Vec::new(), next: None }
            }
        };
        let details = |lock| state.details(&LockRef { namespace: namespace.clone(), lock }, 1);
        Ok(Page { items: items.into_iter().map(details).collect::<Result<_>>()?, next })
    }

    fn locks(page: &mut Page<LockDetails, LockName>) -> Vec<&mut LockInfo> {
        page.items.iter_mut().map(|details| &mut details.info).collect()
    }
}

/// Lists the locks with waiters that the caller may read, among the first of some namespaces.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ContendedLocks {
    pub namespaces: Vec<NamespaceName>,
    /// The number of locks to examine in all of them.
    pub examined_max: usize,
}

impl Query for ContendedLocks {
    type Output = Vec<LockDetails>;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Own("locks")
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Vec<LockDetails>> {
        let mut found = Vec::new();
        let mut left = self.examined_max;
        for namespace in &self.namespaces {
            let names = state.view.claimed_locks(namespace, ("", false), true, None, left)?.items;
            left -= names.len();
            let locks = names.into_iter().map(|lock| LockRef { namespace: namespace.clone(), lock });
            for lock in locks.filter(|lock| state.may_read(lock)) {
                found.push(state.details(&lock, 1)?);
            }
        }
        Ok(found)
    }

    fn locks(found: &mut Vec<LockDetails>) -> Vec<&mut LockInfo> {
        found.iter_mut().map(|details| &mut details.info).collect()
    }
}

/// A claim that was queued, was granted, or ended.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClaimEvent {
    pub event: Event,
    /// The time since then.
    pub age_ms: u64,
    /// The name of its session, while that is live.
    pub session_name: String,
    /// The owner of its session.
    pub owner: Option<Subject>,
}

/// Lists the newest events of one lock, or of all locks that the caller may read, the newest first.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RecentEvents {
    pub lock: Option<LockRef>,
    /// The maximum number of events.
    pub limit: usize,
}

impl Query for RecentEvents {
    type Output = Vec<ClaimEvent>;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        self.lock.as_ref().map_or(AccessRequest::Own("events"), AccessRequest::Lock)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Vec<ClaimEvent>> {
        let pick = |event: Event, time: LogTime| -> std::result::Result<Option<ClaimEvent>, Fault> {
            let (Change::ClaimQueued { claim, session, .. }
            | Change::ClaimGranted { claim, session, .. }
            | Change::ClaimEnded { claim, session: Some(session), .. }) = &event.change
            else {
                return Ok(None);
            };
            let lock = &claim.lock;
            let is_wanted = match &self.lock {
                Some(wanted) => wanted == lock,
                None => !lock.lock.is_lock_sets() && state.may_read(lock),
            };
            // Earlier events are those of a deleted namespace with the same name.
            if !is_wanted
                || state.view.namespace(&lock.namespace)?.is_none_or(|n| event.revision < n.create_revision)
            {
                return Ok(None);
            }
            // A session id can be used again once its tombstone is gone.
            let (session_name, owner) = match state.view.session(session)? {
                Some(SessionState::Live(live)) if live.create_revision <= event.revision => {
                    (live.spec.name, state.view.session_owner(session)?)
                }
                Some(SessionState::Ended { .. }) => (String::new(), state.view.session_owner(session)?),
                Some(SessionState::Live(_)) | None => (String::new(), None),
            };
            Ok(Some(ClaimEvent { event, age_ms: state.now.ms_since(time), session_name, owner }))
        };
        Ok(state.view.newest_events(self.limit, pick)?)
    }
}

/// The largest value that [`BrowseConfig`] returns.
const LISTED_VALUE_BYTES_MAX: u64 = 16 << 10;

/// Lists one level of the key tree, or searches the keys below it. A folder ends with `/`, and has no entry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BrowseConfig {
    pub namespace: NamespaceName,
    pub page: PageRequest<String>,
    /// The text to search for, unless it is empty.
    pub search: String,
}

impl Query for BrowseConfig {
    type Output = Page<(String, Option<ConfigEntry>), String>;
    const HAS_VALUES: bool = true;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Prefix(&self.namespace, Resource::Keys, &self.page.prefix)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Page<(String, Option<ConfigEntry>), String>> {
        let Self { namespace, page: PageRequest { prefix, after, limit }, search } = self;
        state.check_namespace(namespace)?;
        let names = if search.is_empty() {
            state.view.config_folder(namespace, prefix, after.as_deref(), *limit)?
        } else {
            let secrets = state.service.secrets(state.view, namespace)?;
            state.view.config_search(namespace, prefix, search, &secrets, after.as_deref(), *limit)?
        };
        let mut items = Vec::new();
        for name in names.items {
            let key = ConfigKey::from_text(&name)
                .ok()
                .filter(|_| !name.ends_with('/') || name == *prefix || !search.is_empty());
            let mut entry = key.map(|key| state.view.config_entry(namespace, key)).transpose()?.flatten();
            if let Some(entry) = entry.as_mut().filter(|entry| entry.value_bytes <= LISTED_VALUE_BYTES_MAX) {
                entry.value = state.view.config_get(namespace, &entry.key)?.map(|item| item.value);
            }
            items.push((name, entry));
        }
        Ok(Page { items, next: names.next })
    }

    fn visit_values(&self, result: &mut Self::Output, visit: &mut ValueVisitor<'_>) {
        visit_entries(result.items.iter_mut().filter_map(|(_, entry)| entry.as_mut()), visit);
    }
}

/// Lists live sessions by id, and counts them: where the policy is enforced, the caller's own, and those of its account.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BrowseSessions {
    /// The last session of the previous page.
    pub after: Option<SessionId>,
    /// The maximum number of sessions.
    pub limit: usize,
}

impl Query for BrowseSessions {
    type Output = (Page<SessionSummary, SessionId>, u64);
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Own("sessions")
    }

    fn run(&self, state: &StateAt<'_>) -> Result<(Page<SessionSummary, SessionId>, u64)> {
        let view = state.view;
        let after = self.after.as_ref();
        let (Page { items, next }, count) =
            match state.restricted_reader().map(|(_, reader)| reader.subject()) {
                None => (view.sessions(after, self.limit)?, view.meta()?.counters.sessions),
                Some(Some(owner)) => {
                    (view.sessions_of(owner, after, self.limit)?, view.account_sessions(&owner.account())?)
                }
                Some(None) => (Page { items: Vec::new(), next: None }, 0),
            };
        let items = items.into_iter().map(|session| state.summary(session)).collect::<Result<_>>()?;
        Ok((Page { items, next }, count))
    }
}

/// Reads one live session and its claims.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InspectSession(pub SessionId);

impl Query for InspectSession {
    type Output = (SessionSummary, Vec<ClaimView>);
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Session(&self.0)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<(SessionSummary, Vec<ClaimView>)> {
        let mut session = match state.view.session(&self.0)?.ok_or(Rejection::SessionNotFound)? {
            SessionState::Live(session) => state.summary(session)?,
            SessionState::Ended { reason, .. } => return Err(Rejection::SessionExpired { reason }.into()),
        };
        let mut claims = state.view.session_claims(&self.0)?;
        session.owned = state.view.session_key_count(&self.0)? + claims.len() as u64;
        let idle_ms = state.now.ms_since(state.view.meta()?.time);
        claims.iter_mut().for_each(|claim| claim.since_ms += idle_ms);
        Ok((session, claims))
    }
}

impl Service {
    /// Returns the members with their health and lag, which only the leader knows.
    ///
    /// # Errors
    /// The caller may not read the cluster's status, or there is no leader.
    pub async fn members_from_leader(&self, caller: &Caller) -> Result<Revised<Vec<MemberView>>> {
        let audited = self.authorize(caller, AccessRequest::Monitor).await?;
        audited
            .finish(self.on_leader(caller, &ListMembers).await.map(|AsJson(members)| self.revised(members)))
    }
}

/// Returns the leader's view of the members.
#[derive(Serialize, Deserialize)]
pub(super) struct ListMembers;

impl Operation for ListMembers {
    type Output = AsJson<Vec<MemberView>>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::ReadOnly, Lane::Query)
    }

    async fn execute(&self, leader: &Service, _: &Requester) -> Result<Self::Output> {
        Ok(AsJson(leader.membership_view().value.members))
    }
}
