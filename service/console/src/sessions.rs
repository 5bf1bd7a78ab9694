//! The list of sessions, and one session with its claims.

use askama::Template;
use axum::Extension;
use holdfast_core::SessionId;
use holdfast_node::service::{BrowseSessions, InspectSession, SessionSummary};

use crate::context::{PAGE_ROWS, WithContext};
use crate::error::Result;
use crate::format::{Link, count, duration, pager, shorten, url};
use crate::frame::Screen;
use crate::locks::{lock_link, mode_name};

/// Claims that the page of a session lists.
const CLAIMS_SHOWN_MAX: usize = 200;

/// The time that a session has left, as a bar.
#[derive(Template)]
#[template(path = "lease.html")]
pub(crate) struct Lease {
    remaining_ms: u64,
    ttl_ms: u64,
    /// Empty if the leader did not report it.
    remaining: String,
    ttl: String,
    is_low: bool,
}

/// A session, as every list shows it.
pub(crate) struct SessionRow {
    pub(crate) id: String,
    /// Its name, or else the start of its id.
    pub(crate) name: String,
    /// Empty if the caller may not read it.
    pub(crate) href: String,
    pub(crate) owner: String,
    pub(crate) labels: Vec<String>,
    pub(crate) lease: Lease,
    age: String,
    owned: u64,
}

pub(crate) fn session_name(name: &str, id: &SessionId) -> String {
    if name.is_empty() { shorten(id.as_str(), 16) } else { name.to_owned() }
}

impl SessionRow {
    pub(crate) fn new(session: &SessionSummary) -> Self {
        let SessionSummary { id, spec, owner, remaining_ms, age_ms, owned, is_readable } = session;
        Self {
            id: id.to_string(),
            name: session_name(&spec.name, id),
            href: if *is_readable { url("session", &[("id", id.as_str())]) } else { String::new() },
            owner: owner.as_ref().map(ToString::to_string).unwrap_or_default(),
            labels: spec.labels.iter().map(|(name, value)| format!("{name}={value}")).collect(),
            lease: Lease {
                remaining_ms: remaining_ms.unwrap_or(0),
                ttl_ms: spec.ttl_ms,
                remaining: remaining_ms.map(|ms| duration(ms.min(spec.ttl_ms))).unwrap_or_default(),
                ttl: duration(spec.ttl_ms),
                is_low: remaining_ms.is_some_and(|ms| ms < spec.ttl_ms / 4),
            },
            age: duration(*age_ms),
            owned: *owned,
        }
    }
}

#[derive(Template)]
#[template(path = "sessions.html")]
struct SessionList {
    total: String,
    sessions: Vec<SessionRow>,
    pager: Vec<Link>,
}

pub(crate) async fn list(Extension(context): WithContext) -> Result<Screen> {
    let query = BrowseSessions { after: context.optional("after")?, limit: PAGE_ROWS };
    let (page, total) = context.read(query).await?;
    let next = page.next.as_ref().map(SessionId::as_str);
    let list = SessionList {
        total: count(total),
        sessions: page.items.iter().map(SessionRow::new).collect(),
        pager: pager(context.get("after"), next, |after| url("sessions", &[("after", after)])),
    };
    Ok(Screen::live("Sessions", &list))
}

struct OwnedClaim {
    lock: Link,
    namespace: String,
    mode: String,
    label: String,
    /// Empty while it waits.
    token: String,
    since: String,
}

#[derive(Template)]
#[template(path = "session.html")]
struct SessionPage {
    session: SessionRow,
    lock_delay: String,
    keys: u64,
    claims: Vec<OwnedClaim>,
    more: usize,
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    let (session, claims) = context.read(InspectSession(SessionId::new(context.get("id").trim())?)).await?;
    let rows = claims.iter().take(CLAIMS_SHOWN_MAX).map(|claim| OwnedClaim {
        lock: lock_link(&claim.claim.lock),
        namespace: claim.claim.lock.namespace.to_string(),
        mode: mode_name(claim.mode),
        label: claim.label.clone(),
        token: claim.token.map(|token| token.to_string()).unwrap_or_default(),
        since: duration(claim.since_ms),
    });
    let page = SessionPage {
        session: SessionRow::new(&session),
        lock_delay: duration(session.spec.lock_delay_ms),
        keys: session.owned.saturating_sub(claims.len() as u64),
        claims: rows.collect(),
        more: claims.len().saturating_sub(CLAIMS_SHOWN_MAX),
    };
    Ok(Screen::live(&page.session.name, &page))
}
