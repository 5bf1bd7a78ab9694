//! `RangeStream`: a range in pages of one revision. The next page is read only when the client has taken the last one.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use holdfast_core::Revision;
use holdfast_core::domain::{EtcdRange, RangeResult, SortTarget};
use holdfast_etcd_wire::{RangeRequest, RangeResponse, RangeStreamResponse};
use holdfast_node::service::{Allowance, AllowanceKind, ReadMode, Revised};

use crate::call::{CALL_BYTES, Call};
use crate::error::{Code, Result, Status};
use crate::format::Reply;
use crate::{kv, signed};

/// The keys of one page, unless they reach its size first.
const PAGE_KEYS_MAX: u64 = 1_000;

pub(crate) fn range_stream(call: Arc<Call>, request: Bytes) -> BoxFuture<'static, Result<Reply>> {
    Box::pin(async move {
        let request: RangeRequest = call.format.decode(request)?;
        let mode = if request.serializable { ReadMode::Stale } else { ReadMode::Linearizable };
        let range = streamable(request)?;
        let mut memory = call.allowance(AllowanceKind::Call);
        memory.resize(CALL_BYTES)?;
        let pages = Pages {
            call: Arc::clone(&call),
            range,
            mode: Some(mode),
            revision: None,
            sent: 0,
            total: None,
            _memory: memory,
        };
        // An error before the first page is that of the call.
        let (first, rest) = pages.next().await?;
        let rest = stream::try_unfold(rest, |pages| async move {
            let Some(pages) = pages else { return Ok(None) };
            pages.call.caller.permit().while_waiting(async {}).await?;
            pages.next().await.map(Some)
        });
        let reading = Arc::clone(&call);
        let interrupted = async move { reading.copy_interrupted().await };
        Ok(call.stream_until(interrupted, stream::iter([Ok(first)]).chain(rest)))
    })
}

/// As in etcd, the keys must come in their own order, and unfiltered.
fn streamable(request: RangeRequest) -> Result<EtcdRange> {
    let unsupported = |message: &'static str| Status { code: Code::Unimplemented, message: message.into() };
    let has_order = request.sort_order != 0;
    let range = kv::parse_range(request)?;
    if has_order && (range.descending || range.sort_by != SortTarget::Key) {
        return Err(unsupported("RangeStream does not support custom sort orders"));
    }
    if [range.mod_revisions, range.create_revisions] != [[0; 2]; 2] {
        return Err(unsupported("RangeStream does not support revision filters"));
    }
    Ok(EtcdRange { sort_by: SortTarget::Key, ..range })
}

/// The rest of a range.
struct Pages {
    call: Arc<Call>,
    range: EtcdRange,
    /// The consistency of the next read, if that is the first.
    mode: Option<ReadMode>,
    /// The store's revision at the first read.
    revision: Option<Revision>,
    sent: u64,
    /// The number of its keys, if they were counted beforehand.
    total: Option<u64>,
    _memory: Allowance,
}

impl Pages {
    /// Returns the next page, and the rest unless it is the last. Only that one has the header and the count.
    async fn next(mut self) -> Result<(Vec<RangeStreamResponse>, Option<Self>)> {
        // Kubernetes stops reading at its limit, so the page with the last of those keys must have the count of all.
        if self.total.is_none() && (self.range.count_only || self.range.limit != 0) {
            self.total = Some(self.read(EtcdRange { count_only: true, ..self.range.clone() }).await?.count);
        }
        let left = if self.range.limit == 0 { u64::MAX } else { self.range.limit - self.sent };
        let page = if self.range.count_only {
            RangeResult::default()
        } else {
            self.read(EtcdRange { limit: left.min(PAGE_KEYS_MAX), ..self.range.clone() }).await?
        };
        self.sent += page.items.len() as u64;
        if let Some(last) = page.items.last() {
            self.range.span.key = [last.key.as_bytes(), &[0]].concat().into();
        }
        let kvs = page.items.iter().map(kv::key_value).collect();
        let mut response = RangeResponse { kvs, ..RangeResponse::default() };
        let is_last = !page.more || self.sent == self.range.limit;
        if is_last {
            response.header = self.call.header(self.revision.unwrap_or_default());
            response.more = page.more;
            response.count = signed(self.total.unwrap_or(self.sent));
        }
        // The client may take any time to read it.
        self.call.caller.permit().begin_wait();
        Ok((vec![RangeStreamResponse { range_response: Some(response) }], (!is_last).then_some(self)))
    }

    async fn read(&mut self, range: EtcdRange) -> Result<RangeResult> {
        let call = &self.call;
        let page = call.service().etcd_page(&call.caller, &call.api.namespace, range, self.mode.take());
        let Revised { value, revision } = page.await.map_err(Status::of_read)?;
        self.range.at.get_or_insert(*self.revision.get_or_insert(revision));
        Ok(value)
    }
}
