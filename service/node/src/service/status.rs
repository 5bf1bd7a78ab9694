//! This node's view of the cluster, in the status types of the API.

use std::time::UNIX_EPOCH;

use holdfast_api::access::{AccessMode, AccessStatus, ClusterStatus, IssuerStatus};
use holdfast_api::cluster::{
    AccessPolicy, ClusterView, DiskRoom, DiskView, Health, LogPosition, MemberProblem, MemberRole,
    MemberView, MembershipView, NodeId as ApiNodeId, NodeView, Phase, SnapshotProgress,
};
use holdfast_api::gossip::GossipView;
use holdfast_core::agreement::Standing;
use holdfast_core::membership::{CAUGHT_UP_LAG_MAX, LIVE_ACK_MS_MAX};
use holdfast_core::{Member, NodeId, Suffrage};
use holdfast_peer::SOFTWARE;
use holdfast_raft::{EntryId, Status};
use holdfast_storage::space::{Fullness, Space};

use crate::service::request::AccessRequest;
use crate::service::{Caller, Result, Revised, Service};

pub(super) const fn api_id(node: NodeId) -> ApiNodeId {
    ApiNodeId(node.as_u64())
}

impl Service {
    /// Returns the health of all nodes as gossip reports it.
    ///
    /// # Errors
    /// The caller may not read the cluster's status.
    pub async fn gossip_view(&self, caller: &Caller) -> Result<Revised<GossipView>> {
        let audited = self.authorize(caller, AccessRequest::Monitor).await?;
        audited.finish(Ok(self.revised(self.gossip_snapshot().view.clone())))
    }

    pub(super) fn membership_view(&self) -> Revised<MembershipView> {
        let status = self.raft.status();
        let membership_log_id = status.membership.log_id.clone().unwrap_or_default();
        self.revised(MembershipView { membership_log_id, members: members(self, &status) })
    }

    /// Returns this node's view of the cluster, even if it has not joined one or has no quorum.
    ///
    /// # Errors
    /// The caller may not read it, or the state cannot be read.
    pub async fn cluster_status(&self, caller: &Caller) -> Result<Revised<ClusterStatus>> {
        let audited = self.authorize(caller, AccessRequest::Monitor).await?;
        audited.finish(self.status())
    }

    /// Returns the problems of the members, as far as this node knows them. They belong to the cluster's status, so the caller
    /// must have been authorized to read that.
    pub fn member_problems(&self) -> Vec<MemberProblem> {
        let problems = self.raft.problems().into_iter();
        problems
            .map(|problem| MemberProblem::new(api_id(problem.node), problem.cause, problem.detail))
            .chain(self.api_problems())
            .chain(self.setting_problems())
            .chain(self.member_warnings())
            .chain(
                self.rivals
                    .still_serving()
                    .map(|detail| MemberProblem::new(self.api_node_id(), "predecessor".to_owned(), detail)),
            )
            .collect()
    }

    /// Returns the last entry of this node's log, unless the node serves. It belongs to the cluster's status too.
    pub fn last_entry_without_leader(&self) -> Option<LogPosition> {
        if self.readiness(&self.raft.status()).phase() == Phase::Serving {
            return None;
        }
        let EntryId { leader, index, .. } = self.raft.last_entry()?;
        Some(LogPosition::new(leader.term.0, api_id(leader.node), index))
    }

    /// Waits until this node stops applying the log although its cluster may go on, for instance because its disk hangs.
    pub async fn stalled(&self) {
        self.raft.stalled().await;
    }

    fn status(&self) -> Result<Revised<ClusterStatus>> {
        let status = self.raft.status();
        let removed = self.raft.read(|view| view.removed_nodes())?;
        let applied = self.raft.applied();
        let readiness = self.readiness(&status);
        let config = &self.config;
        let [old, new] = match status.membership.voter_sets.as_slice() {
            [old, new] => [old.clone(), new.clone()],
            _ => Default::default(),
        };
        let ids =
            |nodes: std::collections::BTreeSet<NodeId>| nodes.into_iter().map(api_id).collect::<Vec<_>>();
        let view = ClusterView {
            cluster_id: self.data.cluster_id(),
            node_id: api_id(self.node_id),
            name: config.name.clone(),
            leader: readiness.leader.map(api_id),
            term: status.term,
            phase: readiness.phase(),
            revision: applied.revision.as_u64(),
            applied_index: applied.index.unwrap_or(0),
            membership_log_id: status.membership.log_id.clone(),
            members: members(self, &status),
            this_node: NodeView {
                id: api_id(self.node_id),
                name: config.name.clone(),
                api: config.api_advertised.clone(),
                peer: config.peer_advertised.clone(),
                gossip: config.gossip_advertised.clone(),
                ops: config.ops_advertised.clone(),
            },
            policy: AccessPolicy::Open,
            disk: Some(disk(self.data.space())),
            joint: status.membership.is_joint().then(|| [ids(old), ids(new)]),
            removed: removed.into_iter().map(api_id).collect(),
            quorum_ack_ms: status.quorum_ack_ms(),
            snapshot_progress: self
                .raft
                .incoming_snapshot()
                .map(|bytes| SnapshotProgress { bytes_done: bytes.done, bytes_total: bytes.total }),
            version: Some(version(SOFTWARE)),
        };
        Ok(Revised {
            value: ClusterStatus { cluster: view, access: self.access_status() },
            revision: applied.revision,
        })
    }

    fn access_status(&self) -> Option<AccessStatus> {
        let tls = self.tls.as_ref()?;
        let certificate = tls.certificate();
        let kubernetes = self.auth.kubernetes_keys().map(|keys| IssuerStatus {
            keys: u32::try_from(keys.keys).unwrap_or(u32::MAX),
            unreachable_since: keys
                .outage_since
                .map(|since| since.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()),
            error: keys.error,
        });
        Some(AccessStatus {
            mode: if tls.mode().is_enforced() { AccessMode::Enforced } else { AccessMode::Permissive },
            certificate_fingerprint: certificate.fingerprint,
            certificate_expires_at: u64::try_from(certificate.not_after.as_second()).unwrap_or(0),
            ca_fingerprints: tls.authorities().into_iter().map(|ca| ca.fingerprint).collect(),
            policy_ready: self.raft.is_founded(),
            kubernetes,
        })
    }
}

fn disk(Space { fullness, free_bytes, reserve_bytes, .. }: Space) -> DiskView {
    let room = match fullness {
        Fullness::Ample => DiskRoom::Ample,
        Fullness::Reserve => DiskRoom::Reserve,
        Fullness::Spent => DiskRoom::Spent,
        Fullness::Exhausted => DiskRoom::Exhausted,
    };
    DiskView { room, free_bytes, reserve_bytes }
}

/// Returns the version in the software name that a node reports.
fn version(software: &str) -> String {
    software.rsplit_once('/').map_or(software, |(_, version)| version).to_owned()
}

fn role(status: &Status, node: NodeId, member: &Member) -> MemberRole {
    if status.membership.is_voter(node) {
        return MemberRole::Voter;
    }
    match member.suffrage {
        Suffrage::Voter => MemberRole::Learner,
        Suffrage::Observer => MemberRole::Observer,
    }
}

fn members(service: &Service, status: &Status) -> Vec<MemberView> {
    let leads = status.leading.is_some();
    let last = status.last_log_index.unwrap_or(0);
    let member = |(node, member): (&NodeId, &Member)| {
        let own = *node == status.node;
        let matched = if own { Some(last) } else { status.matched.get(node).copied().flatten() };
        let last_ack_ms = if own { Some(0) } else { status.last_ack_ms(*node) };
        let lag = last.saturating_sub(matched.unwrap_or(0));
        let consistency = service.raft.consistency_of(*node);
        let follows = lag <= CAUGHT_UP_LAG_MAX && !service.raft.is_member_stalled(*node);
        let health = match last_ack_ms {
            Some(ms) if ms <= LIVE_ACK_MS_MAX && consistency == Some(Standing::Differs) => {
                Health::StateDiffers
            }
            Some(ms) if ms <= LIVE_ACK_MS_MAX && follows => Health::Ok,
            Some(ms) if ms <= LIVE_ACK_MS_MAX => Health::Lagging,
            Some(_) | None => Health::Unreachable,
        };
        MemberView {
            id: api_id(*node),
            name: member.name.clone(),
            role: role(status, *node, member),
            api: member.api.clone(),
            peer: member.peer.clone(),
            gossip: member.gossip.clone(),
            matched_index: if leads { matched } else { None },
            lag: leads.then_some(lag),
            health: leads.then_some(health),
            last_ack_ms: if leads { last_ack_ms } else { None },
            version: if own {
                Some(version(SOFTWARE))
            } else {
                service.peers.software_of(*node).filter(|_| leads).map(|software| version(&software))
            },
            state_hash_ok: consistency.map(|consistency| consistency == Standing::Agrees),
        }
    };
    status.membership.members.iter().map(member).collect()
}
