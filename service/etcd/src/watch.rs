//! The Watch service: one stream carries any number of watchers.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt as _, stream};
use holdfast_core::domain::KeySpan;
use holdfast_core::limits::ANY_KEY_BYTES_MAX;
use holdfast_etcd_wire::{Event, KeyValue, WatchCreateRequest, WatchRequest, WatchResponse};
use holdfast_node::service::{Revised, ServiceError, WatchSlot};
use holdfast_node::watch::{EtcdEvent, EtcdUpdate, EtcdWatch, EtcdWatchers};

use crate::call::Call;
use crate::error::{Code, Result, Status};
use crate::format::Reply;
use crate::kv::key_value;
use crate::limits::FRAGMENT_BYTES;
use crate::request::RequestStream;
use crate::{revision_of, signed};

/// The id in a response that is not about one watcher.
const NO_WATCHER: i64 = -1;
/// More than the encoding of an event takes besides its keys and values.
const EVENT_BYTES: usize = 128;

struct WatchStream {
    call: Arc<Call>,
    /// `None` once the client has closed its side, which ends no watcher.
    requests: Option<RequestStream>,
    watchers: EtcdWatchers,
    /// Counts the stream while it has no watcher.
    slot: Option<WatchSlot>,
    /// The ids in use, each with whether its revisions may be split.
    fragments: HashMap<i64, bool>,
    next_id: i64,
    is_turn_of_requests: bool,
    ready: Vec<WatchResponse>,
}

pub(crate) fn watch(call: Arc<Call>, requests: RequestStream) -> Result<Reply> {
    let state = WatchStream {
        call: Arc::clone(&call),
        requests: Some(requests),
        watchers: call.service().etcd_watchers(),
        slot: Some(call.service().watch_slot(&call.caller)?),
        fragments: HashMap::new(),
        next_id: 0,
        is_turn_of_requests: false,
        ready: Vec::new(),
    };
    let responses = stream::unfold(state, |mut state| async move { Some((state.next().await, state)) });
    // After this status, clients resume their watches on another member.
    let stalled = stream::once({
        let call = Arc::clone(&call);
        async move {
            call.service().stalled().await;
            Err(Status::STOPPED)
        }
    });
    Ok(call.stream(stream::select(responses, stalled)))
}

/// Copies as much of a bound or a prefix as decides which keys it selects, so that a long wait keeps no large request.
pub(crate) fn shortened(bound: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&bound[..bound.len().min(ANY_KEY_BYTES_MAX + 1)])
}

/// Returns the next request, and never returns after the last.
async fn next_request(requests: &mut Option<RequestStream>) -> Result<Bytes> {
    if let Some(open) = requests
        && let Some(request) = open.next().await?
    {
        return Ok(request);
    }
    *requests = None;
    std::future::pending().await
}

impl WatchStream {
    /// Returns the responses to the next request or update. Requests and updates take turns.
    async fn next(&mut self) -> Result<Vec<WatchResponse>> {
        while self.ready.is_empty() {
            let request = if std::mem::take(&mut self.is_turn_of_requests) {
                next_request(&mut self.requests).now_or_never()
            } else if let Some(update) = self.watchers.poll().await {
                self.report(update);
                self.is_turn_of_requests = true;
                None
            } else {
                tokio::select! {
                    request = next_request(&mut self.requests) => Some(request),
                    () = self.watchers.changed() => None,
                }
            };
            if let Some(request) = request {
                self.handle(self.call.format.decode(request?)?).await?;
            }
            if self.fragments.is_empty() && self.slot.is_none() {
                self.slot = Some(self.call.service().watch_slot(&self.call.caller)?);
            }
        }
        Ok(std::mem::take(&mut self.ready))
    }

    fn response(&self, watch_id: i64) -> WatchResponse {
        WatchResponse { header: self.call.current_header(), watch_id, ..WatchResponse::default() }
    }

    async fn handle(&mut self, request: WatchRequest) -> Result<()> {
        if let Some(create) = request.create_request {
            let response = Box::pin(self.create(create)).await?.unwrap_or_else(|cancel_reason| {
                WatchResponse { created: true, canceled: true, cancel_reason, ..self.response(NO_WATCHER) }
            });
            self.ready.push(response);
        } else if let Some(cancel) = request.cancel_request {
            if self.fragments.remove(&cancel.watch_id).is_some() {
                self.watchers.remove(cancel.watch_id);
                self.ready.push(WatchResponse { canceled: true, ..self.response(cancel.watch_id) });
            }
        } else if request.progress_request.is_some() {
            self.watchers.request_progress();
        }
        Ok(())
    }

    /// Returns the response to a create, or the reason why it is refused. An error that a retry may not have ends the
    /// stream instead, because clients give up a refused watcher.
    async fn create(
        &mut self,
        create: WatchCreateRequest,
    ) -> Result<std::result::Result<WatchResponse, String>> {
        let key = if create.key.is_empty() { Bytes::from_static(&[0]) } else { create.key };
        let span = KeySpan { key, end: create.range_end };
        if create.start_revision < 0 {
            return Ok(Err(Status::COMPACTED.message.into_owned()));
        }
        if span.is_empty() {
            return Ok(Err("mvcc: watcher range is empty".to_owned()));
        }
        if create.watch_id != 0 && self.fragments.contains_key(&create.watch_id) {
            return Ok(Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned()));
        }
        let watch = EtcdWatch {
            namespace: self.call.api.namespace.clone(),
            span: KeySpan { key: shortened(&span.key), end: shortened(&span.end) },
            start: revision_of(create.start_revision),
            puts: !create.filters.contains(&0),
            deletes: !create.filters.contains(&1),
            prev_kv: create.prev_kv,
            progress_notify: create.progress_notify,
        };
        self.slot = None;
        let Revised { value: watcher, revision } =
            match self.call.service().etcd_watch(&self.call.caller, watch).await.map_err(Status::from) {
                Ok(created) => created,
                Err(error) if error.code == Code::Unavailable => return Err(error),
                Err(error) => return Ok(Err(error.to_string())),
            };
        let mut id = create.watch_id;
        if id == 0 {
            id = (self.next_id..).find(|id| !self.fragments.contains_key(id)).unwrap_or_default();
            self.next_id = id + 1;
        }
        self.fragments.insert(id, create.fragment);
        self.watchers.add(id, watcher);
        Ok(Ok(WatchResponse { header: self.call.header(revision), created: true, ..self.response(id) }))
    }

    fn report(&mut self, update: EtcdUpdate) {
        match update {
            EtcdUpdate::Progress(revision) => {
                self.ready
                    .push(WatchResponse { header: self.call.header(revision), ..self.response(NO_WATCHER) });
            }
            EtcdUpdate::Ended(id, error) => {
                self.fragments.remove(&id);
                let ended = WatchResponse { canceled: true, ..self.response(id) };
                self.ready.push(if let ServiceError::WatchCompacted(oldest) = error {
                    WatchResponse { compact_revision: signed(oldest.as_u64()), ..ended }
                } else {
                    WatchResponse { cancel_reason: Status::from(error).to_string(), ..ended }
                });
            }
            EtcdUpdate::Events(watch_id, revision, events) => {
                let header = self.call.header(revision);
                let part = |events, fragment| WatchResponse {
                    header: header.clone(),
                    watch_id,
                    fragment,
                    events,
                    ..WatchResponse::default()
                };
                let may_split = self.fragments.get(&watch_id) == Some(&true);
                let mut taken = Vec::new();
                let mut bytes = 0;
                for event in events.iter().map(event) {
                    let size = EVENT_BYTES
                        + event
                            .kv
                            .iter()
                            .chain(&event.prev_kv)
                            .map(|kv| kv.key.len() + kv.value.len())
                            .sum::<usize>();
                    if may_split && !taken.is_empty() && bytes + size > FRAGMENT_BYTES {
                        self.ready.push(part(std::mem::take(&mut taken), true));
                        bytes = 0;
                    }
                    bytes += size;
                    taken.push(event);
                }
                self.ready.push(part(taken, false));
            }
        }
    }
}

fn event(event: &EtcdEvent) -> Event {
    let (key, item) = event.key_and_item();
    let deleted = || KeyValue {
        key: Bytes::copy_from_slice(key.as_bytes()),
        mod_revision: signed(event.revision.as_u64()),
        ..KeyValue::default()
    };
    Event {
        kind: item.is_none().into(),
        kv: Some(item.map_or_else(deleted, key_value)),
        prev_kv: event.previous.as_ref().map(key_value),
    }
}
