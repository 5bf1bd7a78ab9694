//! The overview: the quorum, totals and rates, and the problems that need attention.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use askama::Template;
use axum::Extension;
use holdfast_api::cluster::DiskRoom;
use holdfast_core::access::Need;
use holdfast_node::service::{BrowseSessions, ContendedLocks, LockDetails, RecentEvents};

use crate::cluster::ClusterPage;
use crate::context::WithContext;
use crate::error::Result;
use crate::format::{Link, count, duration, size, url};
use crate::frame::Screen;
use crate::locks::{LockRow, lock_link};
use crate::timeline::EventRow;

/// Contended locks among which the longest waits are found.
const CONTENDED_EXAMINED_MAX: usize = 200;
/// Contended locks and events that are shown.
const ROWS_SHOWN: usize = 8;
/// A wait that needs attention.
const LONG_WAIT: Duration = Duration::from_secs(60);
/// The remaining life of a certificate that needs attention.
const CERTIFICATE_WARNING: Duration = Duration::from_secs(7 * 86_400);

struct Finding {
    tone: &'static str,
    link: Link,
    text: String,
}

struct NamespaceRow {
    name: String,
    keys: Link,
    claims: Link,
}

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview {
    /// `None` if the caller may not read the cluster's status.
    cluster: Option<ClusterPage>,
    node: String,
    totals: Vec<(&'static str, String)>,
    /// Counters, from which the page's script computes rates.
    counters: Vec<(&'static str, u64)>,
    is_empty: bool,
    is_enforced: bool,
    namespace: String,
    findings: Vec<Finding>,
    contended: Vec<LockRow>,
    events: Vec<EventRow>,
    namespaces: Vec<NamespaceRow>,
    has_more_namespaces: bool,
}

fn waited_ms(lock: &LockDetails) -> u64 {
    lock.info.state.queue.first().map_or(0, |waiter| waiter.waited_ms)
}

fn cluster_findings(cluster: &ClusterPage) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |tone, name: &str, text: String| {
        findings.push(Finding { tone, link: Link::new(name, "cluster".to_owned(), false), text });
    };
    if cluster.tone == "bad" {
        add("bad", "The cluster", "has no quorum that this node can reach.".to_owned());
    }
    for member in &cluster.members {
        if matches!(member.tone, "warn" | "bad") {
            add(member.tone, &member.name, format!("is {}.", member.health));
        } else if matches!(member.gossip, "suspect" | "dead") {
            add("warn", &member.name, format!("is {} according to gossip.", member.gossip));
        }
    }
    let node = &cluster.status.cluster;
    if let Some(disk) = node.disk.as_ref().filter(|disk| disk.room != DiskRoom::Ample) {
        add("bad", &node.name, format!("uses its disk reserve: {} are free.", size(disk.free_bytes)));
    }
    if let Some(access) = &cluster.status.access {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let left = access.certificate_expires_at.saturating_sub(now);
        if left < CERTIFICATE_WARNING.as_secs() {
            add("warn", &node.name, format!("has a certificate that expires in {}.", duration(left * 1_000)));
        }
    }
    findings
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    // Without a quorum the right cannot be confirmed, and the read itself decides.
    let may_monitor = context.is_stale || context.may(Need::Monitor).await;
    let cluster = match if may_monitor { Some(ClusterPage::read(&context).await) } else { None } {
        Some(Err(error)) if error.is_denied() => None,
        read => read.transpose()?,
    };
    let in_use = context.namespaces.iter().filter(|namespace| namespace.claims != 0);
    let namespaces = in_use.map(|namespace| namespace.name.clone()).collect();
    let mut contended =
        context.read(ContendedLocks { namespaces, examined_max: CONTENDED_EXAMINED_MAX }).await?;
    contended.sort_by_key(|lock| Reverse(waited_ms(lock)));
    let (_, sessions) = context.read(BrowseSessions { after: None, limit: 1 }).await?;
    let events = context.read(RecentEvents { lock: None, limit: ROWS_SHOWN }).await?;
    let keys: u64 = context.namespaces.iter().map(|namespace| namespace.keys).sum();
    let claims: u64 = context.namespaces.iter().map(|namespace| namespace.claims).sum();
    // These sums are lower bounds if some namespaces are not listed.
    let at_least = |sum| count(sum) + if context.has_more_namespaces { "+" } else { "" };
    let mut counters = vec![("Revisions", context.service.revision().as_u64())];
    let mut totals = if cluster.is_some() {
        let activity = context.service.metrics().activity();
        counters.extend([
            ("Grants", activity.grants),
            ("Key changes", activity.config_changes),
            ("Expired sessions", activity.session_expiries),
        ]);
        vec![("Locks held", count(activity.locks_held)), ("Waiters", count(activity.waiters))]
    } else {
        vec![("Holders and waiters", at_least(claims))]
    };
    totals.extend([("Sessions", count(sessions)), ("Keys", at_least(keys))]);

    contended.truncate(ROWS_SHOWN);
    let mut findings = cluster.as_ref().map(cluster_findings).unwrap_or_default();
    let starved = contended.iter().filter(|lock| Duration::from_millis(waited_ms(lock)) >= LONG_WAIT);
    findings.extend(starved.map(|lock| Finding {
        tone: "warn",
        link: lock_link(&lock.info.lock),
        text: format!("has kept a client waiting for {}.", duration(waited_ms(lock))),
    }));
    let namespaces = context.namespaces.iter().map(|namespace| {
        let link =
            |page, number| Link::new(&count(number), url(page, &[("ns", namespace.name.as_str())]), false);
        let name = namespace.name.to_string();
        NamespaceRow { name, keys: link("config", namespace.keys), claims: link("locks", namespace.claims) }
    });
    let overview = Overview {
        cluster,
        node: context.service.node_id().to_string(),
        totals,
        counters,
        is_empty: !context.namespaces.is_empty()
            && keys == 0
            && claims == 0
            && events.is_empty()
            && !context.has_more_namespaces,
        is_enforced: context.caller.requester().is_enforced,
        namespace: context.namespace()?.into(),
        findings,
        contended: contended.iter().map(LockRow::new).collect(),
        events: events.iter().filter_map(EventRow::new).collect(),
        namespaces: namespaces.collect(),
        has_more_namespaces: context.has_more_namespaces,
    };
    Ok(Screen::live("Overview", &overview))
}
