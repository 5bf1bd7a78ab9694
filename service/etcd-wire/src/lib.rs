//! The messages of the etcd v3 API, with the names and field numbers of etcd 3.7.
//!
//! A `oneof` is a set of optional fields, which has the same encoding. Unused fields are left out. Messages with the same
//! fields share one type.

mod json;
pub mod snapshot;

use bytes::Bytes;

pub use crate::json::{Json, JsonError};

/// A message that has both encodings.
pub trait Message: prost::Message + Json + Default + 'static {}

/// Declares messages. A field has its protobuf attributes, its JSON name if that differs, and the names of an enum's values.
macro_rules! messages {
    ($($name:ident { $($field:ident: $type:ty = [$($prost:tt)*] $(as $json:literal)? $(in $names:ident)?,)* })*) => {$(
        #[derive(Clone, PartialEq, Eq, prost::Message)]
        pub struct $name {
            $(#[prost($($prost)*)] pub $field: $type,)*
        }

        impl Message for $name {}

        impl Json for $name {
            fn read(value: &serde_json::Value, _: json::Names) -> Result<Self, JsonError> {
                let _object = json::object(value)?;
                Ok(Self { $($field: json::field(_object, stringify!($field), [$($names,)? &[][..]][0])?,)* })
            }

            fn write(&self, _: json::Names) -> serde_json::Value {
                json::members([$((
                    [$($json,)? stringify!($field)][0],
                    (self.$field != <$type>::default()).then(|| self.$field.write([$($names,)? &[][..]][0])),
                ),)*])
            }
        }
    )*};
}

/// The values of [`Event::kind`].
pub const EVENT_TYPES: &[&str] = &["PUT", "DELETE"];
/// The values of [`RangeRequest::sort_order`].
pub const SORT_ORDERS: &[&str] = &["NONE", "ASCEND", "DESCEND"];
/// The values of [`RangeRequest::sort_target`].
pub const SORT_TARGETS: &[&str] = &["KEY", "VERSION", "CREATE", "MOD", "VALUE"];
/// The values of [`Compare::result`].
pub const COMPARE_RESULTS: &[&str] = &["EQUAL", "GREATER", "LESS", "NOT_EQUAL"];
/// The values of [`Compare::target`].
pub const COMPARE_TARGETS: &[&str] = &["VERSION", "CREATE", "MOD", "VALUE", "LEASE"];
/// The values of [`WatchCreateRequest::filters`].
pub const FILTERS: &[&str] = &["NOPUT", "NODELETE"];
/// The values of [`AlarmRequest::action`].
pub const ALARM_ACTIONS: &[&str] = &["GET", "ACTIVATE", "DEACTIVATE"];
/// The values of [`AlarmMember::alarm`].
pub const ALARMS: &[&str] = &["NONE", "NOSPACE", "CORRUPT"];

messages! {
    Empty {}
    ResponseHeader {
        cluster_id: u64 = [uint64, tag = 1],
        member_id: u64 = [uint64, tag = 2],
        revision: i64 = [int64, tag = 3],
        raft_term: u64 = [uint64, tag = 4],
    }
    HeaderResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
    }
}

// KV
messages! {
    KeyValue {
        key: Bytes = [bytes = "bytes", tag = 1],
        create_revision: i64 = [int64, tag = 2],
        mod_revision: i64 = [int64, tag = 3],
        version: i64 = [int64, tag = 4],
        value: Bytes = [bytes = "bytes", tag = 5],
        lease: i64 = [int64, tag = 6],
    }
    RangeRequest {
        key: Bytes = [bytes = "bytes", tag = 1],
        range_end: Bytes = [bytes = "bytes", tag = 2],
        limit: i64 = [int64, tag = 3],
        revision: i64 = [int64, tag = 4],
        sort_order: i32 = [int32, tag = 5] in SORT_ORDERS,
        sort_target: i32 = [int32, tag = 6] in SORT_TARGETS,
        serializable: bool = [bool, tag = 7],
        keys_only: bool = [bool, tag = 8],
        count_only: bool = [bool, tag = 9],
        min_mod_revision: i64 = [int64, tag = 10],
        max_mod_revision: i64 = [int64, tag = 11],
        min_create_revision: i64 = [int64, tag = 12],
        max_create_revision: i64 = [int64, tag = 13],
    }
    RangeResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        kvs: Vec<KeyValue> = [message, repeated, tag = 2],
        more: bool = [bool, tag = 3],
        count: i64 = [int64, tag = 4],
    }
    RangeStreamResponse {
        range_response: Option<RangeResponse> = [message, optional, tag = 1],
    }
    PutRequest {
        key: Bytes = [bytes = "bytes", tag = 1],
        value: Bytes = [bytes = "bytes", tag = 2],
        lease: i64 = [int64, tag = 3],
        prev_kv: bool = [bool, tag = 4],
        ignore_value: bool = [bool, tag = 5],
        ignore_lease: bool = [bool, tag = 6],
    }
    PutResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        prev_kv: Option<KeyValue> = [message, optional, tag = 2],
    }
    DeleteRangeRequest {
        key: Bytes = [bytes = "bytes", tag = 1],
        range_end: Bytes = [bytes = "bytes", tag = 2],
        prev_kv: bool = [bool, tag = 3],
    }
    DeleteRangeResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        deleted: i64 = [int64, tag = 2],
        prev_kvs: Vec<KeyValue> = [message, repeated, tag = 3],
    }
    Compare {
        result: i32 = [int32, tag = 1] in COMPARE_RESULTS,
        target: i32 = [int32, tag = 2] in COMPARE_TARGETS,
        key: Bytes = [bytes = "bytes", tag = 3],
        version: i64 = [int64, tag = 4],
        create_revision: i64 = [int64, tag = 5],
        mod_revision: i64 = [int64, tag = 6],
        value: Bytes = [bytes = "bytes", tag = 7],
        lease: i64 = [int64, tag = 8],
        range_end: Bytes = [bytes = "bytes", tag = 64],
    }
    RequestOp {
        request_range: Option<RangeRequest> = [message, optional, tag = 1],
        request_put: Option<PutRequest> = [message, optional, tag = 2],
        request_delete_range: Option<DeleteRangeRequest> = [message, optional, tag = 3],
        request_txn: Option<TxnRequest> = [message, optional, tag = 4],
    }
    ResponseOp {
        response_range: Option<RangeResponse> = [message, optional, tag = 1],
        response_put: Option<PutResponse> = [message, optional, tag = 2],
        response_delete_range: Option<DeleteRangeResponse> = [message, optional, tag = 3],
        response_txn: Option<TxnResponse> = [message, optional, tag = 4],
    }
    TxnRequest {
        compare: Vec<Compare> = [message, repeated, tag = 1],
        success: Vec<RequestOp> = [message, repeated, tag = 2],
        failure: Vec<RequestOp> = [message, repeated, tag = 3],
    }
    TxnResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        succeeded: bool = [bool, tag = 2],
        responses: Vec<ResponseOp> = [message, repeated, tag = 3],
    }
    RevisionRequest {
        revision: i64 = [int64, tag = 1],
    }
    CompactionRequest {
        revision: i64 = [int64, tag = 1],
        physical: bool = [bool, tag = 2],
    }
}

// Watch
messages! {
    Event {
        kind: i32 = [int32, tag = 1] as "type" in EVENT_TYPES,
        kv: Option<KeyValue> = [message, optional, tag = 2],
        prev_kv: Option<KeyValue> = [message, optional, tag = 3],
    }
    WatchCreateRequest {
        key: Bytes = [bytes = "bytes", tag = 1],
        range_end: Bytes = [bytes = "bytes", tag = 2],
        start_revision: i64 = [int64, tag = 3],
        progress_notify: bool = [bool, tag = 4],
        filters: Vec<i32> = [int32, repeated, tag = 5] in FILTERS,
        prev_kv: bool = [bool, tag = 6],
        watch_id: i64 = [int64, tag = 7],
        fragment: bool = [bool, tag = 8],
    }
    WatchCancelRequest {
        watch_id: i64 = [int64, tag = 1],
    }
    WatchRequest {
        create_request: Option<WatchCreateRequest> = [message, optional, tag = 1],
        cancel_request: Option<WatchCancelRequest> = [message, optional, tag = 2],
        progress_request: Option<Empty> = [message, optional, tag = 3],
    }
    WatchResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        watch_id: i64 = [int64, tag = 2],
        created: bool = [bool, tag = 3],
        canceled: bool = [bool, tag = 4],
        compact_revision: i64 = [int64, tag = 5],
        cancel_reason: String = [string, tag = 6],
        fragment: bool = [bool, tag = 7],
        events: Vec<Event> = [message, repeated, tag = 11],
    }
}

// Lease
messages! {
    LeaseId {
        id: i64 = [int64, tag = 1] as "ID",
    }
    LeaseGrantRequest {
        ttl: i64 = [int64, tag = 1] as "TTL",
        id: i64 = [int64, tag = 2] as "ID",
    }
    LeaseResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        id: i64 = [int64, tag = 2] as "ID",
        ttl: i64 = [int64, tag = 3] as "TTL",
    }
    LeaseTimeToLiveRequest {
        id: i64 = [int64, tag = 1] as "ID",
        keys: bool = [bool, tag = 2],
    }
    LeaseTimeToLiveResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        id: i64 = [int64, tag = 2] as "ID",
        ttl: i64 = [int64, tag = 3] as "TTL",
        granted_ttl: i64 = [int64, tag = 4] as "grantedTTL",
        keys: Vec<Bytes> = [bytes = "bytes", repeated, tag = 5],
    }
    LeaseLeasesResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        leases: Vec<LeaseId> = [message, repeated, tag = 2],
    }
}

// Lock and Election
messages! {
    CampaignRequest {
        name: Bytes = [bytes = "bytes", tag = 1],
        lease: i64 = [int64, tag = 2],
        value: Bytes = [bytes = "bytes", tag = 3],
    }
    LockResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        key: Bytes = [bytes = "bytes", tag = 2],
    }
    UnlockRequest {
        key: Bytes = [bytes = "bytes", tag = 1],
    }
    LeaderKey {
        name: Bytes = [bytes = "bytes", tag = 1],
        key: Bytes = [bytes = "bytes", tag = 2],
        rev: i64 = [int64, tag = 3],
        lease: i64 = [int64, tag = 4],
    }
    CampaignResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        leader: Option<LeaderKey> = [message, optional, tag = 2],
    }
    LeaderRequest {
        name: Bytes = [bytes = "bytes", tag = 1],
    }
    LeaderResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        kv: Option<KeyValue> = [message, optional, tag = 2],
    }
    ProclaimRequest {
        leader: Option<LeaderKey> = [message, optional, tag = 1],
        value: Bytes = [bytes = "bytes", tag = 2],
    }
}

// Cluster, Maintenance and Auth
messages! {
    Member {
        id: u64 = [uint64, tag = 1] as "ID",
        name: String = [string, tag = 2],
        peer_urls: Vec<String> = [string, repeated, tag = 3] as "peerURLs",
        client_urls: Vec<String> = [string, repeated, tag = 4] as "clientURLs",
        is_learner: bool = [bool, tag = 5] as "isLearner",
    }
    MemberListResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        members: Vec<Member> = [message, repeated, tag = 2],
    }
    MoveLeaderRequest {
        target_id: u64 = [uint64, tag = 1] as "targetID",
    }
    StatusResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        version: String = [string, tag = 2],
        db_size: i64 = [int64, tag = 3] as "dbSize",
        leader: u64 = [uint64, tag = 4],
        raft_index: u64 = [uint64, tag = 5] as "raftIndex",
        raft_term: u64 = [uint64, tag = 6] as "raftTerm",
        raft_applied_index: u64 = [uint64, tag = 7] as "raftAppliedIndex",
        errors: Vec<String> = [string, repeated, tag = 8],
        db_size_in_use: i64 = [int64, tag = 9] as "dbSizeInUse",
        is_learner: bool = [bool, tag = 10] as "isLearner",
        storage_version: String = [string, tag = 11] as "storageVersion",
        db_size_quota: i64 = [int64, tag = 12] as "dbSizeQuota",
        downgrade_info: Option<Empty> = [message, optional, tag = 13] as "downgradeInfo",
    }
    AlarmRequest {
        action: i32 = [int32, tag = 1] in ALARM_ACTIONS,
    }
    AlarmMember {
        member_id: u64 = [uint64, tag = 1] as "memberID",
        alarm: i32 = [int32, tag = 2] in ALARMS,
    }
    AlarmResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        alarms: Vec<AlarmMember> = [message, repeated, tag = 2],
    }
    HashResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        hash: u32 = [uint32, tag = 2],
        compact_revision: i64 = [int64, tag = 3],
        hash_revision: i64 = [int64, tag = 4],
    }
    SnapshotResponse {
        remaining_bytes: u64 = [uint64, tag = 2],
        blob: Bytes = [bytes = "bytes", tag = 3],
        version: String = [string, tag = 4],
    }
    HealthCheckRequest {
        service: String = [string, tag = 1],
    }
    HealthCheckResponse {
        status: i32 = [int32, tag = 1],
    }
    AuthenticateRequest {
        name: String = [string, tag = 1],
        password: String = [string, tag = 2],
    }
    AuthenticateResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        token: String = [string, tag = 2],
    }
    AuthStatusResponse {
        header: Option<ResponseHeader> = [message, optional, tag = 1],
        enabled: bool = [bool, tag = 2],
    }
}
