//! A cluster that does well, for tests that change one thing about it.

pub(crate) mod api_server;

use std::collections::BTreeMap;

use holdfast_api::cluster::{
    AccessPolicy, ClusterView, Health, MemberRole, MemberView, NodeId, NodeView, Phase,
};
use holdfast_crds::cluster::{HoldfastClusterSpec, ImageSpec};
use holdfast_crds::{HoldfastCluster, names};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::desired::Desired;
use crate::observed::{
    ClaimSeen, Machine, MachineState, NodeAnswer, Observed, PodSeen, Slot, SlotSeen, StatefulSetSeen,
    VolumeState,
};
use crate::validate::validate;

/// The name of the cluster.
pub(crate) const NAME: &str = "prod";
/// The id of the cluster that has begun in it.
pub(crate) const CLUSTER_ID: &str = "c1";

/// A time, in seconds.
pub(crate) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

/// Its resource, with a spec that was changed like this.
pub(crate) fn cluster(change: impl FnOnce(&mut HoldfastClusterSpec)) -> HoldfastCluster {
    let mut cluster = HoldfastCluster::new(NAME, HoldfastClusterSpec::default());
    cluster.metadata.namespace = Some("apps".to_owned());
    cluster.metadata.uid = Some("u1".to_owned());
    cluster.metadata.generation = Some(7);
    change(&mut cluster.spec);
    cluster
}

/// The operator's own image.
pub(crate) fn image() -> ImageSpec {
    ImageSpec {
        repository: Some("example/holdfast".to_owned()),
        tag: Some("1.2.3".to_owned()),
        ..ImageSpec::default()
    }
}

/// What a resource wants whose spec was changed like this.
pub(crate) fn desired(change: impl FnOnce(&mut HoldfastClusterSpec)) -> Desired {
    validate(&cluster(change), &image()).unwrap()
}

/// The id of the node in a slot.
pub(crate) fn node(slot: u32) -> NodeId {
    NodeId(u64::from(slot) + 1)
}

/// A cluster of so many voters, each on a machine of its own. The node in slot 0 leads.
pub(crate) fn observed(desired: &Desired, voters: u32) -> Observed {
    let slots = (0..voters).map(|slot| (Slot(slot), seen(desired, slot, voters)));
    let mut observed = Observed {
        status: holdfast_crds::HoldfastClusterStatus::default(),
        stateful_set: Some(StatefulSetSeen {
            uid: "s1".to_owned(),
            is_deleting: false,
            replicas: voters,
            spec_hash: Some(desired.spec_hash.clone()),
            claim_size: Some(desired.storage.size.clone()),
            cluster_uid: Some(desired.identity.uid.clone()),
            cluster_id: Some(CLUSTER_ID.to_owned()),
            operator: Some("apps/holdfast".to_owned()),
            obstacle: None,
        }),
        slots: slots.collect::<BTreeMap<_, _>>(),
        has_keys: true,
        restore: None,
        can_grow_volumes: None,
    };
    observed.status.cluster_id = Some(CLUSTER_ID.to_owned());
    observed
}

fn seen(desired: &Desired, slot: u32, voters: u32) -> SlotSeen {
    let pod = PodSeen {
        uid: format!("p{slot}"),
        ip: Some(format!("10.0.0.{slot}")),
        is_ready: true,
        is_deleting: false,
        is_pending: false,
        spec_hash: Some(desired.spec_hash.clone()),
        owner_uid: Some("s1".to_owned()),
        waiting_reason: None,
        last_end: None,
        has_been_ready: true,
        restarts: 0,
        machine: Some(Machine { name: format!("m{slot}"), state: MachineState::Ready }),
        created: Some(at(0)),
        obstacle: None,
    };
    let claim = ClaimSeen {
        uid: format!("c{slot}"),
        is_deleting: false,
        volume: VolumeState::Bound,
        requested: Some(Quantity(desired.storage.size.0.clone())),
        capacity: Some(desired.storage.size.clone()),
        obstacle: None,
        cluster_id: Some(CLUSTER_ID.to_owned()),
        cluster_uid: Some(desired.identity.uid.clone()),
        foreign_finalizers: Vec::new(),
    };
    let answer = NodeAnswer { cluster: view(slot, voters), gossip: None };
    SlotSeen { pod: Some(pod), claim: Some(claim), answer: Some(answer) }
}

/// The cluster as the node in a slot sees it.
pub(crate) fn view(slot: u32, voters: u32) -> ClusterView {
    let leads = slot == 0;
    let address = |slot: u32, port: u16| format!("{}.prod-nodes.apps.svc:{port}", names::pod(NAME, slot));
    let members = (0..voters).map(|other| MemberView {
        id: node(other),
        name: names::pod(NAME, other),
        role: MemberRole::Voter,
        api: address(other, 7700),
        peer: address(other, 7701),
        gossip: address(other, 7702),
        matched_index: leads.then_some(100),
        lag: leads.then_some(0),
        health: leads.then_some(Health::Ok),
        last_ack_ms: leads.then_some(10),
        version: Some("1.2.3".to_owned()),
        state_hash_ok: None,
    });
    ClusterView {
        cluster_id: Some(CLUSTER_ID.to_owned()),
        node_id: node(slot),
        name: names::pod(NAME, slot),
        leader: Some(node(0)),
        term: 3,
        phase: Phase::Serving,
        revision: 50,
        applied_index: 100,
        membership_log_id: Some("3-0000000000000001-90".to_owned()),
        members: members.collect(),
        this_node: NodeView {
            id: node(slot),
            name: names::pod(NAME, slot),
            api: address(slot, 7700),
            peer: address(slot, 7701),
            gossip: address(slot, 7702),
            ops: address(slot, 7703),
        },
        policy: AccessPolicy::Open,
        disk: None,
        joint: None,
        removed: Vec::new(),
        quorum_ack_ms: leads.then_some(10),
        snapshot_progress: None,
        version: Some("1.2.3".to_owned()),
    }
}
