//! The Cluster, Maintenance and Auth services, as far as Holdfast has them.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use holdfast_core::domain::ConfigItem;
use holdfast_core::{NodeId, Revision};
use holdfast_etcd_wire::{
    ALARMS, AlarmMember, AlarmRequest, AlarmResponse, AuthStatusResponse, AuthenticateRequest,
    AuthenticateResponse, Empty, HashResponse, HeaderResponse, KeyValue, Member, MemberListResponse,
    MoveLeaderRequest, RangeRequest, RevisionRequest, SnapshotResponse, StatusResponse,
};
use holdfast_node::service::{EtcdMember, EtcdStatus, Revised, ServiceError};

use crate::call::Call;
use crate::error::{Code, Result, Status};
use crate::format::Reply;
use crate::{CLUSTER_VERSION, ETCD_VERSION, kv, signed};

const NOSPACE: u8 = 1;
const CORRUPT: u8 = 2;

async fn read_status(call: &Call) -> Result<Revised<EtcdStatus>> {
    Ok(call.service().etcd_status(&call.caller, &call.api.namespace).await?)
}

pub(crate) async fn member_list(call: &Call, _: Empty) -> Result<MemberListResponse> {
    let Revised { value: status, revision } = read_status(call).await?;
    let member = |EtcdMember { id, name, peer, url, is_voter, .. }| Member {
        id: id.as_u64(),
        name,
        peer_urls: vec![format!("tcp://{peer}")],
        client_urls: url.into_iter().collect(),
        is_learner: !is_voter,
    };
    Ok(MemberListResponse {
        header: call.header(revision),
        members: status.members.into_iter().map(member).collect(),
    })
}

/// Returns the alarms that this node knows of, each with its member.
fn alarms(call: &Call, status: &EtcdStatus) -> impl Iterator<Item = (u64, u8)> {
    let full = status.is_full.then(|| (call.service().node_id().as_u64(), NOSPACE));
    full.into_iter().chain(
        status.members.iter().filter(|member| member.is_corrupt).map(|member| (member.id.as_u64(), CORRUPT)),
    )
}

pub(crate) async fn status(call: &Call, _: Empty) -> Result<StatusResponse> {
    let Revised { value: status, revision } = read_status(call).await?;
    let own = call.service().node_id();
    let alarms = alarms(call, &status)
        .map(|(member, alarm)| format!("memberID:{member} alarm:{} ", ALARMS[usize::from(alarm)]));
    let no_leader = status.leader.is_none().then(|| Status::NO_LEADER.message.into_owned());
    // etcdctl divides by it.
    let db_size = signed(status.state_bytes.max(1));
    Ok(StatusResponse {
        header: call.header(revision),
        version: ETCD_VERSION.to_owned(),
        db_size,
        leader: status.leader.map_or(0, NodeId::as_u64),
        raft_index: status.committed_index,
        raft_term: call.service().term(),
        raft_applied_index: status.applied_index,
        errors: no_leader.into_iter().chain(alarms).collect(),
        db_size_in_use: db_size,
        db_size_quota: db_size.saturating_add(signed(status.free_bytes)),
        storage_version: CLUSTER_VERSION.to_owned(),
        downgrade_info: Some(Empty {}),
        is_learner: status.members.iter().any(|member| member.id == own && !member.is_voter),
    })
}

/// Lists the alarms. Disarming one changes nothing, because each ends with its cause.
pub(crate) async fn alarm(call: &Call, AlarmRequest { action }: AlarmRequest) -> Result<AlarmResponse> {
    let Revised { value: status, revision } = read_status(call).await?;
    let alarms = match action {
        0 => alarms(call, &status)
            .map(|(member_id, alarm)| AlarmMember { member_id, alarm: alarm.into() })
            .collect(),
        2 => Vec::new(),
        _ => {
            return Err(Status::new(
                Code::Unimplemented,
                "alarms cannot be raised by a client; use `holdfast cluster status` to see their causes",
            ));
        }
    };
    Ok(AlarmResponse { header: call.header(revision), alarms })
}

/// Streams the file of `etcdctl snapshot save`.
pub(crate) fn snapshot(call: Arc<Call>, _: Bytes) -> BoxFuture<'static, Result<Reply>> {
    Box::pin(async move {
        let snapshot = call
            .service()
            .backup_reader(&call.caller)
            .await?
            .etcd_snapshot(call.api.namespace.clone())
            .await?;
        let copying = Arc::clone(&call);
        let interrupted = async move { copying.copy_interrupted().await };
        Ok(call.stream_until(
            interrupted,
            snapshot.parts.map(|part| match part {
                Ok((blob, remaining_bytes)) => {
                    Ok(vec![SnapshotResponse { remaining_bytes, blob, version: CLUSTER_VERSION.to_owned() }])
                }
                Err(error) => {
                    Err(Status::new(Code::Internal, format_args!("the snapshot is incomplete: {error}")))
                }
            }),
        ))
    })
}

/// As in etcd, the response has no header.
pub(crate) async fn defragment(call: &Call, _: Empty) -> Result<Empty> {
    match call.service().etcd_defragment(&call.caller, &call.api.namespace).await {
        // etcd's clients retry this code, and show its text.
        Err(ServiceError::Overloaded(detail)) => Err(Status::new(Code::Unavailable, detail)),
        result => Ok(result.map(|()| Empty {})?),
    }
}

/// Returns a checksum of this node's keys at a revision.
pub(crate) async fn hash(call: &Call, RevisionRequest { revision }: RevisionRequest) -> Result<HashResponse> {
    call.service().cluster_admin(&call.caller).await?;
    let floor = read_status(call).await?.value.floor;
    // This checks the revision as any read does, and brings this node up to date.
    kv::range(
        call,
        RangeRequest { key: vec![0].into(), count_only: true, revision, ..RangeRequest::default() },
    )
    .await?;
    let add = |hash, item: &ConfigItem| {
        let KeyValue { key, create_revision, mod_revision, version, value, lease } = kv::key_value(item);
        let numbers = [
            signed(key.len() as u64),
            signed(value.len() as u64),
            create_revision,
            mod_revision,
            version,
            lease,
        ];
        [numbers.map(i64::to_be_bytes).as_flattened(), &key, &value]
            .into_iter()
            .fold(hash, crc32c::crc32c_append)
    };
    let at = u64::try_from(revision).ok().filter(|at| *at > 0).map(Revision::new);
    let Revised { value: hash, revision } =
        call.service().etcd_hash(&call.caller, call.api.namespace.clone(), at, add).await?;
    let compact_revision = floor.map_or(-1, |floor| signed(floor.as_u64()));
    let hash_revision = signed(at.unwrap_or(revision).as_u64());
    Ok(HashResponse { header: call.header(revision), hash, compact_revision, hash_revision })
}

pub(crate) async fn move_leader(call: &Call, request: MoveLeaderRequest) -> Result<HeaderResponse> {
    let admin = call.service().cluster_admin(&call.caller).await?;
    let target = NodeId::new(request.target_id).map_err(|_| Status::BAD_TRANSFEREE)?;
    Ok(HeaderResponse { header: call.header(admin.transfer_leader(Some(target)).await?.revision) })
}

/// Returns the password, which the call was authenticated with, as the token.
pub(crate) async fn authenticate(call: &Call, request: AuthenticateRequest) -> Result<AuthenticateResponse> {
    if !call.service().config().access.mode.is_secure() {
        return Err(Status::AUTH_NOT_ENABLED);
    }
    Ok(AuthenticateResponse { header: call.current_header(), token: request.password })
}

pub(crate) async fn auth_status(call: &Call, _: Empty) -> Result<AuthStatusResponse> {
    Ok(AuthStatusResponse {
        header: call.current_header(),
        enabled: call.service().config().access.mode.is_secure(),
    })
}
