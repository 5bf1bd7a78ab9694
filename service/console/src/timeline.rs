//! The events of locks: as a list, and as one bar for each claim.

use std::collections::BTreeMap;

use holdfast_core::domain::{Change, ClaimRef, EndReason, LockView};
use holdfast_core::{FencingToken, SessionId};
use holdfast_node::service::ClaimEvent;

use crate::format::{Link, ago};
use crate::locks::lock_link;
use crate::sessions::session_name;

/// Claims that have a bar.
const SPANS_MAX: usize = 12;

/// The parts of an event that are shown.
struct Transition<'a> {
    claim: &'a ClaimRef,
    session: &'a SessionId,
    verb: &'static str,
    tone: &'static str,
    token: Option<FencingToken>,
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the query returns only the events of claims")]
fn transition(event: &ClaimEvent) -> Option<Transition<'_>> {
    let (claim, session, (verb, tone), token) = match &event.event.change {
        Change::ClaimQueued { claim, session, .. } => (claim, session, ("queued", "warn"), None),
        Change::ClaimGranted { claim, session, token, .. } => {
            (claim, session, ("acquired", "ok"), Some(*token))
        }
        Change::ClaimEnded { claim, session: Some(session), reason, token } => {
            let end = match (reason, token) {
                (EndReason::Expired, _) => ("expired", "bad"),
                (EndReason::Forced, _) => ("force-released", "bad"),
                (EndReason::TimedOut, _) => ("timed out", "idle"),
                (_, Some(_)) => ("released", "idle"),
                (_, None) => ("left the queue", "idle"),
            };
            (claim, session, end, *token)
        }
        _ => return None,
    };
    Some(Transition { claim, session, verb, tone, token })
}

pub(crate) struct EventRow {
    pub(crate) id: String,
    pub(crate) lock: Link,
    pub(crate) session: String,
    pub(crate) owner: String,
    pub(crate) verb: &'static str,
    pub(crate) tone: &'static str,
    pub(crate) token: String,
    pub(crate) ago: String,
}

impl EventRow {
    pub(crate) fn new(event: &ClaimEvent) -> Option<Self> {
        let Transition { claim, session, verb, tone, token } = transition(event)?;
        Some(Self {
            id: format!("{} {} {}", event.event.revision, claim.lock.lock, claim.claim),
            lock: lock_link(&claim.lock),
            session: session_name(&event.session_name, session),
            owner: event.owner.as_ref().map(ToString::to_string).unwrap_or_default(),
            verb,
            tone,
            token: token.map(|token| token.to_string()).unwrap_or_default(),
            ago: ago(event.age_ms),
        })
    }
}

/// The ages of a claim's events, as far as they are known.
#[derive(Default)]
struct ClaimAges {
    session: String,
    queued: Option<u64>,
    granted: Option<u64>,
    ended: u64,
}

/// A part of a bar, in percent of the timeline's width.
pub(crate) struct Segment {
    pub(crate) class: &'static str,
    pub(crate) x: String,
    pub(crate) width: String,
}

/// The bar of one claim.
pub(crate) struct Span {
    pub(crate) session: String,
    pub(crate) segments: Vec<Segment>,
}

/// Returns the bars of the newest claims, the oldest first, and the milliseconds that the timeline covers.
pub(crate) fn spans(events: &[ClaimEvent], lock: &LockView) -> (Vec<Span>, u64) {
    let mut claims = BTreeMap::<&str, ClaimAges>::new();
    for (event, found) in events.iter().filter_map(|event| Some((event, transition(event)?))) {
        let ages = claims.entry(found.claim.claim.as_str()).or_default();
        ages.session = session_name(&event.session_name, found.session);
        match found.verb {
            "queued" => ages.queued = Some(event.age_ms),
            "acquired" => ages.granted = Some(event.age_ms),
            _ => ages.ended = event.age_ms,
        }
    }
    // A live claim may be older than the retained events.
    for holder in &lock.holders {
        let ages = claims.entry(&holder.claim).or_default();
        ages.session = session_name(&holder.session_name, &holder.session);
        ages.granted = Some(holder.held_ms);
    }
    for waiter in &lock.queue {
        let ages = claims.entry(waiter.claim.as_str()).or_default();
        ages.session = session_name(&waiter.session_name, &waiter.session);
        ages.queued = Some(waiter.waited_ms);
    }
    let start = |ages: &ClaimAges| ages.queued.or(ages.granted);
    let mut claims: Vec<_> = claims.into_values().filter(|ages| start(ages).is_some()).collect();
    claims.sort_by_key(|ages| (ages.ended, ages.granted.is_none(), std::cmp::Reverse(start(ages))));
    claims.truncate(SPANS_MAX);
    claims.sort_by_key(|ages| std::cmp::Reverse(start(ages)));
    let window_ms = claims.first().and_then(start).unwrap_or(0).max(1_000);
    let segment = |class, from: u64, to: u64| {
        let percent = |ms: u64| 100.0 * ms as f64 / window_ms as f64;
        // The shortest claim stays visible.
        let width = percent(from.saturating_sub(to)).max(0.5);
        let x = percent(window_ms.saturating_sub(from)).min(100.0 - width);
        Segment { class, x: format!("{x:.2}%"), width: format!("{width:.2}%") }
    };
    let spans = claims.into_iter().map(|ClaimAges { session, queued, granted, ended }| {
        let waiting = queued.map(|queued| segment("waiting", queued, granted.unwrap_or(ended)));
        let holding = granted.map(|granted| segment("holding", granted, ended));
        Span { session, segments: waiting.into_iter().chain(holding).collect() }
    });
    (spans.collect(), window_ms)
}
