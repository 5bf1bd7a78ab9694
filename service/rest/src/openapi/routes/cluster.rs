//! The cluster in words.

use holdfast_api::cluster::{
    AddMemberRequest, BootstrapRequest, BootstrapView, ClusterView, JoinRole, LevelView, MembershipView,
    NodeId, PromoteRequest, RaiseLevelRequest, RebuildView, SetAddressRequest, TransferRequest, TransferView,
};
use holdfast_api::encryption::EncryptionView;
use holdfast_api::gossip::GossipView;
use holdfast_api::operating::{
    LogQuery, OperatingChange, OperatingRequest, OperatingView, RaiseRevisionRequest,
};
use holdfast_api::query::SnapshotQuery;
use holdfast_api::succession::{
    HandoverRequest, JoinRequest, ReplacedNotice, ReplacedView, SuccessionView, SuccessorView,
    SwitchoverRequest, SwitchoverView,
};
use holdfast_api::{ErrorCode, header};

use super::{golden, sent};
use crate::cluster::{AddQuery, RemoveQuery};
use crate::openapi::MEMBERSHIP_EXAMPLE;
use crate::openapi::route::Route;

/// What every step of a membership change can meet.
fn step(route: Route) -> Route {
    route
        .administers()
        .asks_the_leader()
        .errors(&[ErrorCode::ChangeInFlight, ErrorCode::MembershipChanged])
        .response::<MembershipView>(200, "The membership after the change.", &[golden!("membership")])
}

const LEVEL_EXAMPLE: (&str, &str) = (
    "level",
    r#"{"level": 6, "members": [
        {"id": "000000000000002a", "name": "n1", "version": "0.5.0", "supported_level": 6},
        {"id": "000000000000002b", "name": "n2"}
    ]}"#,
);

const ENCRYPTION_EXAMPLE: (&str, &str) = (
    "encryption",
    r#"{"key": "5d1f0c9a7be24e63", "wanted_key": "5d1f0c9a7be24e63", "complete": true, "keys_in_use": ["5d1f0c9a7be24e63"],
        "members": [{"id": "000000000000002a", "name": "n1", "state": "encrypted", "detail": "n1 has converted its files",
        "keys": ["5d1f0c9a7be24e63", "c08e41b6d2397af5"], "needed_keys": ["5d1f0c9a7be24e63"], "plaintext": false}]}"#,
);

const SUCCESSION_EXAMPLE: (&str, &str) = (
    "successor",
    r#"{"cluster_id": "5b1d", "predecessors": [{"cluster_id": "7f3a", "kept_sessions": true}], "standby": false, "access": "open"}"#,
);
const SWITCHOVER_EXAMPLE: (&str, &str) = (
    "planned",
    r#"{"checks": ["lag: ok"], "predecessor": {"cluster_id": "7f3a", "kept_sessions": true}, "cluster_id": "5b1d", "quiet_ms": 0}"#,
);
const CLUSTER_ID_EXAMPLE: &str = "7f3a9c0e5b1d4e62a8c4f0b2d6e8a1c3";

pub(super) fn routes() -> Vec<Route> {
    let node = NodeId(0x2a);
    let membership = || MEMBERSHIP_EXAMPLE.to_owned();
    let add = AddMemberRequest {
        id: node,
        name: "n2".to_owned(),
        api: "10.0.0.2:7700".to_owned(),
        peer: "10.0.0.2:7701".to_owned(),
        gossip: "10.0.0.2:7702".to_owned(),
        role: JoinRole::Voter,
        expected_membership_log_id: membership(),
    };
    let moved = SetAddressRequest {
        api: "10.1.0.2:7700".to_owned(),
        peer: "10.1.0.2:7701".to_owned(),
        gossip: "10.1.0.2:7702".to_owned(),
        expected_membership_log_id: membership(),
        local: false,
    };
    let promote = PromoteRequest { expected_membership_log_id: membership() };
    vec![
        Route::get("/v1/cluster", "getCluster", "Get this node's view of the cluster").needs("monitor")
            .about("Served locally, even if the node has no leader or has not yet joined a cluster.")
            .response::<ClusterView>(
                200,
                "The cluster status.",
                &[golden!("cluster"), golden!("cluster_waiting")],
            ),
        Route::get("/v1/cluster/gossip", "getGossip", "Get this node's gossip view of all nodes").needs("monitor")
            .about(
                "Served locally, and needs no leader. A node with gossip disabled lists only itself. The \
                 view is advisory: a node that is marked dead remains a member, and no session or lock is \
                 lost because of it.",
            )
            .response::<GossipView>(200, "The gossip view.", &[golden!("gossip")]),
        Route::post(
            "/v1/cluster/bootstrap",
            "bootstrap",
            "Bootstrap a cluster with this node as its only member",
        )
        .about("Call this once per cluster. Read the node's id from `GET /v1/cluster` first.")
        .administers()
        .takes::<BootstrapRequest>(sent(&BootstrapRequest { node_id: node, cluster_id: None }))
        .errors(&[ErrorCode::AlreadyBootstrapped])
        .response::<BootstrapView>(201, "The cluster was bootstrapped.", &[golden!("bootstrap")])
        .response::<BootstrapView>(
            200,
            "The cluster was already bootstrapped with the same parameters.",
            &[golden!("bootstrap")],
        ),
        step(
            Route::post("/v1/cluster/members", "addMember", "Add a waiting node as a learner")
                .about(
                    "The new member replicates the log. Once it has caught up, promote it to make it a \
                     voter. A member added as an `observer` serves reads and watches but never votes.",
                )
                .queries::<AddQuery>(&[])
                .takes::<AddMemberRequest>(sent(&add)),
        ),
        step(
            Route::post("/v1/cluster/members/{id}/promote", "promoteMember", "Promote a learner to voter")
                .takes::<PromoteRequest>(sent(&promote))
                .errors(&[ErrorCode::MemberNotFound, ErrorCode::NotCaughtUp, ErrorCode::WouldLoseQuorum]),
        ),
        step(
            Route::put("/v1/cluster/members/{id}/address", "setMemberAddress", "Change a member's addresses")
                .about(
                    "The member must be running at the new `peer` address, and no longer at the old one; \
                     otherwise the request fails with `invalid-field`. If so many members have moved that \
                     there is no leader, first send each one's address to every other member with `local`.",
                )
                .takes::<SetAddressRequest>(sent(&moved))
                .errors(&[ErrorCode::MemberNotFound]),
        ),
        step(
            Route::delete("/v1/cluster/members/{id}", "removeMember", "Remove a member permanently")
                .queries::<RemoveQuery>(&[])
                .errors(&[ErrorCode::MemberNotFound, ErrorCode::LastVoter, ErrorCode::WouldLoseQuorum]),
        ),
        Route::post(
            "/v1/cluster/members/{id}/rebuild",
            "rebuildMember",
            "Rebuild a member from the leader's state",
        )
        .about(
            "Use this for a member whose health is `state-differs`, or whose state was corrupted on disk. \
             The member keeps its id, its log and its vote. The request returns after a few seconds even if \
             the rebuild is still running. In that case `rebuilt` is false: repeat the request to keep \
             waiting.",
        )
        .administers()
        .asks_the_leader()
        .errors(&[ErrorCode::MemberNotFound, ErrorCode::NotCaughtUp])
        .response::<RebuildView>(200, "The status of the rebuild.", &[golden!("rebuild")]),
        Route::post("/v1/cluster/transfer-leader", "transferLeader", "Transfer leadership to another voter")
            .administers()
            .may_take::<TransferRequest>(sent(&TransferRequest { to: None }))
            .asks_the_leader()
            .errors(&[ErrorCode::MemberNotFound, ErrorCode::NotCaughtUp, ErrorCode::ChangeInFlight])
            .response::<TransferView>(200, "The leader after the transfer.", &[golden!("transfer")]),
        Route::get("/v1/cluster/level", "getClusterLevel", "Get the cluster level and the members' versions").needs("monitor")
            .about(
                "The node that receives the request calls every member, and needs no leader. A member that does not \
                 respond within a second is listed without `version` and `supported_level`.",
            )
            .response::<LevelView>(200, "The cluster level.", &[LEVEL_EXAMPLE]),
        Route::post("/v1/cluster/level", "raiseClusterLevel", "Raise the cluster level permanently")
            .about(
                "Fails with `not-caught-up`, which names the members concerned, unless every member reports that it \
                 supports the level. Afterwards, builds that do not support it can neither start on a member's \
                 data nor join. Requesting the current level or a lower one changes nothing.",
            )
            .administers()
            .takes::<RaiseLevelRequest>(sent(&RaiseLevelRequest { level: 1 }))
            .asks_the_leader()
            .errors(&[ErrorCode::NotCaughtUp])
            .response::<LevelView>(200, "The cluster level after the request.", &[LEVEL_EXAMPLE]),
        Route::get("/v1/cluster/encryption", "getClusterEncryption", "Get the status of encryption at rest").needs("monitor")
            .about(
                "The node that receives the request calls every member, and needs no leader. An old key may be removed from \
                 the key files once `complete` is true and `key` is the new key.",
            )
            .response::<EncryptionView>(200, "The keys of the cluster and its members.", &[ENCRYPTION_EXAMPLE]),
        Route::post("/v1/cluster/state", "changeOperatingState", "Retire or resume the cluster, end its quiet period, or limit its TTLs")
            .about(
                "A retired cluster serves only stale reads, backups and its standbys; all else fails with `no-leader`. \
                 One that has a successor cannot be resumed.",
            )
            .administers()
            .takes::<OperatingRequest>(sent(&OperatingRequest::new(CLUSTER_ID_EXAMPLE.to_owned(), OperatingChange::EndQuietPeriod)))
            .asks_the_leader()
            .errors(&[ErrorCode::MembershipChanged, ErrorCode::OutOfRange])
            .response::<OperatingView>(200, "The state after the request.", &[("retired", r#"{"retired": true, "quiet_remaining_ms": 0}"#)]),
        Route::get("/v1/cluster/succession", "getSuccession", "Get the cluster's predecessors and successor")
            .about("The responding node reports its own state, and needs no leader.")
            .administers().needs("backup")
            .errors(&[ErrorCode::NotBootstrapped])
            .response::<SuccessionView>(200, "The succession.", &[SUCCESSION_EXAMPLE]),
        Route::post("/v1/cluster/succession", "handOver", "Name the cluster's only successor")
            .about(
                "Standbys send it in a switch. The cluster is then retired for good. With `retire`, it needs the role `admin`.",
            )
            .administers().needs("backup")
            .takes::<HandoverRequest>(sent(&HandoverRequest::new(CLUSTER_ID_EXAMPLE.to_owned(), SuccessorView::new("5b1d".to_owned(), node))))
            .asks_the_leader()
            .errors(&[ErrorCode::MembershipChanged])
            .response::<SuccessionView>(200, "The succession after the request.", &[SUCCESSION_EXAMPLE]),
        Route::post("/v1/cluster/switchover", "switchOver", "Make this standby the successor of its primary")
            .about(
                "The standby runs its checks, has its primary commit a handover, and then leads a new cluster at the same address. \
                 A failed check changes nothing. The request can be repeated after any failure, and after its success.",
            )
            .administers()
            .takes::<SwitchoverRequest>(sent(&SwitchoverRequest::default()))
            .asks_the_leader()
            .errors(&[ErrorCode::NotCaughtUp, ErrorCode::MembershipChanged, ErrorCode::OutOfRange])
            .response::<SwitchoverView>(200, "The node leads, or the checks of a dry run have passed.", &[SWITCHOVER_EXAMPLE]),
        Route::post("/v1/cluster/replaced", "notifyReplaced", "Notify a cluster that it is replaced")
            .about(
                "The nodes of a successor send it. It retires the cluster that it names, if it has the secret of a standby that \
                 has followed that cluster as an administrator. Any other cluster ignores it. Repeat it until the response has \
                 `retired`.",
            )
            .takes::<ReplacedNotice>(sent(&ReplacedNotice::new(CLUSTER_ID_EXAMPLE.to_owned(), SuccessorView::new("5b1d".to_owned(), node))))
            .response::<ReplacedView>(200, "The result of the notice.", &[("nothing", "{}")]),
        Route::post("/v1/cluster/join", "prepareToJoin", "Make this standby wait to be added as a member")
            .about("It stops following and opens its peer port. It keeps its data, so `POST /v1/cluster/members` then copies nothing.")
            .administers()
            .takes::<JoinRequest>(sent(&JoinRequest::new(CLUSTER_ID_EXAMPLE.to_owned())))
            .asks_the_leader()
            .errors(&[ErrorCode::NotCaughtUp, ErrorCode::MembershipChanged])
            .response::<SuccessionView>(200, "The node is no standby any more.", &[SUCCESSION_EXAMPLE]),
        Route::post("/v1/cluster/revision", "raiseRevision", "Raise the revision, and all later fencing tokens")
            .about(
                "Use it before locks move here from a cluster with higher fencing tokens. It cannot be undone, and \
                 a revision that is higher already stays.",
            )
            .administers()
            .takes::<RaiseRevisionRequest>(sent(&RaiseRevisionRequest::new(CLUSTER_ID_EXAMPLE.to_owned(), 1_000_000)))
            .asks_the_leader()
            .response::<OperatingView>(200, "The revision was raised.", &[("active", r#"{"retired": false, "quiet_remaining_ms": 0}"#)]),
        Route::get("/v1/cluster/snapshot", "backUp", "Download a backup of the whole store")
            .about(
                "Streams one file for `holdfast restore` from the node that receives the request, without \
                 blocking writes. The backup includes every write acknowledged before the request. With \
                 `consistency=stale`, it contains the node's local state and needs no leader. An \
                 interrupted download leaves a truncated file, so check it with `holdfast backup verify`.",
            )
            .queries::<SnapshotQuery>(&[])
            .administers().needs("backup")
            .asks_the_leader()
            .errors(&[ErrorCode::RevisionNotReached, ErrorCode::ShuttingDown])
            .bytes_response(200, "The backup file.", header::BACKUP)
            .with_headers(200, &[header::APPLIED_INDEX, header::TERM]),
        Route::get("/v1/cluster/log/base", "getLogBase", "Download the state from which a standby follows the log")
            .about("A stale backup with its position in the log. The node keeps the later entries for a minute, within the log's budget.")
            .queries::<LogQuery>(&["after"])
            .administers().needs("backup")
            .errors(&[ErrorCode::NoLeader, ErrorCode::ShuttingDown])
            .bytes_response(200, "The backup file.", header::BACKUP)
            .with_headers(200, &[header::APPLIED_INDEX, header::TERM]),
        Route::get("/v1/cluster/log", "getLog", "Get the committed entries after a standby's last one")
            .about("It waits up to half a second for an entry. Only `holdfast serve --standby-of` can use the response.")
            .queries::<LogQuery>(&[])
            .administers().needs("backup")
            .errors(&[ErrorCode::NoLeader, ErrorCode::ShuttingDown])
            .bytes_response(200, "The entries, or the reason why there are none.", header::LOG_BATCH),
    ]
}
