//! Read-only queries of the state at one moment.
//!
//! A reader uses one handle of the tables for a whole response, so that all its parts are from the
//! same revision.

mod browse;
mod config;
mod history;
mod lock;
mod prefix;
mod watch;

use std::borrow::Cow;

pub use config::{ConfigAt, ConfigEntry, ConfigItem, ConfigQuery};
pub(crate) use config::{entry_of, item_of};
pub use history::{ConfigHistory, ConfigVersionView};
pub use lock::{ClaimState, ElectionValueView, LockSetState, LockSummary, LockView, Waiter};
pub use prefix::{KeyDiff, PrefixRevision};
use serde::{Deserialize, Serialize};
pub use watch::EventPage;

use crate::domain::apply_batch::RemovedNode;
use crate::domain::locks::claim::{self, Claim, ClaimStatus, ClaimTarget};
use crate::domain::locks::lock::PositionRow;
use crate::domain::namespace::Namespace;
use crate::domain::sessions::session::Session;
use crate::domain::sessions::tombstone::SessionTombstone;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{
    ClaimRef, EndReason, Fault, LockMode, Meta, SessionSpec, Table, Tables, WaitRef, tables::key,
    tables::record,
};
use crate::limits::PAGE_ROWS_MAX;
use crate::{FencingToken, LockName, LogTime, NamespaceName, NodeId, Revision, SessionId};

/// Reads over tables at one moment.
#[derive(Debug)]
pub struct View<'a, T: Tables>(
    &'a T,
    /// The metadata during apply, when its row lags behind.
    Option<&'a Meta>,
);

// A derive would require `T: Copy`.
impl<T: Tables> Clone for View<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T: Tables> Copy for View<'_, T> {}

/// A page of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page<I, K> {
    /// The items. There may be fewer than asked for, and even none, while `next` is set.
    pub items: Vec<I>,
    /// The value to pass as `after` for the next page; `None` at the end of the list.
    pub next: Option<K>,
}

/// A namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceView {
    pub name: NamespaceName,
    /// The revision that created it. Older history under this name is invisible.
    pub create_revision: Revision,
    /// Config keys that exist.
    pub keys: u64,
    /// Held and queued claims.
    pub claims: u64,
    /// Running lock delays.
    pub lock_delays: u64,
}

/// The state of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionState {
    Live(SessionView),
    Ended {
        reason: EndReason,
        /// The revision that ended it.
        revision: Revision,
    },
}

/// A live session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionView {
    pub id: SessionId,
    /// When it was created.
    pub create_revision: Revision,
    /// Its parameters.
    pub spec: SessionSpec,
    /// The claim that created it, if any.
    pub made_by: Option<ClaimRef>,
    /// Claims that it owns.
    pub owned: u64,
    /// Its age, in replicated milliseconds.
    pub age_ms: u64,
}

/// A live claim, as its session's list shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimView {
    pub claim: ClaimRef,
    pub mode: LockMode,
    pub label: String,
    /// The grant's token; none while it waits.
    pub token: Option<FencingToken>,
    /// The time since it was granted or queued, in replicated milliseconds.
    pub since_ms: u64,
}

/// A live session, as the leader's deadlines need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveSession {
    pub id: SessionId,
    /// When it was created.
    pub create_revision: Revision,
    /// Its time to live in milliseconds.
    pub ttl_ms: u64,
    /// The claim that created it, if any.
    pub made_by: Option<ClaimRef>,
    /// Claims that it owns.
    pub owned: u64,
}

/// A queued claim, as the leader's deadlines need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedWait {
    pub wait: WaitRef,
    pub session: SessionId,
    /// How long a request waits for it, in milliseconds.
    pub wait_ms: u64,
    /// Whether it stays queued while no request is waiting.
    pub keep_waiting: bool,
}

/// Builds the wait of a queued claim.
fn queued_wait(claim_ref: ClaimRef, claim: Claim, enqueued: Revision) -> Result<QueuedWait, Fault> {
    let ClaimStatus::Queued { wait_ms, keep_waiting, .. } = claim.status else {
        return Err(Fault::damaged(
            Table::Claim,
            &key::claim(&claim_ref),
            "the claim is marked as held but is in the queue",
        ));
    };
    let wait = WaitRef { claim: claim_ref, enqueued };
    Ok(QueuedWait { wait, session: claim.session, wait_ms, keep_waiting })
}

impl<'a, T: Tables> View<'a, T> {
    /// A view of these tables.
    pub const fn new(tables: &'a T) -> Self {
        Self(tables, None)
    }

    /// A view that takes this metadata instead of its row, which lags in an unfinished batch.
    #[doc(hidden)]
    pub const fn with_meta(tables: &'a T, meta: &'a Meta) -> Self {
        Self(tables, Some(meta))
    }

    /// Returns the tables that it reads.
    #[must_use]
    pub const fn tables(&self) -> &'a T {
        self.0
    }

    /// Reads the store's metadata.
    ///
    /// # Errors
    /// [`Fault`] when the tables cannot be read, as for every other read.
    pub fn meta(&self) -> Result<Meta, Fault> {
        self.current_meta().map(Cow::into_owned)
    }

    /// Like [`View::meta`], without a copy during apply.
    pub(super) fn current_meta(&self) -> Result<Cow<'a, Meta>, Fault> {
        Ok(match self.1 {
            Some(meta) => Cow::Borrowed(meta),
            None => Cow::Owned(record::read(self.0, Table::Meta, key::META)?.unwrap_or_default()),
        })
    }

    /// Whether a node was a member and was removed.
    pub fn is_removed(&self, id: NodeId) -> Result<bool, Fault> {
        let row: Option<RemovedNode> = record::read(self.0, Table::RemovedNode, &key::node(id))?;
        Ok(row.is_some())
    }

    /// All nodes that were members and were removed, in order.
    pub fn removed_nodes(&self) -> Result<Vec<NodeId>, Fault> {
        self.collect_all(Table::RemovedNode, |key, value| {
            record::open::<RemovedNode>(Table::RemovedNode, key, value)?;
            KeyReader::new(Table::RemovedNode, key).node()
        })
    }

    /// A namespace, if it exists.
    pub fn namespace(&self, name: &NamespaceName) -> Result<Option<NamespaceView>, Fault> {
        let namespace: Option<Namespace> = record::read(self.0, Table::Namespace, &key::namespace(name))?;
        Ok(namespace.map(|namespace| NamespaceView::new(name.clone(), &namespace)))
    }

    /// Namespaces by name.
    pub fn namespaces(
        &self,
        after: Option<&NamespaceName>,
        limit: usize,
    ) -> Result<Page<NamespaceView, NamespaceName>, Fault> {
        let range = after.map_or(KeyRange::all(), |name| KeyRange::all().after(key::namespace(name)));
        let page = self.page(Table::Namespace, &range, limit, |key, value| {
            let name = KeyReader::new(Table::Namespace, key).last_namespace()?;
            Ok(NamespaceView::new(name, &record::open(Table::Namespace, key, value)?))
        })?;
        Ok(page.continued(|last| last.name.clone()))
    }

    /// Reads a live session or its tombstone.
    pub fn session(&self, id: &SessionId) -> Result<Option<SessionState>, Fault> {
        let key = key::session(id);
        if let Some(session) = record::read::<Session>(self.0, Table::Session, &key)? {
            return Ok(Some(SessionState::Live(SessionView::new(id.clone(), session, &self.meta()?))));
        }
        let tombstone: Option<SessionTombstone> = record::read(self.0, Table::SessionTombstone, &key)?;
        Ok(tombstone
            .map(|tombstone| SessionState::Ended { reason: tombstone.reason, revision: tombstone.revision }))
    }

    /// Live sessions by id.
    pub fn sessions(
        &self,
        after: Option<&SessionId>,
        limit: usize,
    ) -> Result<Page<SessionView, SessionId>, Fault> {
        let meta = self.meta()?;
        let range = after.map_or(KeyRange::all(), |id| KeyRange::all().after(key::session(id)));
        let page = self.page(Table::Session, &range, limit, |key, value| {
            let id = KeyReader::new(Table::Session, key).last_session()?;
            Ok(SessionView::new(id, record::open(Table::Session, key, value)?, &meta))
        })?;
        Ok(page.continued(|last| last.id.clone()))
    }

    /// The claims of a live session, by lock and id: at most `SESSION_OWNED_MAX`. Of a lock set these are its parts.
    pub fn session_claims(&self, id: &SessionId) -> Result<Vec<ClaimView>, Fault> {
        let Some(session) = record::read::<Session>(self.0, Table::Session, &key::session(id))? else {
            return Ok(Vec::new());
        };
        let now = self.meta()?.time;
        let claims = session.claims.all(self.0, id)?.into_iter();
        let of_locks = claims.filter(|claim| !claim.lock.lock.is_lock_sets()).map(|claim| {
            let Claim { target, label, status, .. } = self.claim_row(&claim)?;
            let mode = target.mode();
            let (token, since) = match status {
                ClaimStatus::Held { token, since } => (Some(token), since),
                ClaimStatus::Queued { since, .. } => (None, since),
            };
            Ok(ClaimView { claim, mode, label, token, since_ms: now.ms_since(since) })
        });
        of_locks.collect()
    }

    /// Returns the number of a session's ephemeral keys. Its other possessions include one more claim for each lock set.
    pub fn session_key_count(&self, id: &SessionId) -> Result<u64, Fault> {
        let session = record::read::<Session>(self.0, Table::Session, &key::session(id))?;
        Ok(session.map_or(0, |session| session.owned - session.claims.count()))
    }

    /// When the next lock delay ends, by the replicated clock; none while none runs.
    pub fn next_lock_delay(&self) -> Result<Option<LogTime>, Fault> {
        if self.meta()?.counters.lock_delays == 0 {
            return Ok(None);
        }
        let rows = record::rows(self.0, Table::LockDelay, &KeyRange::all(), 1)?;
        rows.first().map(|(key, _)| KeyReader::new(Table::LockDelay, key).time()).transpose()
    }

    /// Every live session, to rebuild the leader's deadlines.
    pub fn live_sessions(&self) -> Result<Vec<LiveSession>, Fault> {
        self.collect_all(Table::Session, |key, value| {
            let id = KeyReader::new(Table::Session, key).last_session()?;
            let Session { spec, create_revision, made_by, owned, .. } =
                record::open(Table::Session, key, value)?;
            Ok(LiveSession { id, create_revision, ttl_ms: spec.ttl_ms, made_by, owned })
        })
    }

    /// Every queued claim, to rebuild the leader's deadlines.
    pub fn queued_waits(&self) -> Result<Vec<QueuedWait>, Fault> {
        let of_rows = self.collect_all(Table::Queue, |key, value| {
            let mut reader = KeyReader::new(Table::Queue, key);
            let lock = reader.lock()?;
            let enqueued = reader.revision()?;
            reader.end()?;
            let PositionRow { claim } = record::open(Table::Queue, key, value)?;
            let claim_ref = ClaimRef { lock, claim };
            let claim = self.claim_row(&claim_ref)?;
            let set = if claim.target.is_part() { self.set_by_first_part(&claim_ref)? } else { None };
            let set = set.map(|(set_ref, set)| queued_wait(set_ref, set, enqueued)).transpose()?;
            Ok((set, queued_wait(claim_ref, claim, enqueued)?))
        })?;
        Ok(of_rows.into_iter().flat_map(|(set, claim)| set.into_iter().chain([claim])).collect())
    }

    fn set_by_first_part(&self, part: &ClaimRef) -> Result<Option<(ClaimRef, Claim)>, Fault> {
        let set_ref = part.of_lock(&LockName::lock_sets());
        let set = self.claim_row(&set_ref)?;
        let first = match &set.target {
            ClaimTarget::Set(locks) => locks.keys().next() == Some(&part.lock.lock),
            ClaimTarget::Lock(_) | ClaimTarget::Part(_) => false,
        };
        Ok(first.then_some((set_ref, set)))
    }

    fn claim_row(&self, claim: &ClaimRef) -> Result<Claim, Fault> {
        let missing = || {
            Fault::damaged(Table::Claim, &key::claim(claim), "the claim is missing but an index refers to it")
        };
        claim::live(self.0, claim)?.ok_or_else(missing)
    }

    /// Reads the first rows of a range. The limit is at least 1, because pagination would otherwise
    /// never end.
    pub(super) fn page<I>(
        &self,
        table: Table,
        range: &KeyRange,
        limit: usize,
        mut item: impl FnMut(&[u8], &[u8]) -> Result<I, Fault>,
    ) -> Result<RawPage<I>, Fault> {
        let limit = limit.clamp(1, PAGE_ROWS_MAX);
        let mut rows = record::rows(self.0, table, range, limit + 1)?;
        let more = limit < rows.len();
        rows.truncate(limit);
        let items = rows.iter().map(|(key, value)| item(key, value)).collect::<Result<_, _>>()?;
        Ok(RawPage { items, more })
    }

    /// All rows of a table, read in parts.
    pub(super) fn collect_all<I>(
        &self,
        table: Table,
        mut item: impl FnMut(&[u8], &[u8]) -> Result<I, Fault>,
    ) -> Result<Vec<I>, Fault> {
        let mut items = Vec::new();
        let mut range = KeyRange::all();
        loop {
            let rows = record::rows(self.0, table, &range, PAGE_ROWS_MAX)?;
            for (key, value) in &rows {
                items.push(item(key, value)?);
            }
            match rows.into_iter().next_back() {
                Some((key, _)) => range = range.after(key),
                None => return Ok(items),
            }
        }
    }
}

/// A page without its continuation key.
pub(super) struct RawPage<I> {
    items: Vec<I>,
    more: bool,
}

impl<I> RawPage<I> {
    pub(super) fn continued<K>(self, key: impl FnOnce(&I) -> K) -> Page<I, K> {
        let next = if self.more { self.items.last().map(key) } else { None };
        Page { items: self.items, next }
    }
}

impl NamespaceView {
    fn new(name: NamespaceName, namespace: &Namespace) -> Self {
        let Namespace { create_revision, keys, claims, lock_delays } = *namespace;
        Self { name, create_revision, keys, claims, lock_delays }
    }
}

impl SessionView {
    fn new(id: SessionId, session: Session, meta: &Meta) -> Self {
        let Session { spec, create_revision, time, made_by, owned, .. } = session;
        Self { id, create_revision, spec, made_by, owned, age_ms: meta.time.ms_since(time) }
    }
}
