//! The Lease service.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, FuturesOrdered, StreamExt as _};
use holdfast_core::SessionId;
use holdfast_etcd_wire::{
    Empty, HeaderResponse, LeaseGrantRequest, LeaseId, LeaseLeasesResponse, LeaseResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use holdfast_node::service::{Allowance, AllowanceKind, GetLease, Revised};

use crate::call::{CALL_BYTES, Call};
use crate::error::{Result, Status};
use crate::format::Reply;
use crate::limits::{LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN};
use crate::request::RequestStream;
use crate::signed;

/// The keepalives of one stream that run at a time. A client renews all its leases on one stream.
const CONCURRENT_KEEPALIVES: usize = 256;

fn seconds(ms: u64) -> i64 {
    signed(ms / 1_000)
}

pub(crate) async fn grant(
    call: &Call,
    LeaseGrantRequest { ttl, id }: LeaseGrantRequest,
) -> Result<LeaseResponse> {
    let ttl_ms = u64::try_from(ttl).unwrap_or(0).saturating_mul(1_000).max(LEASE_TTL_MS_MIN);
    if ttl_ms > LEASE_TTL_MS_MAX {
        return Err(Status::TTL_TOO_LARGE);
    }
    let id = if id == 0 { rand::random_range(1..=i64::MAX) } else { id };
    let revision = call.service().grant_lease(&call.caller, id, ttl_ms).await?;
    Ok(LeaseResponse { header: call.header(revision), id, ttl: seconds(ttl_ms) })
}

pub(crate) async fn revoke(call: &Call, LeaseId { id }: LeaseId) -> Result<HeaderResponse> {
    Ok(HeaderResponse { header: call.header(call.service().revoke_lease(&call.caller, id).await?) })
}

/// Responds in the order of the requests. The stream ends when they do.
#[expect(clippy::unnecessary_wraps, reason = "it is the type of every handler of a stream")]
pub(crate) fn keep_alive(call: Arc<Call>, requests: RequestStream) -> Result<Reply> {
    let memory = call.allowance(AllowanceKind::Renewal);
    let state = Keepalives {
        call: Arc::clone(&call),
        requests: Some(requests),
        running: FuturesOrdered::new(),
        memory,
    };
    Ok(call.stream(stream::unfold(state, |mut state| async move {
        Some((state.next().await?.map(|response| vec![response]), state))
    })))
}

struct Keepalives {
    call: Arc<Call>,
    /// `None` after the last one.
    requests: Option<RequestStream>,
    running: FuturesOrdered<BoxFuture<'static, Result<LeaseResponse>>>,
    /// Counts all running keepalives but the first, which therefore never waits.
    memory: Allowance,
}

impl Keepalives {
    async fn next(&mut self) -> Option<Result<LeaseResponse>> {
        loop {
            let Some(requests) = &mut self.requests else { return self.running.next().await };
            let running = self.running.len();
            let has_room = running < CONCURRENT_KEEPALIVES && self.memory.try_resize(running * CALL_BYTES);
            tokio::select! {
                biased;
                request = requests.next(), if has_room => {
                    let Some(request) = request.transpose() else {
                        self.requests = None;
                        continue;
                    };
                    let id = request.and_then(|request| self.call.format.decode(request));
                    self.running.push_back(Box::pin(renew(Arc::clone(&self.call), id)));
                }
                response = self.running.next(), if 0 < running => return response,
            }
        }
    }
}

async fn renew(call: Arc<Call>, request: Result<LeaseId>) -> Result<LeaseResponse> {
    let LeaseId { id } = request?;
    let ttl = match call.service().keepalive(&call.caller, SessionId::lease(id)).await.map_err(Status::from) {
        Ok(renewed) => seconds(renewed.ttl_ms),
        Err(error) if error == Status::LEASE_NOT_FOUND => 0,
        Err(error) => return Err(error),
    };
    Ok(LeaseResponse { header: call.current_header(), id, ttl })
}

pub(crate) async fn time_to_live(
    call: &Call,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse> {
    let LeaseTimeToLiveRequest { id, keys } = request;
    let query = GetLease { session: SessionId::lease(id), keys_in: keys.then(|| call.api.namespace.clone()) };
    let Revised { value, revision } =
        call.service().lease(&call.caller, query).await.map_err(Status::of_read)?;
    let unknown = LeaseTimeToLiveResponse {
        header: call.header(revision),
        id,
        ttl: -1,
        granted_ttl: 0,
        keys: Vec::new(),
    };
    let Some(lease) = value else { return Ok(unknown) };
    let keys = lease.keys.iter().map(|key| Bytes::copy_from_slice(key.as_bytes())).collect();
    Ok(LeaseTimeToLiveResponse {
        ttl: seconds(lease.remaining_ms),
        granted_ttl: seconds(lease.ttl_ms),
        keys,
        ..unknown
    })
}

pub(crate) async fn leases(call: &Call, _: Empty) -> Result<LeaseLeasesResponse> {
    let Revised { value, revision } = call.service().lease_ids(&call.caller).await?;
    Ok(LeaseLeasesResponse {
        header: call.header(revision),
        leases: value.into_iter().map(|id| LeaseId { id }).collect(),
    })
}
