//! Builders for request paths. They percent-encode every segment.
//!
//! A lock name is a single segment, so each `/` in it becomes `%2F`. A config key is the rest of the path and
//! keeps its `/` separators.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{access::RecordKind, claims::ContestKind};

/// What is encoded in a segment: all but the unreserved characters of RFC 3986 and `:`, which ids may contain.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b':');

/// Path for listing namespaces.
pub const NAMESPACES: &str = "/v1/namespaces";
/// Path for listing sessions, and for creating one with a server-generated id.
pub const SESSIONS: &str = "/v1/sessions";
/// Path of the cluster status.
pub const CLUSTER: &str = "/v1/cluster";
/// Path of a node's gossip view.
pub const CLUSTER_GOSSIP: &str = "/v1/cluster/gossip";
/// Path for downloading a backup.
pub const CLUSTER_SNAPSHOT: &str = "/v1/cluster/snapshot";
/// Path for bootstrapping a single-member cluster.
pub const CLUSTER_BOOTSTRAP: &str = "/v1/cluster/bootstrap";
/// Path of the cluster members.
pub const CLUSTER_MEMBERS: &str = "/v1/cluster/members";
/// Path of the status of encryption at rest.
pub const CLUSTER_ENCRYPTION: &str = "/v1/cluster/encryption";
/// Path of the operating state.
pub const CLUSTER_STATE: &str = "/v1/cluster/state";
/// The cluster's predecessors and successor.
pub const CLUSTER_SUCCESSION: &str = "/v1/cluster/succession";
/// Makes a standby the successor of its primary.
pub const CLUSTER_SWITCHOVER: &str = "/v1/cluster/switchover";
/// Tells a cluster that it is replaced.
pub const CLUSTER_REPLACED: &str = "/v1/cluster/replaced";
/// Prepares a standby to be added to the cluster that it follows.
pub const CLUSTER_JOIN: &str = "/v1/cluster/join";
/// Path of the committed log, for standbys.
pub const CLUSTER_LOG: &str = "/v1/cluster/log";
/// Path of the state from which a standby follows the log.
pub const CLUSTER_LOG_BASE: &str = "/v1/cluster/log/base";
/// Path for raising the revision.
pub const CLUSTER_REVISION: &str = "/v1/cluster/revision";
/// Path of the cluster level.
pub const CLUSTER_LEVEL: &str = "/v1/cluster/level";
/// Path for transferring leadership.
pub const CLUSTER_TRANSFER_LEADER: &str = "/v1/cluster/transfer-leader";
/// Path of the caller's identity and rights.
pub const ACCESS_SELF: &str = "/v1/access/self";
/// Path for checking a right.
pub const ACCESS_CHECK: &str = "/v1/access/check";
/// Path of the report of denials.
pub const ACCESS_REPORT: &str = "/v1/access/report";

/// Percent-encodes one path segment.
#[must_use]
pub fn segment(text: &str) -> String {
    utf8_percent_encode(text, SEGMENT).to_string()
}

/// Percent-encodes each segment of a config key, and keeps the `/` separators.
#[must_use]
pub fn key(key: &str) -> String {
    key.split('/').map(segment).collect::<Vec<_>>().join("/")
}

/// `/v1/namespaces/{ns}`
#[must_use]
pub fn namespace(namespace: &str) -> String {
    format!("{NAMESPACES}/{}", segment(namespace))
}

/// `/v1/sessions/{id}`
#[must_use]
pub fn session(id: &str) -> String {
    format!("{SESSIONS}/{}", segment(id))
}

/// The keepalive for several sessions.
pub const KEEPALIVES: &str = "/v1/keepalives";

/// `/v1/sessions/{id}/keepalive`
#[must_use]
pub fn keepalive(id: &str) -> String {
    format!("{}/keepalive", session(id))
}

/// `/v1/sessions/{id}/force-end`
#[must_use]
pub fn force_end(id: &str) -> String {
    format!("{}/force-end", session(id))
}

/// `/v1/sessions/{id}/events`
#[must_use]
pub fn session_events(id: &str) -> String {
    format!("{}/events", session(id))
}

/// `/v1/namespaces/{ns}/locks`
#[must_use]
pub fn locks(namespace: &str) -> String {
    format!("{}/locks", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/etcd-locks`
#[must_use]
pub fn etcd_locks(namespace: &str) -> String {
    format!("{}/etcd-locks", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/locks/{name}`
#[must_use]
pub fn lock(namespace: &str, lock: &str) -> String {
    format!("{}/{}", locks(namespace), segment(lock))
}

/// `/v1/namespaces/{ns}/locks/{name}/force-release`
#[must_use]
pub fn force_release(namespace: &str, lock: &str) -> String {
    format!("{}/force-release", self::lock(namespace, lock))
}

/// `/v1/namespaces/{ns}/holds/{name}`
#[must_use]
pub fn hold(namespace: &str, lock: &str) -> String {
    format!("{}/holds/{}", self::namespace(namespace), segment(lock))
}

/// `/v1/namespaces/{ns}/locks/{name}/claims`
#[must_use]
pub fn claims(namespace: &str, lock: &str) -> String {
    format!("{}/claims", self::lock(namespace, lock))
}

/// `/v1/namespaces/{ns}/locks/{name}/claims/{claim}`
#[must_use]
pub fn claim(namespace: &str, lock: &str, claim: &str) -> String {
    format!("{}/{}", claims(namespace, lock), segment(claim))
}

/// `/v1/namespaces/{ns}/locks/{name}/events`
#[must_use]
pub fn lock_events(namespace: &str, lock: &str) -> String {
    format!("{}/events", self::lock(namespace, lock))
}

/// `/v1/namespaces/{ns}/lock-sets/{claim}`
#[must_use]
pub fn lock_set(namespace: &str, claim: &str) -> String {
    format!("{}/lock-sets/{}", self::namespace(namespace), segment(claim))
}

/// `/v1/namespaces/{ns}/elections/{name}`
#[must_use]
pub fn election(namespace: &str, election: &str) -> String {
    format!("{}/elections/{}", self::namespace(namespace), segment(election))
}

/// `/v1/namespaces/{ns}/elections/{name}/candidates`
#[must_use]
pub fn candidates(namespace: &str, election: &str) -> String {
    format!("{}/candidates", self::election(namespace, election))
}

/// `/v1/namespaces/{ns}/elections/{name}/candidates/{id}`
#[must_use]
pub fn candidate(namespace: &str, election: &str, candidate: &str) -> String {
    format!("{}/{}", candidates(namespace, election), segment(candidate))
}

/// `/v1/namespaces/{ns}/elections/{name}/events`
#[must_use]
pub fn election_events(namespace: &str, election: &str) -> String {
    format!("{}/events", self::election(namespace, election))
}

/// `/v1/namespaces/{ns}/elections/{name}/value`
#[must_use]
pub fn election_value(namespace: &str, election: &str) -> String {
    format!("{}/value", self::election(namespace, election))
}

/// Returns [`claims`] for a lock and [`candidates`] for an election.
#[must_use]
pub fn contest_claims(kind: ContestKind, namespace: &str, name: &str) -> String {
    match kind {
        ContestKind::Lock => claims(namespace, name),
        ContestKind::Election => candidates(namespace, name),
    }
}

/// Returns [`claim`] for a lock and [`candidate`] for an election.
#[must_use]
pub fn contest_claim(kind: ContestKind, namespace: &str, name: &str, claim: &str) -> String {
    match kind {
        ContestKind::Lock => self::claim(namespace, name, claim),
        ContestKind::Election => candidate(namespace, name, claim),
    }
}

/// `/v1/namespaces/{ns}/config`
#[must_use]
pub fn config(namespace: &str) -> String {
    format!("{}/config", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/config/{key…}`
#[must_use]
pub fn config_key(namespace: &str, key: &str) -> String {
    format!("{}/{}", config(namespace), self::key(key))
}

/// `/v1/namespaces/{ns}/history/{key…}`
#[must_use]
pub fn history(namespace: &str, key: &str) -> String {
    format!("{}/history/{}", self::namespace(namespace), self::key(key))
}

/// `/v1/namespaces/{ns}/diff/{key…}`
#[must_use]
pub fn diff(namespace: &str, key: &str) -> String {
    format!("{}/diff/{}", self::namespace(namespace), self::key(key))
}

/// `/v1/namespaces/{ns}/rollback/{key…}`
#[must_use]
pub fn rollback(namespace: &str, key: &str) -> String {
    format!("{}/rollback/{}", self::namespace(namespace), self::key(key))
}

/// `/v1/namespaces/{ns}/txn`
#[must_use]
pub fn txn(namespace: &str) -> String {
    format!("{}/txn", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/batch`
#[must_use]
pub fn batch(namespace: &str) -> String {
    format!("{}/batch", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/prefix`
#[must_use]
pub fn prefix(namespace: &str) -> String {
    format!("{}/prefix", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/prefix/history`
#[must_use]
pub fn prefix_history(namespace: &str) -> String {
    format!("{}/prefix/history", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/prefix/diff`
#[must_use]
pub fn prefix_diff(namespace: &str) -> String {
    format!("{}/prefix/diff", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/prefix/rollback`
#[must_use]
pub fn prefix_rollback(namespace: &str) -> String {
    format!("{}/prefix/rollback", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/retention`, or `/v1/cluster/retention`
#[must_use]
pub fn retention(namespace: Option<&str>) -> String {
    namespace.map_or_else(|| CLUSTER.to_owned(), self::namespace) + "/retention"
}

/// `/v1/namespaces/{ns}/erase`
#[must_use]
pub fn erase(namespace: &str) -> String {
    format!("{}/erase", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/schema`
#[must_use]
pub fn schema(namespace: &str) -> String {
    format!("{}/schema", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/schemas`
#[must_use]
pub fn schemas(namespace: &str) -> String {
    format!("{}/schemas", self::namespace(namespace))
}

/// `/v1/namespaces/{ns}/watch`
#[must_use]
pub fn watch(namespace: &str) -> String {
    format!("{}/watch", self::namespace(namespace))
}

/// `/v1/cluster/members/{id}`
#[must_use]
pub fn member(id: crate::cluster::NodeId) -> String {
    format!("{CLUSTER_MEMBERS}/{id}")
}

/// `/v1/cluster/members/{id}/promote`
#[must_use]
pub fn promote(id: crate::cluster::NodeId) -> String {
    format!("{}/promote", member(id))
}

/// `/v1/cluster/members/{id}/rebuild`
#[must_use]
pub fn rebuild(id: crate::cluster::NodeId) -> String {
    format!("{}/rebuild", member(id))
}

/// `/v1/access/{kind}`
#[must_use]
pub fn records(kind: &RecordKind) -> String {
    format!("/v1/access/{}", segment(kind.as_str()))
}

/// `/v1/access/{kind}/{name}`
#[must_use]
pub fn record(kind: &RecordKind, name: &str) -> String {
    format!("{}/{}", records(kind), segment(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slash_of_a_lock_name_stays_inside_its_segment() {
        assert_eq!(
            claim("default", "jobs/nightly", "c:1"),
            "/v1/namespaces/default/locks/jobs%2Fnightly/claims/c:1"
        );
    }

    #[test]
    fn a_config_key_keeps_its_slashes_and_loses_everything_special() {
        assert_eq!(
            config_key("default", "app/ö ?#%/x"),
            "/v1/namespaces/default/config/app/%C3%B6%20%3F%23%25/x"
        );
    }

    #[test]
    fn what_is_done_with_a_key_is_named_before_it() {
        assert_eq!(history("a", "app/x y"), "/v1/namespaces/a/history/app/x%20y");
        assert_eq!(diff("a", "app/x"), "/v1/namespaces/a/diff/app/x");
        assert_eq!(rollback("a", "app/x"), "/v1/namespaces/a/rollback/app/x");
        assert_eq!(txn("a"), "/v1/namespaces/a/txn");
    }

    #[test]
    fn each_stream_of_events_has_its_place() {
        assert_eq!(watch("a"), "/v1/namespaces/a/watch");
        assert_eq!(lock_events("a", "b/c"), "/v1/namespaces/a/locks/b%2Fc/events");
        assert_eq!(election_events("a", "b/c"), "/v1/namespaces/a/elections/b%2Fc/events");
        assert_eq!(session_events("s"), "/v1/sessions/s/events");
    }

    #[test]
    fn a_candidate_is_to_an_election_what_a_claim_is_to_a_lock() {
        assert_eq!(contest_claim(ContestKind::Lock, "a", "b", "c"), claim("a", "b", "c"));
        assert_eq!(
            contest_claim(ContestKind::Election, "a", "b/x", "c"),
            "/v1/namespaces/a/elections/b%2Fx/candidates/c"
        );
        assert_eq!(contest_claims(ContestKind::Lock, "a", "b"), claims("a", "b"));
        assert_eq!(contest_claims(ContestKind::Election, "a", "b"), candidates("a", "b"));
    }

    #[test]
    fn a_member_is_named_by_sixteen_hex_digits() {
        assert_eq!(promote(crate::cluster::NodeId(0x2a)), "/v1/cluster/members/000000000000002a/promote");
        assert_eq!(rebuild(crate::cluster::NodeId(0x2a)), "/v1/cluster/members/000000000000002a/rebuild");
    }
}
