//! Names of the HTTP headers that Holdfast defines or relies on.

/// Response header: the store revision that the response reflects.
pub const REVISION: &str = "Revision";
/// Response header: the id of the cluster that served the request.
pub const CLUSTER_ID: &str = "Cluster-Id";
/// Response header: the id of the node that executed the request. For a forwarded request, this is the
/// leader.
pub const SERVED_BY: &str = "Served-By";
/// The `host:port` of the leader, in the response to a forwarded request with `Prefer: leader-address`.
pub const LEADER_ADDRESS: &str = "Leader-Address";
/// Request header: apply the write only if a lock is held with the given fencing token. See
/// [`WriteGuard`](crate::config::WriteGuard).
pub const GUARD: &str = "Holdfast-Guard";
/// Request header: the tool or person that manages the config item being written.
pub const MANAGED_BY: &str = "Holdfast-Managed-By";
/// Request header: the path as the client encoded it, without the query or a proxy's prefix. It lets the node
/// undo a proxy's decoding of `%2F` and merging of slashes, and reject a request whose path was changed in any
/// other way.
pub const PATH: &str = "Holdfast-Path";
/// Request header: identifies one logical write, so that a retry returns the original response.
pub const IDEMPOTENCY_KEY: &str = "Idempotency-Key";
/// Request and response header: identifies the request in the nodes' logs.
pub const REQUEST_ID: &str = "Request-Id";
/// Response header: the index of the last Raft log entry included in a backup.
pub const APPLIED_INDEX: &str = "Applied-Index";
/// Response header: the Raft term of the last log entry included in a backup.
pub const TERM: &str = "Term";

/// Internal request header: the API address of the standby that asks for the log.
pub const STANDBY_ADDRESS: &str = "Standby-Address";
/// Internal request header: the SHA-256 of the secret with which that standby's successor cluster will retire the primary.
pub const STANDBY_SECRET_DIGEST: &str = "Standby-Secret-Digest";
/// Internal request header: an entry of that standby's history, which its primary must have too.
pub const STANDBY_MILESTONE: &str = "Standby-Milestone";

/// Request header: the id of the last event received. The stream resumes after that event.
pub const LAST_EVENT_ID: &str = "Last-Event-ID";

/// Media type of an event stream.
pub const EVENT_STREAM: &str = "text/event-stream";
/// Media type of a backup.
pub const BACKUP: &str = "application/vnd.holdfast.backup";
/// Media type of the log entries for a standby.
pub const LOG_BATCH: &str = "application/vnd.holdfast.log";
/// Media type of a [`Problem`](crate::Problem).
pub const PROBLEM_JSON: &str = "application/problem+json";

/// Response header: the ids of the clusters that the responding cluster has replaced, newest first.
pub const CLUSTER_REPLACES: &str = "Cluster-Replaces";
/// Response header of a node that grants no locks: `standby`, `replaced`, `no-leader` or `out-of-service`.
pub const NODE_STATE: &str = "Node-State";
/// Request header: the ids of the clusters that the client knows to be replaced. Their nodes do not execute the request.
pub const REPLACED: &str = "Replaced-Clusters";
/// Request header: the id of the cluster that granted the fencing token in [`GUARD`].
pub const GUARD_CLUSTER: &str = "Guard-Cluster";
