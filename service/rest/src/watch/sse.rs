//! Frames as server-sent events, and the problems that end a stream.

use std::fmt::Write as _;
use std::iter::once;

use bytes::Bytes;
use holdfast_api::claims::ContestName;
use holdfast_api::elections::Published;
use holdfast_api::locks::LockView;
use holdfast_api::sessions::SessionView;
use holdfast_api::watch::{
    Change as ConfigChange, Deletion, EventId, EventKind, LockChange, LockStateEvent, Progress,
    SessionChange, SessionStateEvent, StateEvent,
};
use holdfast_api::{ErrorCode, Problem};
use holdfast_core::domain::{Change, ClaimRef, Rejection};
use holdfast_core::{FencingToken, Revision};
use holdfast_node::service::ServiceError;
use holdfast_node::watch::{Delivery, EventForm, WatchEndReason, WatchFrame};
use serde::Serialize;

use crate::error::{self, ApiError};
use crate::item;
use crate::lock_names::{api_mode, api_name};

/// The first line of a stream: the reconnect delay for clients, in milliseconds.
pub(super) const RETRY: &[u8] = b"retry: 1000\n\n";

/// A change up to this size is copied into one buffer for each watch.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// The text of a frame, in parts.
pub(super) fn frame(
    frame: WatchFrame,
    history: u64,
    form: EventForm,
    request_id: Option<&str>,
) -> Box<dyn Iterator<Item = Bytes> + Send> {
    let id = |revision: Revision| Some(EventId { history_id: history, revision: revision.as_u64() });
    Box::new(once(match frame {
        WatchFrame::State { revision, items, more } => {
            let items = items.into_iter().map(item::of_entry).collect();
            let state = StateEvent { revision: revision.as_u64(), items, more };
            event(id(revision).filter(|_| !more), EventKind::State, &state)
        }
        WatchFrame::Change(delivery) => return Box::new(change(delivery, history, form)),
        WatchFrame::Progress(revision) => {
            event(id(revision), EventKind::Progress, &Progress { revision: revision.as_u64() })
        }
        WatchFrame::End { reason, resume } => {
            let mut problem = problem(&reason);
            problem.resume = resume.and_then(id);
            problem.request_id = request_id.map(str::to_owned);
            event(None, EventKind::Error, &problem)
        }
    }))
}

/// The first frame of a lock's stream that begins with the state.
pub(super) fn lock_state(lock: LockView, history_id: u64, revision: Revision) -> Bytes {
    let revision = revision.as_u64();
    event(Some(EventId { history_id, revision }), EventKind::State, &LockStateEvent { revision, lock })
}

/// The first frame of a session's stream that begins with the state.
pub(super) fn session_state(session: SessionView, history_id: u64, revision: Revision) -> Bytes {
    let revision = revision.as_u64();
    event(Some(EventId { history_id, revision }), EventKind::State, &SessionStateEvent { revision, session })
}

fn event(id: Option<EventId>, kind: EventKind, data: &impl Serialize) -> Bytes {
    let mut text = Vec::with_capacity(128);
    head(&mut text, id, kind);
    // JSON on one line: line breaks in it are escaped.
    serde_json::to_writer(&mut text, data).expect("views hold only plain data");
    text.extend_from_slice(b"\n\n");
    text.into()
}

fn head(text: &mut Vec<u8>, id: Option<EventId>, kind: EventKind) {
    let mut head = String::new();
    if let Some(id) = id {
        writeln!(head, "id: {id}").expect("a string takes everything");
    }
    write!(head, "event: {kind}\ndata: ").expect("a string takes everything");
    text.extend_from_slice(head.as_bytes());
}

/// Encodes one revision, part by part as the client reads. The JSON of each change is built once and shared by all
/// watches, so a large revision costs each of them only one small buffer.
fn change(delivery: Delivery, history_id: u64, form: EventForm) -> impl Iterator<Item = Bytes> {
    let revision = delivery.revision();
    let mut text = Vec::with_capacity(512);
    head(&mut text, Some(EventId { history_id, revision: revision.as_u64() }), EventKind::Change);
    text.extend_from_slice(format!("{{\"revision\":{revision},\"changes\":[").as_bytes());
    let mut next = 0;
    let mut large = None;
    let mut is_done = false;
    std::iter::from_fn(move || {
        if is_done || large.is_some() {
            return large.take();
        }
        while text.len() < COPIED_BYTES_MAX && large.is_none() {
            let Some(shared) = delivery.change(next) else {
                text.extend_from_slice(b"]}\n\n");
                is_done = true;
                break;
            };
            if next != 0 {
                text.push(b',');
            }
            next += 1;
            match shared.text(form, |change| json(change, form, revision)) {
                small if small.len() <= COPIED_BYTES_MAX => text.extend_from_slice(small),
                shared => large = Some(shared.clone()),
            }
        }
        Some(std::mem::take(&mut text).into())
    })
}

/// Encodes a change as JSON. The result is empty for a change that no stream reports.
fn json(change: &Change, form: EventForm, revision: Revision) -> Bytes {
    let text = match form {
        EventForm::OfSession => session_change(change).map(|change| serde_json::to_vec(&change)),
        EventForm::OfResource => match lock_change(change, revision) {
            Some(change) => Some(serde_json::to_vec(&change)),
            None => config_change(change, revision).map(|change| serde_json::to_vec(&change)),
        },
    };
    text.map_or_else(Bytes::new, |text| text.expect("views hold only plain data").into())
}

fn config_change(change: &Change, revision: Revision) -> Option<ConfigChange> {
    match change {
        Change::ConfigPut { item: put, namespace: _ } => Some(ConfigChange::Put(item::of_item(put.clone()))),
        Change::ConfigDeleted { key, expired, namespace: _ } => {
            let deletion = Deletion { key: key.as_str().to_owned(), mod_revision: revision.as_u64() };
            Some(if *expired { ConfigChange::Expire(deletion) } else { ConfigChange::Delete(deletion) })
        }
        Change::NamespaceCreated { .. }
        | Change::NamespaceDeleted { .. }
        | Change::SessionCreated { .. }
        | Change::SessionEnded { .. }
        | Change::ClaimQueued { .. }
        | Change::ClaimGranted { .. }
        | Change::ClaimEnded { .. }
        | Change::SetQueued { .. }
        | Change::SetGranted { .. }
        | Change::ClaimDowngraded { .. }
        | Change::Proclaimed { .. }
        | Change::SessionOwns { .. }
        | Change::Tree { .. }
        | Change::PolicyChanged => None,
    }
}

fn lock_change(change: &Change, revision: Revision) -> Option<LockChange> {
    match change {
        Change::ClaimQueued { claim, session, mode, .. } => {
            let (mode, permits) = api_mode(*mode);
            let claim = id(claim);
            let session = session.as_str().to_owned();
            Some(LockChange::Queued { claim, session, mode, permits })
        }
        Change::ClaimGranted { claim, session, mode, token } => {
            let (mode, permits) = api_mode(*mode);
            let claim = id(claim);
            let session = session.as_str().to_owned();
            Some(LockChange::Granted { claim, session, mode, permits, fencing_token: token.as_u64() })
        }
        // Every client knows this event, and its view of the holders stays right.
        Change::ClaimDowngraded { claim, session, token } => Some(LockChange::Granted {
            claim: id(claim),
            session: session.as_str().to_owned(),
            mode: holdfast_api::claims::ClaimMode::Shared,
            permits: None,
            fencing_token: token.as_u64(),
        }),
        Change::Proclaimed { claim, session, token, value, content_type } => Some(LockChange::Proclaimed {
            claim: id(claim),
            session: session.as_str().to_owned(),
            fencing_token: token.as_u64(),
            published: Published {
                value: value.to_vec(),
                content_type: content_type.clone(),
                revision: revision.as_u64(),
            },
        }),
        Change::ClaimEnded { claim, session, reason, token } => Some(LockChange::Ended {
            claim: id(claim),
            session: session.as_ref().map(|session| session.as_str().to_owned()),
            reason: error::end_reason(*reason),
            fencing_token: token.map(FencingToken::as_u64),
        }),
        Change::NamespaceCreated { .. }
        | Change::NamespaceDeleted { .. }
        | Change::SessionCreated { .. }
        | Change::SessionEnded { .. }
        | Change::ConfigPut { .. }
        | Change::ConfigDeleted { .. }
        | Change::SetQueued { .. }
        | Change::SetGranted { .. }
        | Change::SessionOwns { .. }
        | Change::Tree { .. }
        | Change::PolicyChanged => None,
    }
}

fn session_change(change: &Change) -> Option<SessionChange> {
    match change {
        Change::SessionCreated { id, ttl_ms, made_by: _ } => {
            Some(SessionChange::Created { session: id.as_str().to_owned(), ttl_ms: *ttl_ms })
        }
        Change::SessionEnded { id, reason } => Some(SessionChange::SessionEnded {
            session: id.as_str().to_owned(),
            reason: error::end_reason(*reason),
        }),
        Change::ClaimQueued { claim, .. } => {
            let (namespace, contest, claim) = names(claim);
            Some(SessionChange::Queued { namespace, contest, claim })
        }
        Change::ClaimGranted { claim, token, .. } => {
            let (namespace, contest, claim) = names(claim);
            Some(SessionChange::Granted { namespace, contest, claim, fencing_token: token.as_u64() })
        }
        Change::ClaimEnded { claim, reason, token, .. } => {
            let (namespace, contest, claim) = names(claim);
            let fencing_token = token.map(FencingToken::as_u64);
            Some(SessionChange::Ended {
                namespace,
                contest,
                claim,
                reason: error::end_reason(*reason),
                fencing_token,
            })
        }
        Change::NamespaceCreated { .. }
        | Change::NamespaceDeleted { .. }
        | Change::ConfigPut { .. }
        | Change::ConfigDeleted { .. }
        | Change::SetQueued { .. }
        | Change::SetGranted { .. }
        | Change::ClaimDowngraded { .. }
        | Change::Proclaimed { .. }
        | Change::SessionOwns { .. }
        | Change::Tree { .. }
        | Change::PolicyChanged => None,
    }
}

fn id(claim: &ClaimRef) -> String {
    claim.claim.as_str().to_owned()
}

fn names(claim: &ClaimRef) -> (String, ContestName, String) {
    let ClaimRef { lock, claim } = claim;
    (lock.namespace.as_str().to_owned(), api_name(&lock.lock), claim.as_str().to_owned())
}

/// The problem that ends a stream.
fn problem(reason: &WatchEndReason) -> Problem {
    let problem = match reason {
        WatchEndReason::SlowReader => error::overloaded(
            "the memory for watches that catch up is in use by slow readers; no events are lost, resume from the \
             last event received",
        ),
        WatchEndReason::ShuttingDown => ServiceError::shutting_down().into(),
        WatchEndReason::Isolated => error::no_leader(
            "this node has lost contact with the quorum or is stalled; no events are lost, resume on another node",
        ),
        WatchEndReason::Retired => error::from_rejection(Rejection::Retired),
        WatchEndReason::NamespaceGone => error::from_rejection(Rejection::NamespaceNotFound),
        WatchEndReason::Compacted { oldest } => error::watch_compacted(*oldest),
        WatchEndReason::HistoryChanged => ApiError::new(
            ErrorCode::HistoryChanged,
            "the store was restored from a backup; restart the watch with initial=state",
        ),
        WatchEndReason::Denied(error) => ServiceError::clone(error).into(),
        WatchEndReason::Failed { reason } => {
            error::outcome_unknown(format!("failed to read the node's state: {reason}"), true)
        }
    };
    *problem.0
}
