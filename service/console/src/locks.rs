//! The list of locks, and one lock with its holders, its queue and its timeline.

use askama::Template;
use axum::Extension;
use holdfast_api::holds::HoldView;
use holdfast_core::access::{NamePattern, Need, Verb};
use holdfast_core::domain::{LockMode, LockRef};
use holdfast_core::{LockName, SessionId};
use holdfast_node::service::{
    BrowseLocks, InspectLock, LockDetails, LockFilter, LockInfo, PageRequest, RecentEvents,
};

use crate::context::{Context, PAGE_ROWS, WithContext};
use crate::error::Result;
use crate::format::{Link, count, duration, pager, url};
use crate::frame::Screen;
use crate::sessions::SessionRow;
use crate::timeline::{self, EventRow, Span};

const FILTERS: [(&str, &str, LockFilter); 4] = [
    ("In use", "", LockFilter::InUse),
    ("Contended", "contended", LockFilter::Contended),
    ("All", "all", LockFilter::All),
    ("Elections", "elections", LockFilter::Elections),
];
/// Events in the timeline of a lock.
const TIMELINE_EVENTS: usize = 30;

pub(crate) fn mode_name(mode: LockMode) -> String {
    match mode {
        LockMode::Exclusive => "exclusive".to_owned(),
        LockMode::Shared => "shared".to_owned(),
        LockMode::Permits { permits, of } => format!("{permits} of {of} permits"),
    }
}

/// Returns the URL of a page about a lock or an election.
fn lock_url(page: &str, lock: &LockRef, token: &str) -> String {
    let name = lock.lock.as_election().map_or(("name", lock.lock.as_str()), |name| ("election", name));
    url(page, &[("ns", lock.namespace.as_str()), name, ("token", token)])
}

pub(crate) fn lock_link(lock: &LockRef) -> Link {
    Link::new(lock.lock.as_election().unwrap_or(lock.lock.as_str()), lock_url("lock", lock, ""), false)
}

/// Returns the lock or election that the URL names.
pub(crate) fn selected_lock(context: &Context) -> Result<LockRef> {
    let lock = match context.get("election") {
        "" => LockName::new(context.get("name"))?,
        election => LockName::election(election)?,
    };
    Ok(LockRef { namespace: context.namespace()?, lock })
}

/// A holder or a waiter.
pub(crate) struct ClaimRow {
    pub(crate) id: String,
    pub(crate) session: SessionRow,
    pub(crate) label: String,
    pub(crate) mode: String,
    /// The time for which it has held or waited.
    pub(crate) since: String,
    /// Empty for a waiter, as is `release_href`.
    pub(crate) token: String,
    pub(crate) release_href: String,
}

pub(crate) struct HoldRow {
    pub(crate) view: HoldView,
    pub(crate) left: String,
    pub(crate) release_href: String,
}

pub(crate) struct LockRow {
    pub(crate) link: Link,
    pub(crate) namespace: String,
    /// `held`, `closed`, `delayed` or `free`.
    pub(crate) state: &'static str,
    pub(crate) mode: String,
    pub(crate) holders: Vec<ClaimRow>,
    pub(crate) more_holders: usize,
    pub(crate) queue: Vec<ClaimRow>,
    pub(crate) queued: String,
    pub(crate) more_waiters: u64,
    pub(crate) last_token: String,
    pub(crate) delay: String,
    pub(crate) hold: Option<HoldRow>,
}

impl LockRow {
    pub(crate) fn new(details: &LockDetails) -> Self {
        let LockInfo { lock, state, hold, .. } = &details.info;
        let claim = |id: &str, session: &SessionId, label: &str, mode: LockMode, ms: u64, token: String| {
            Some(ClaimRow {
                id: id.to_owned(),
                session: SessionRow::new(details.sessions.get(session)?),
                label: label.to_owned(),
                mode: mode_name(mode),
                since: duration(ms),
                release_href: if token.is_empty() {
                    String::new()
                } else {
                    lock_url("force-release", lock, &token)
                },
                token,
            })
        };
        let holders = state.holders.iter().filter_map(|holder| {
            claim(
                &holder.claim,
                &holder.session,
                &holder.label,
                holder.mode,
                holder.held_ms,
                holder.token.to_string(),
            )
        });
        let queue = state.queue.iter().filter_map(|waiter| {
            claim(
                waiter.claim.as_str(),
                &waiter.session,
                &waiter.label,
                waiter.mode,
                waiter.waited_ms,
                String::new(),
            )
        });
        let idle = match (hold, state.delay_remaining_ms) {
            (Some(_), _) => "closed",
            (None, 0) => "free",
            (None, _) => "delayed",
        };
        Self {
            link: lock_link(lock),
            namespace: lock.namespace.to_string(),
            state: if details.holders == 0 { idle } else { "held" },
            mode: state.mode.map(mode_name).unwrap_or_default(),
            holders: holders.collect(),
            more_holders: details.holders - state.holders.len(),
            queue: queue.collect(),
            queued: count(state.queued),
            more_waiters: state.queued.saturating_sub(state.queue.len() as u64),
            last_token: state.last_token.to_string(),
            delay: duration(state.delay_remaining_ms),
            hold: hold.clone().map(|view| HoldRow {
                left: duration(view.remaining_ms),
                release_href: lock_url("force-release", lock, &view.token.to_string()),
                view,
            }),
        }
    }
}

#[derive(Template)]
#[template(path = "locks.html")]
struct LockList<'a> {
    namespace: String,
    prefix: &'a str,
    show: &'a str,
    tabs: Vec<Link>,
    /// If the caller may not list all names, those that it may read.
    allowed: Vec<Link>,
    locks: Vec<LockRow>,
    pager: Vec<Link>,
}

pub(crate) async fn list(Extension(context): WithContext) -> Result<Screen> {
    let namespace = context.namespace()?;
    let prefix = context.get("q").trim();
    let (_, show, filter) =
        FILTERS.into_iter().find(|(_, show, _)| *show == context.get("show")).unwrap_or(FILTERS[0]);
    let href = |show: &str, prefix: &str, after: &str| {
        context.url("locks", &[("show", show), ("q", prefix), ("after", after)])
    };
    let page = PageRequest { prefix: prefix.to_owned(), after: context.optional("after")?, limit: PAGE_ROWS };
    let mut allowed = Vec::new();
    let mut locks = Vec::new();
    let mut next = None;
    match context.read(BrowseLocks { namespace: namespace.clone(), filter, page }).await {
        Ok(page) => {
            locks = page.items.iter().map(LockRow::new).collect();
            next = page.next;
        }
        Err(error) if error.allowed.is_empty() => return Err(error),
        Err(error) => {
            let parameter = if filter == LockFilter::Elections { "election" } else { "name" };
            allowed.extend(error.allowed.iter().map(|pattern| {
                let target = match pattern {
                    NamePattern::Prefix(prefix) => href(show, prefix, ""),
                    NamePattern::Exact(name) => context.url("lock", &[(parameter, name)]),
                };
                Link::new(&pattern.to_string(), target, false)
            }));
        }
    }
    let list = LockList {
        namespace: namespace.into(),
        prefix,
        show,
        tabs: FILTERS.map(|(text, other, _)| Link::new(text, href(other, prefix, ""), other == show)).into(),
        allowed,
        locks,
        pager: pager(context.get("after"), next.as_ref().map(LockName::as_str), |after| {
            href(show, prefix, after)
        }),
    };
    Ok(Screen::live("Locks", &list))
}

#[derive(Template)]
#[template(path = "lock.html")]
struct LockPage {
    lock: LockRow,
    list_href: String,
    is_election: bool,
    /// The value that the leader of an election has published.
    published: String,
    may_release: bool,
    /// The tokens of the holders for which it waits after a forced release.
    revoked: Vec<Link>,
    spans: Vec<Span>,
    window: String,
    events: Vec<EventRow>,
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    let lock = selected_lock(&context)?;
    let details = context.read(InspectLock(lock.clone(), PAGE_ROWS)).await?;
    let events = context.read(RecentEvents { lock: Some(lock.clone()), limit: TIMELINE_EVENTS }).await?;
    let is_election = lock.lock.as_election().is_some();
    let (spans, window_ms) = timeline::spans(&events, &details.info.state);
    let published =
        details.info.published.as_ref().map(|published| String::from_utf8_lossy(&published.value));
    let revoked = context.service.known_revocations(&lock);
    let page = LockPage {
        lock: LockRow::new(&details),
        list_href: context.url("locks", &[("show", if is_election { "elections" } else { "" })]),
        is_election,
        published: published.unwrap_or_default().into_owned(),
        // The REST API has no forced release of an election either.
        may_release: !is_election && context.may(Need::lock(Verb::Break, &lock)).await,
        revoked: revoked
            .iter()
            .take(PAGE_ROWS)
            .map(|token| token.to_string())
            .map(|token| Link::new(&token, lock_url("force-release", &lock, &token), false))
            .collect(),
        spans,
        window: duration(window_ms),
        events: events.iter().filter_map(EventRow::new).collect(),
    };
    Ok(Screen::live(&page.lock.link.text, &page))
}
