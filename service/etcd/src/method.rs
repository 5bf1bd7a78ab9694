//! The methods of the API: their paths in both formats, their priority, and their handlers.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_node::service::Priority::{self, Admin, Exempt, Normal};

use crate::call::Call;
use crate::error::{Code, Result, Status};
use crate::format::{Format, Reply};
use crate::request::RequestStream;
use crate::{cluster, election, kv, lease, range_stream, watch};

/// A method of the API.
pub(crate) struct Method {
    /// The path of its gRPC call, which is also its route in the metrics.
    pub(crate) path: &'static str,
    /// Its path in the gateway, after the version.
    gateway_path: &'static str,
    pub(crate) priority: Priority,
    /// Whether it may use the capacity that is reserved for locks and sessions.
    pub(crate) is_for_locks: bool,
    pub(crate) handler: Handler,
}

/// Executes a method.
pub(crate) enum Handler {
    /// With one request.
    One(fn(Arc<Call>, Bytes) -> BoxFuture<'static, Result<Reply>>),
    /// With a stream of requests.
    Many(fn(Arc<Call>, RequestStream) -> Result<Reply>),
}

/// The handler of a function from a request to a response.
macro_rules! unary {
    ($function:path) => {
        Handler::One(|call, request| {
            Box::pin(async move {
                let response = $function(&call, call.format.decode(request)?).await?;
                Ok(call.reply(response))
            })
        })
    };
}

const fn method(
    path: &'static str,
    gateway_path: &'static str,
    priority: Priority,
    handler: Handler,
) -> Method {
    Method { path, gateway_path, priority, is_for_locks: false, handler }
}

const fn for_locks(
    path: &'static str,
    gateway_path: &'static str,
    priority: Priority,
    handler: Handler,
) -> Method {
    Method { path, gateway_path, priority, is_for_locks: true, handler }
}

pub(crate) const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(crate) const AUTH_STATUS: &str = "/etcdserverpb.Auth/AuthStatus";
pub(crate) const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// Streams are exempt from admission: a watcher counts as a watch, and a keepalive must not be rejected.
#[rustfmt::skip]
pub(crate) static METHODS: [Method; 29] = [
    method("/etcdserverpb.KV/Range", "kv/range", Normal, unary!(kv::range)),
    method("/etcdserverpb.KV/RangeStream", "kv/rangestream", Normal, Handler::One(range_stream::range_stream)),
    method("/etcdserverpb.KV/Put", "kv/put", Normal, unary!(kv::put)),
    // Go's `Mutex.Unlock` is the delete of one key. Any other request of this method is ordinary work.
    for_locks(DELETE_RANGE, "kv/deleterange", Exempt, unary!(kv::delete_range)),
    method(TXN, "kv/txn", Normal, unary!(kv::txn)),
    method("/etcdserverpb.KV/Compact", "kv/compaction", Normal, unary!(kv::compact)),
    method("/etcdserverpb.Watch/Watch", "watch", Exempt, Handler::Many(watch::watch)),
    for_locks("/etcdserverpb.Lease/LeaseGrant", "lease/grant", Normal, unary!(lease::grant)),
    for_locks("/etcdserverpb.Lease/LeaseRevoke", "lease/revoke", Exempt, unary!(lease::revoke)),
    for_locks("/etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", Exempt, Handler::Many(lease::keep_alive)),
    method("/etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive", Normal, unary!(lease::time_to_live)),
    method("/etcdserverpb.Lease/LeaseLeases", "lease/leases", Normal, unary!(lease::leases)),
    for_locks("/v3lockpb.Lock/Lock", "lock/lock", Normal, unary!(election::lock)),
    for_locks("/v3lockpb.Lock/Unlock", "lock/unlock", Exempt, unary!(election::unlock)),
    for_locks("/v3electionpb.Election/Campaign", "election/campaign", Normal, unary!(election::campaign)),
    for_locks("/v3electionpb.Election/Proclaim", "election/proclaim", Normal, unary!(election::proclaim)),
    method("/v3electionpb.Election/Leader", "election/leader", Normal, unary!(election::leader)),
    method("/v3electionpb.Election/Observe", "election/observe", Exempt, Handler::One(election::observe)),
    for_locks("/v3electionpb.Election/Resign", "election/resign", Exempt, unary!(election::resign)),
    method("/etcdserverpb.Cluster/MemberList", "cluster/member/list", Admin, unary!(cluster::member_list)),
    method("/etcdserverpb.Maintenance/Status", "maintenance/status", Admin, unary!(cluster::status)),
    method("/etcdserverpb.Maintenance/Alarm", "maintenance/alarm", Admin, unary!(cluster::alarm)),
    method("/etcdserverpb.Maintenance/Defragment", "maintenance/defragment", Admin, unary!(cluster::defragment)),
    method("/etcdserverpb.Maintenance/Snapshot", "maintenance/snapshot", Admin, Handler::One(cluster::snapshot)),
    method("/etcdserverpb.Maintenance/Hash", "maintenance/hash", Normal, unary!(cluster::hash)),
    method("/etcdserverpb.Maintenance/HashKV", "maintenance/hashkv", Normal, unary!(cluster::hash)),
    method("/etcdserverpb.Maintenance/MoveLeader", "maintenance/transfer-leadership", Admin, unary!(cluster::move_leader)),
    method(AUTHENTICATE, "auth/authenticate", Normal, unary!(cluster::authenticate)),
    method(AUTH_STATUS, "auth/status", Normal, unary!(cluster::auth_status)),
];

/// The methods that Holdfast does not have, by the start of their paths in both formats, and what to use instead.
const ALTERNATIVES: [(&str, &str, &str); 3] = [
    (
        "/etcdserverpb.Maintenance/Downgrade",
        "maintenance/downgrade",
        "`holdfast cluster status` to see the cluster level",
    ),
    ("/etcdserverpb.Cluster/", "cluster/", "`holdfast cluster` to change the members"),
    ("/etcdserverpb.Auth/", "auth/", "`holdfast access` to manage tokens, roles and bindings"),
];

/// Returns the path of a gateway request without its version.
pub(crate) fn gateway_path(path: &str) -> Option<&str> {
    let rest = path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))?;
    Some(rest.strip_prefix("kv/").filter(|lease| lease.starts_with("lease/")).unwrap_or(rest))
}

/// Returns the method with a path.
pub(crate) fn find(format: Format, path: &str) -> Result<&'static Method> {
    let is_grpc = format == Format::Grpc;
    let name = gateway_path(path).unwrap_or(path);
    if let Some(method) =
        METHODS.iter().find(|method| name == if is_grpc { method.path } else { method.gateway_path })
    {
        return Ok(method);
    }
    let alternative =
        ALTERNATIVES.iter().find(|(grpc, gateway, _)| name.starts_with(if is_grpc { grpc } else { gateway }));
    Err(match alternative {
        Some((.., instead)) => {
            Status::new(Code::Unimplemented, format_args!("{path} is not supported; use {instead}"))
        }
        None if is_grpc => Status::new(
            Code::Unimplemented,
            format_args!("{path} is not a method of etcd {}", crate::ETCD_VERSION),
        ),
        None => Status::new(
            Code::NotFound,
            format_args!("{path} is not a route of the etcd v3 gateway; the REST API has its own port"),
        ),
    })
}
