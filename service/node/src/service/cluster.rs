//! Cluster administration: bootstrap, membership changes, leadership transfer, member rebuilds and the cluster level.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::cluster::{BootstrapView, LevelView, MemberLevelView, MembershipView, TransferView};
use holdfast_auth::Identity;
use holdfast_core::access::{Need, Requester};
use holdfast_core::domain::Level;
use holdfast_core::membership::StepRefusal;
use holdfast_core::{Member, NodeId};
use holdfast_peer::address_book::{AddressSource, port_of_name};
use holdfast_raft::{LevelReport, MembershipError, RebuildError};
use holdfast_storage::data_dir::OpenError;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation};
use crate::service::request::AccessRequest;
use crate::service::status::api_id;
use crate::service::{Caller, ClusterRefusal, Result, Revised, Service, ServiceError};

/// How long a bootstrap may take: one election and one entry.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest cluster id: a UUID or a name.
const CLUSTER_ID_BYTES_MAX: usize = 64;

/// A change of one member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum MemberChange {
    /// Adds a node as a learner or an observer.
    Add(Member),
    /// Makes a learner that has caught up a voter.
    Promote,
    /// Removes a member permanently.
    Remove,
    /// Changes the API, peer and gossip addresses of a member.
    SetAddresses([String; 3]),
}

/// The operations of a caller that may administer the cluster.
#[derive(Clone, Copy)]
pub struct ClusterAdmin<'a> {
    pub(super) service: &'a Service,
    pub(super) caller: &'a Caller,
}

impl Service {
    /// Checks that the caller may administer the cluster, so that a front end can do that before it reads a request body.
    ///
    /// # Errors
    /// The caller has neither the admin token nor the role `admin`.
    pub async fn cluster_admin<'a>(&'a self, caller: &'a Caller) -> Result<ClusterAdmin<'a>> {
        self.require(caller, AccessRequest::admin("administer", "cluster")).await?;
        self.check_is_member()?;
        Ok(ClusterAdmin { service: self, caller })
    }

    /// Returns the cluster level, and the level that each member reports to this node. That needs no leader.
    ///
    /// # Errors
    /// The caller may not read the cluster's status.
    pub async fn cluster_level(&self, caller: &Caller) -> Result<Revised<LevelView>> {
        let audited = self.authorize(caller, AccessRequest::Monitor).await?;
        audited.finish(Ok(self.level_view().await))
    }

    async fn level_view(&self) -> Revised<LevelView> {
        let member = |LevelReport { node, name, version, supported }| {
            MemberLevelView::new(api_id(node), name, version, supported.map(|level| level.0))
        };
        let members = self.raft.level_reports().await.into_iter().map(member).collect();
        self.revised(LevelView::new(self.raft.cluster_level().0, members))
    }
}

impl ClusterAdmin<'_> {
    /// Makes this node, which must be `node`, the first member of a new cluster. Also returns whether this call did that.
    pub async fn bootstrap(
        self,
        node: NodeId,
        cluster_id: Option<String>,
    ) -> Result<Revised<(BootstrapView, bool)>> {
        let audited =
            self.service.authorize(self.caller, AccessRequest::admin("bootstrap", "cluster")).await?;
        audited.finish(self.create_cluster(node, cluster_id).await)
    }

    async fn create_cluster(
        self,
        node: NodeId,
        cluster_id: Option<String>,
    ) -> Result<Revised<(BootstrapView, bool)>> {
        let Service { raft, data, node_id, .. } = self.service;
        if raft.is_removed() {
            let detail = "this node was permanently removed from its cluster; restart it with an empty data \
                          directory first; nothing was changed";
            return Err(ServiceError::Cluster(ClusterRefusal::AlreadyBootstrapped, detail.to_owned()));
        }
        if node != *node_id {
            let detail =
                format!("node_id does not match this node's id {node_id}; get the id from GET /v1/cluster");
            return Err(ServiceError::Cluster(ClusterRefusal::WrongNode, detail));
        }
        // Without a cluster id, a retry would ask for another cluster.
        let replayable = cluster_id.is_some();
        let cluster_id = match (cluster_id, data.cluster_id()) {
            (Some(id), _) => checked_cluster_id(id)?,
            (None, Some(known)) => return Err(already_bootstrapped(&known)),
            (None, None) => holdfast_restore::new_cluster_id(),
        };
        let data = Arc::clone(data);
        let id = cluster_id.clone();
        match tokio::task::spawn_blocking(move || data.bootstrap_cluster(&id)).await {
            Ok(Ok(())) => {}
            Ok(Err(OpenError::AnotherCluster { found, .. })) => return Err(already_bootstrapped(&found)),
            Ok(Err(error)) => return Err(ServiceError::unknown(error.to_string(), replayable)),
            Err(error) => return Err(ServiceError::unknown(error.to_string(), replayable)),
        }
        self.service.peers.join_cluster(&cluster_id).map_err(|found| already_bootstrapped(&found))?;
        let is_new = raft.status().membership.members.is_empty();
        raft.initialize(self.service.config.member())
            .await
            .map_err(|error| membership_error(error, replayable))?;
        let deadline = tokio::time::Instant::now() + BOOTSTRAP_TIMEOUT;
        // The store exists once its first entry is applied.
        if !matches!(tokio::time::timeout_at(deadline, raft.wait_revision(1)).await, Ok(Ok(()))) {
            let detail = "bootstrap has started, but the cluster is not serving requests yet";
            return Err(ServiceError::unknown(detail, replayable));
        }
        if is_new && self.service.config.etcd.is_some() {
            // After the caller's first key, the cluster would no longer count as new.
            let adopting = Box::pin(async {
                self.service.raft.wait_for_leadership(|status| status.leading.is_some()).await;
                self.service.adopt_etcd_defaults().await
            });
            // The cluster exists in any case, and `advertise_etcd` retries.
            let _ = tokio::time::timeout_at(deadline, adopting).await;
        }
        let membership_log_id = raft.status().membership.log_id.clone().unwrap_or_default();
        Ok(self
            .service
            .revised((BootstrapView { cluster_id, node_id: api_id(node), membership_log_id }, is_new)))
    }

    /// Changes one member, if the membership still has the log id `expected`. A change therefore happens at most once.
    pub async fn change_member(
        self,
        id: NodeId,
        change: MemberChange,
        expected: String,
    ) -> Result<Revised<MembershipView>> {
        let action = match change {
            MemberChange::Add(_) => "add-member",
            MemberChange::Promote => "promote-member",
            MemberChange::Remove => "remove-member",
            MemberChange::SetAddresses(_) => "set-member-address",
        };
        let operation = ChangeMembers { identity: self.identity(), id, change, expected };
        let Revised { value: AsJson(value), revision } =
            self.change(action, format!("members/{id}"), operation).await?;
        Ok(Revised { value, revision })
    }

    /// Makes this node look for another at an IP address, before it resolves the name in that node's peer address.
    pub fn note_ip(self, id: NodeId, peer: &str, ip: IpAddr) {
        if let Some(port) = port_of_name(peer) {
            self.service.peers.note_address(id, AddressSource::Reported, SocketAddr::new(ip, port));
        }
    }

    /// Changes the peer address at which this node alone dials a member. That needs no leader.
    pub async fn set_local_address(
        self,
        id: NodeId,
        peer: &str,
        expected: &str,
    ) -> Result<Revised<MembershipView>> {
        let request = AccessRequest::admin("set-local-address", format!("members/{id}"));
        let audited = self.service.authorize(self.caller, request).await?;
        let set = self.service.raft.set_local_address(id, peer, expected).await;
        audited.finish(
            set.map(|_| self.service.membership_view()).map_err(|error| membership_error(error, false)),
        )
    }

    /// Transfers the leadership to a voter, by default to the best one.
    pub async fn transfer_leader(self, to: Option<NodeId>) -> Result<Revised<TransferView>> {
        let operation = TransferLeader { identity: self.identity(), to };
        let Revised { value: (leader, term), revision } =
            self.change("transfer-leader", "cluster".to_owned(), operation).await?;
        Ok(Revised { value: TransferView { leader: api_id(leader), term }, revision })
    }

    /// Raises the cluster level to at least `level`, if every member supports that level.
    pub async fn raise_level(self, level: Level) -> Result<Revised<LevelView>> {
        let operation = RaiseLevel { identity: self.identity(), level };
        let Revised { value: AsJson(value), revision } =
            self.change("raise-level", format!("levels/{}", level.0), operation).await?;
        Ok(Revised { value, revision })
    }

    /// Replaces a member's state by the leader's, or waits for the rebuild in progress. Returns whether it is complete.
    pub async fn rebuild_member(self, id: NodeId) -> Result<Revised<bool>> {
        self.change(
            "rebuild-member",
            format!("members/{id}"),
            RebuildMember { identity: self.identity(), id },
        )
        .await
    }

    pub(super) fn identity(self) -> Identity {
        self.caller.authenticated.identity.clone()
    }

    /// Like [`Self::on_leader`], for a change that is meant for the successor if the cluster has one that runs.
    async fn change<T>(
        self,
        action: &'static str,
        resource: String,
        operation: impl Operation<Output = Revised<T>>,
    ) -> Result<Revised<T>> {
        if self.service.is_replaced() {
            return Err(holdfast_core::domain::Rejection::Retired.into());
        }
        self.on_leader(action, resource, operation).await
    }

    /// Audits an operation, and executes it on the leader.
    pub(super) async fn on_leader<T>(
        self,
        action: &'static str,
        resource: String,
        operation: impl Operation<Output = Revised<T>>,
    ) -> Result<Revised<T>> {
        let audited = self.service.authorize(self.caller, AccessRequest::admin(action, resource)).await?;
        audited.finish(self.service.on_leader(self.caller, &operation).await)
    }
}

fn already_bootstrapped(cluster: &str) -> ServiceError {
    let detail = format!("this node already belongs to cluster {cluster}; nothing was changed");
    ServiceError::Cluster(ClusterRefusal::AlreadyBootstrapped, detail)
}

pub(super) fn checked_cluster_id(id: String) -> Result<String> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if id.is_empty() || id.len() > CLUSTER_ID_BYTES_MAX || !id.chars().all(is_valid) {
        let detail = format!(
            "a cluster id must be 1 to {CLUSTER_ID_BYTES_MAX} characters: letters, digits, '-', '_' or '.'"
        );
        return Err(ServiceError::Cluster(ClusterRefusal::InvalidClusterId, detail));
    }
    Ok(id)
}

fn membership_error(error: MembershipError, replayable: bool) -> ServiceError {
    let detail = error.to_string();
    let refusal = match error {
        MembershipError::NotLeading => return ServiceError::not_leading(),
        MembershipError::Unknown { reason } => return ServiceError::unknown(reason, replayable),
        MembershipError::LevelUnsupported(_) | MembershipError::Unreachable { .. } => {
            return ServiceError::Cluster(
                ClusterRefusal::NodeLacksLevel,
                format!("{detail}; nothing was changed"),
            );
        }
        MembershipError::KeyMissing { .. } => {
            return ServiceError::Cluster(
                ClusterRefusal::NodeLacksKey,
                format!("{detail}; nothing was changed"),
            );
        }
        MembershipError::Changed { actual, .. } => ClusterRefusal::MembershipChanged(Some(actual)),
        MembershipError::HasPlaintext => ClusterRefusal::ChangeInFlight,
        MembershipError::OtherMember(_) => ClusterRefusal::MembershipChanged(None),
        MembershipError::PartlyConnected(_) => ClusterRefusal::NotCaughtUp,
        MembershipError::Unverified(_) => ClusterRefusal::UnverifiedAddress,
        MembershipError::Refused(refusal) => match refusal {
            StepRefusal::ChangeInFlight => ClusterRefusal::ChangeInFlight,
            StepRefusal::NotMember(_) => ClusterRefusal::MemberNotFound,
            StepRefusal::Removed(_) => ClusterRefusal::MembershipChanged(None),
            StepRefusal::Observer(_) => ClusterRefusal::Observer,
            StepRefusal::NotVoter(_) | StepRefusal::NotCaughtUp { .. } => ClusterRefusal::NotCaughtUp,
            StepRefusal::NoQuorum { .. } | StepRefusal::WouldLoseQuorum { .. } => {
                ClusterRefusal::WouldLoseQuorum
            }
            StepRefusal::LastVoter => ClusterRefusal::LastVoter,
        },
    };
    ServiceError::Cluster(refusal, detail)
}

/// An API type in a forwarded result. It travels as JSON, because such types omit fields and gain new ones.
#[derive(Debug)]
pub struct AsJson<T>(pub T);

impl<T: Serialize> Serialize for AsJson<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serde_json::to_string(&self.0).map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for AsJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        serde_json::from_str(&String::deserialize(deserializer)?).map(Self).map_err(D::Error::custom)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ChangeMembers {
    identity: Identity,
    id: NodeId,
    change: MemberChange,
    expected: String,
}

impl Operation for ChangeMembers {
    type Output = Revised<AsJson<MembershipView>>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Once, Lane::Admin)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        let Self { identity, id, change, expected } = self;
        let raft = &leader.raft;
        leader.check_privilege(identity, requester, Need::Admin)?;
        let changed = match change {
            MemberChange::Add(member) => raft.add_learner(*id, member.clone(), expected).await,
            MemberChange::Promote => raft.promote(*id, expected).await,
            MemberChange::Remove => raft.remove(*id, expected).await,
            MemberChange::SetAddresses(addresses) => {
                raft.set_address(*id, addresses.each_ref().map(String::as_str), expected).await
            }
        };
        changed.map_err(|error| membership_error(error, false))?;
        let Revised { value, revision } = leader.membership_view();
        Ok(Revised { value: AsJson(value), revision })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct TransferLeader {
    identity: Identity,
    to: Option<NodeId>,
}

impl Operation for TransferLeader {
    /// The new leader and its term.
    type Output = Revised<(NodeId, u64)>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Once, Lane::Admin)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        leader.check_privilege(&self.identity, requester, Need::Admin)?;
        let status = leader.raft.transfer(self.to).await.map_err(|error| membership_error(error, false))?;
        Ok(leader.revised((status.leader.unwrap_or(leader.node_id), status.term)))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct RaiseLevel {
    identity: Identity,
    level: Level,
}

impl Operation for RaiseLevel {
    type Output = Revised<AsJson<LevelView>>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Once, Lane::Admin)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        leader.check_privilege(&self.identity, requester, Need::Admin)?;
        leader.raft.raise_level(self.level).await.map_err(|error| ServiceError::of_proposal(error, false))?;
        let Revised { value, revision } = leader.level_view().await;
        Ok(Revised { value: AsJson(value), revision })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct RebuildMember {
    identity: Identity,
    id: NodeId,
}

impl Operation for RebuildMember {
    type Output = Revised<bool>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Once, Lane::Admin)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Revised<bool>> {
        leader.check_privilege(&self.identity, requester, Need::Admin)?;
        let rebuilt = leader.raft.rebuild(self.id, &leader.peers).await.map_err(|error| {
            let detail = error.to_string();
            match error {
                RebuildError::NotLeading => ServiceError::not_leading(),
                RebuildError::NotMember(_) => ServiceError::Cluster(ClusterRefusal::MemberNotFound, detail),
                RebuildError::Failed { .. } => ServiceError::Cluster(ClusterRefusal::NotCaughtUp, detail),
                RebuildError::Unknown { .. } => ServiceError::unknown(detail, true),
            }
        })?;
        Ok(leader.revised(rebuilt))
    }
}
