//! Polls the members every second, for two things that Kubernetes is too slow at: taking a lost member out of the
//! client Service, and publishing the address of a new pod.
//!
//! It runs beside the reconciles, which can wait many seconds for a lost member. It uses the pods that the last
//! reconcile read, so a healthy cluster causes no request to the API server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_api::cluster::{Health, NodeId, SetAddressRequest};
use holdfast_api::gossip::NodeStatus;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};
use tracing::debug;

use crate::cluster::children::readiness;
use crate::cluster::desired::Desired;
use crate::cluster::evidence::assess;
use crate::cluster::observe::{MemberClients, Observation};
use crate::cluster::observed::{MemberResponse, Observed, Slot};
use crate::kubernetes::now;

/// The interval between polls, and the timeout of each request. Gossip declares a member dead after about six seconds,
/// so its pod leaves the Service after at most eight.
const PERIOD: Duration = Duration::from_secs(1);
/// How long a cluster is polled without a reconcile. It may be gone, and other pods may have its addresses.
const EXPIRY: Duration = Duration::from_secs(90);

/// The clusters to poll, by namespace and name.
#[derive(Debug, Default)]
pub(crate) struct Monitor(Mutex<BTreeMap<(String, String), Arc<PolledCluster>>>);

/// A cluster as its last reconcile observed it.
#[derive(Debug)]
struct PolledCluster {
    updated: Instant,
    desired: Desired,
    observed: Observed,
    pods: BTreeMap<Slot, Pod>,
    clients: MemberClients,
}

impl Monitor {
    /// Replaces the polled state of a cluster with the observation of a reconcile.
    pub(crate) fn update(&self, desired: &Desired, observation: &Observation) {
        let namespace = &desired.identity.namespace;
        let name = &desired.identity.name;
        if desired.is_paused || desired.is_deleting || observation.pods.len() < 2 {
            return self.forget(namespace, name);
        }
        let target = PolledCluster {
            updated: Instant::now(),
            desired: desired.clone(),
            observed: observation.observed.clone(),
            pods: observation.pods.clone(),
            clients: MemberClients::new(observation, name, namespace, PERIOD),
        };
        self.0.lock().insert((namespace.clone(), name.clone()), Arc::new(target));
    }

    /// Stops polling a cluster.
    pub(crate) fn forget(&self, namespace: &str, name: &str) {
        self.0.lock().remove(&(namespace.to_owned(), name.to_owned()));
    }

    /// Polls all clusters. Never returns.
    pub(crate) async fn run(&self, kube: &kube::Client) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.0.lock().retain(|_, target| target.updated.elapsed() < EXPIRY);
            let targets: Vec<Arc<PolledCluster>> = self.0.lock().values().cloned().collect();
            join_all(targets.iter().map(|target| target.poll(kube))).await;
        }
    }
}

impl PolledCluster {
    async fn poll(&self, kube: &kube::Client) {
        let mut observed = self.observed.clone();
        self.clients.query_all(&mut observed).await;
        let pods: &Api<Pod> = &Api::namespaced(kube.clone(), &self.desired.identity.namespace);
        let corrections = assess(&self.desired, &observed, now()).into_iter().map(|member| async move {
            let Some(pod) = member.slot.and_then(|slot| self.pods.get(&slot)) else { return };
            if let Err(error) = readiness::correct(pods, pod, &member.sources, now()).await {
                debug!(pod = member.name, %error, "failed to correct the pod's readiness");
            }
        });
        let hints = hints(&observed).into_iter().map(|AddressHint { to, about, request }| async move {
            let Some(client) = self.clients.client(to) else { return };
            if let Err(error) = client.set_member_address(about, &request).await {
                debug!(peer = request.peer, %error, "failed to send a pod's address to a member");
            }
        });
        tokio::join!(join_all(corrections), join_all(hints));
    }
}

/// A request that gives the member in slot `to` the pod address of the member `about`. It changes no membership.
#[derive(Debug)]
struct AddressHint {
    to: Slot,
    about: NodeId,
    request: SetAddressRequest,
}

/// The addresses that members may lack, because DNS caches an old address or "no such name" for 30 seconds. The leader
/// gets those of the members that it does not reach. Without a leader, each member gets those of the members that its
/// gossip does not report alive. A hint replaces the connection between the two, so working connections get none.
fn hints(observed: &Observed) -> Vec<AddressHint> {
    let responses = observed.slots.iter().filter_map(|(slot, seen)| Some((*slot, seen.answer.as_ref()?)));
    let leader = observed.led().map(|leader_view| leader_view.node_id);
    let mut hints = Vec::new();
    for (to, MemberResponse { cluster: view, gossip, .. }) in responses {
        let is_alive = |id: NodeId| {
            gossip
                .iter()
                .flat_map(|gossip| &gossip.nodes)
                .any(|node| node.id == id && node.status == NodeStatus::Alive)
        };
        let unreached = view.members.iter().filter(|member| match leader {
            Some(leader) => leader == view.node_id && member.health == Some(Health::Unreachable),
            None => member.id != view.node_id && !is_alive(member.id),
        });
        hints.extend(unreached.filter_map(|member| {
            let pod = observed.slots.get(&observed.slot_of(member.id)?)?.pod.as_ref()?;
            let (_, port) = member.peer.rsplit_once(':')?;
            let request = SetAddressRequest {
                api: member.api.clone(),
                peer: SocketAddr::new(pod.ip.as_ref()?.parse().ok()?, port.parse().ok()?).to_string(),
                gossip: member.gossip.clone(),
                expected_membership_log_id: view.membership_log_id.clone()?,
                local: true,
            };
            Some(AddressHint { to, about: member.id, request })
        }));
    }
    hints
}

#[cfg(test)]
mod tests {
    use holdfast_api::cluster::Health;

    use super::hints;
    use crate::cluster::observed::{Observed, Slot};
    use crate::cluster::plan::model::ClusterModel;
    use crate::fixtures::{desired, observed};

    fn sent(observed: &Observed) -> Vec<String> {
        hints(observed).iter().map(|hint| format!("{} to {}", hint.request.peer, hint.to.0)).collect()
    }

    #[test]
    fn the_leader_gets_the_address_of_a_running_member_that_it_does_not_reach() {
        let mut observed = observed(&desired(|_| {}), 3);
        assert_eq!(sent(&observed), Vec::<String>::new());
        let leader = observed.slots.get_mut(&Slot(0)).unwrap().answer.as_mut().unwrap();
        leader.cluster.members[2].health = Some(Health::Unreachable);
        assert_eq!(sent(&observed), ["10.0.0.2:7701 to 0"]);
        assert!(hints(&observed)[0].request.local, "the membership keeps the DNS name");
        observed.slots.get_mut(&Slot(2)).unwrap().answer = None;
        assert_eq!(sent(&observed), Vec::<String>::new());
    }

    #[test]
    fn without_a_leader_the_running_members_get_each_others_addresses() {
        let mut observed = observed(&desired(|_| {}), 3);
        observed.slots.get_mut(&Slot(0)).unwrap().answer = None;
        assert_eq!(sent(&observed), ["10.0.0.2:7701 to 1", "10.0.0.1:7701 to 2"]);
    }

    #[test]
    fn members_that_gossip_with_each_other_get_no_hint_during_an_election() {
        let mut observed = ClusterModel::bootstrapped(3).observe();
        observed.slots.get_mut(&Slot(0)).unwrap().answer = None;
        for response in observed.slots.values_mut().filter_map(|seen| seen.answer.as_mut()) {
            response.cluster.members.iter_mut().for_each(|member| member.peer = "pod:7701".to_owned());
        }
        assert_eq!(sent(&observed), Vec::<String>::new());
        observed.slots.get_mut(&Slot(1)).unwrap().answer.as_mut().unwrap().gossip = None;
        assert_eq!(sent(&observed), ["10.0.0.1:7701 to 1"]);
    }
}
