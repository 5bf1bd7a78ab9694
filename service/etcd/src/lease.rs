//! The Lease service.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, TryStreamExt as _};
use holdfast_core::SessionId;
use holdfast_etcd_wire::{
    Empty, HeaderResponse, LeaseGrantRequest, LeaseId, LeaseLeasesResponse, LeaseResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use holdfast_node::service::{GetLease, ListLeases, ReadMode, Revised};

use crate::call::Call;
use crate::error::{Result, Status};
use crate::format::{Reply, Requests};
use crate::limits::{LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN};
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
    if LEASE_TTL_MS_MAX < ttl_ms {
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
pub(crate) fn keep_alive(call: Arc<Call>, requests: Requests) -> Reply {
    let requests = stream::try_unfold(requests, |mut requests| async move {
        Ok::<_, Status>(requests.next().await?.map(|request| (request, requests)))
    });
    let shared = Arc::clone(&call);
    call.stream(
        requests
            .map_ok(move |request| renew(Arc::clone(&shared), request))
            .try_buffered(CONCURRENT_KEEPALIVES),
    )
}

async fn renew(call: Arc<Call>, request: Bytes) -> Result<LeaseResponse> {
    let LeaseId { id } = call.format.decode(request)?;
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
        call.service().read(&call.caller, ReadMode::Linearizable, query).await?;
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
    let Revised { value, revision } =
        call.service().read(&call.caller, ReadMode::Linearizable, ListLeases).await?;
    Ok(LeaseLeasesResponse {
        header: call.header(revision),
        leases: value.into_iter().map(|id| LeaseId { id }).collect(),
    })
}
