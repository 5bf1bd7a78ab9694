//! The succession of a cluster, as its members and its clients see it: the handover, and the checks of a client's requests.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::operating::OperatingView;
use holdfast_api::succession::{
    HandoverRequest, ReplacedNotice, ReplacedView, SuccessionView, SuccessorView,
};
use holdfast_auth::{Authenticated, Identity};
use holdfast_core::access::{Need, Requester};
use holdfast_core::domain::{
    Command, HandOver, Rejection, SuccessionCommand, SuccessionRejection, Successor,
};
use holdfast_core::{NodeId, Revision};
use holdfast_raft::ClusterLineage;
use holdfast_runtime::scheduling::next_tick;
use holdfast_runtime::serving::Serving;
use holdfast_succession::{check_no_unrecorded_successor, recorded_lease_ms};
use serde::{Deserialize, Serialize};

use crate::service::attempts::Effect;
use crate::service::cluster::checked_cluster_id;
use crate::service::forward::{Lane, Operation};
use crate::service::request::AccessRequest;
use crate::service::status::api_id;
use crate::service::{
    AsJson, BackupReader, Caller, ClusterAdmin, ClusterRefusal, Result, Revised, Service, ServiceError,
};

/// The longest API address: a DNS name and a port.
const ADDRESS_BYTES_MAX: usize = 260;
/// The interval at which a node looks whether a member of a replaced cluster calls it.
const OLD_MEMBER_PERIOD: Duration = Duration::from_secs(1);

pub(super) fn is_address(api: &str) -> bool {
    api.len() <= ADDRESS_BYTES_MAX && api.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:[]".contains(c))
}

fn checked_successor(view: &SuccessorView) -> Result<Successor> {
    let invalid = |why: &str| {
        ServiceError::Cluster(ClusterRefusal::InvalidSuccessor, format!("{why}; nothing was changed"))
    };
    if view.api.as_deref().is_some_and(|api| !is_address(api)) {
        return Err(invalid("the successor's API address must be host:port"));
    }
    Ok(Successor {
        cluster_id: checked_cluster_id(view.cluster_id.clone())?,
        node: NodeId::new(view.node_id.0).map_err(|error| invalid(&error.to_string()))?,
        api: view.api.clone(),
        is_waiting: view.waiting,
        is_forced: view.forced,
    })
}

impl Service {
    /// Returns the cluster of this node's state, with its predecessors and its successor.
    pub fn lineage(&self) -> Arc<ClusterLineage> {
        self.raft.lineage()
    }

    /// Returns the same for the API. The caller must have been authorized to read the status, or to take a backup.
    pub fn succession_view(&self) -> SuccessionView {
        let mut view = self.standby.succession_view();
        for old in &mut view.predecessors {
            old.retired |= self.rivals.has_retired(&old.cluster_id);
        }
        view
    }

    /// Returns whether this node's cluster has a successor that no longer needs it, so that the node should get no requests.
    pub fn is_replaced(&self) -> bool {
        self.raft.is_replaced()
    }

    /// Returns whether a standby has followed the cluster lately.
    pub fn has_standbys(&self) -> bool {
        self.raft.has_standbys()
    }

    /// Retires this cluster for good if a successor's notice names it. The notice's secret is the only credential.
    pub async fn accept_replacement(
        &self,
        caller: &Caller,
        notice: &ReplacedNotice,
    ) -> Revised<ReplacedView> {
        let mut view = ReplacedView::default();
        let succession = Arc::clone(&self.lineage().succession);
        let standing = notice.outranked_below.map(Revision::new).and_then(|rank| {
            succession.compare(&notice.successor.cluster_id, &notice.cluster_id, rank, self.revision())
        });
        let is_outranked = standing == Some(Ordering::Less);
        let is_higher = standing == Some(Ordering::Greater);
        if is_higher && self.rivals.is_newcomer_beside(notice) {
            let api = notice.successor.api.as_deref().filter(|api| is_address(api));
            Box::pin(self.rivals.give_way(api.unwrap_or_default(), "was running before it")).await;
        } else {
            view.outranks = is_higher && matches!(self.node_state(), None | Some("no-leader"));
        }
        // That successor has waited for this cluster's leases.
        let has_other_successor =
            succession.successor.as_ref().is_some_and(|it| it.cluster_id != notice.successor.cluster_id);
        if self.cluster_id().as_ref() == Some(&notice.cluster_id) {
            view.longest_lease_ms = recorded_lease_ms(&self.raft).filter(|_| !has_other_successor);
            if self.raft.is_standby() {
                self.standby.note_successor(notice.successor.api.clone().filter(|api| is_address(api)));
            }
        }
        let is_named = |own: &String| !self.raft.is_standby() && (*own == notice.cluster_id || is_outranked);
        let Some(own) = self.cluster_id().filter(is_named) else { return self.revised(view) };

        let holder =
            notice.secret.as_deref().and_then(|secret| self.holder_of(secret, &caller.authenticated));
        let awaits_sender =
            |named: &Successor| named.is_waiting && api_id(named.node) == notice.successor.node_id;
        match (succession.successor.as_ref().filter(|named| !awaits_sender(named)), holder) {
            (Some(named), holder) => view.successor_api = holder.and_then(|_| named.api.clone()),
            (None, None) => view.needs_handover = Some(own),
            (None, Some(holder)) => {
                let caller = Caller::new(holder, Arc::clone(&caller.permit));
                let mut handover = HandoverRequest::new(own, notice.successor.clone());
                handover.retire = true;
                let handed_over = async { self.backup_reader(&caller).await?.hand_over(&handover).await };
                // The sender repeats its notice anyway.
                if let Err(error) = Box::pin(handed_over).await {
                    tracing::debug!(?error, "cannot retire this cluster yet");
                    return self.revised(view);
                }
            }
        }
        view.retired = view.needs_handover.is_none();
        self.rivals.describe_last_leases(&mut view, has_other_successor).await;
        self.revised(view)
    }

    /// Returns why this node grants no locks, for the header `Node-State`.
    pub fn node_state(&self) -> Option<&'static str> {
        match self.drain.serving() {
            Serving::Member | Serving::Stalled => (!self.raft.is_in_service()).then_some("no-leader"),
            Serving::Standby => Some("standby"),
            _ if self.lineage().succession.successor.is_some() => Some("replaced"),
            Serving::Isolated
            | Serving::Retired
            | Serving::Removed
            | Serving::Withdrawn
            | Serving::Closing => Some("out-of-service"),
        }
    }

    /// Returns the administrator whose standby has this secret, as the sender of an anonymous request.
    fn holder_of(&self, secret: &str, anonymous: &Authenticated) -> Option<Authenticated> {
        let succession = Arc::clone(&self.lineage().succession);
        succession.standbys.iter().filter_map(|standby| standby.right.as_ref()).find_map(|right| {
            let identity = self.auth.identity_of_holder(right, secret)?;
            let requester =
                Requester { is_enforced: self.config.access.mode.is_enforced(), ..right.holder.clone() };
            self.check_privilege(&identity, &requester, Need::Admin).ok()?;
            Some(anonymous.acting_as(requester, identity))
        })
    }

    /// Checks that the cluster of this node's state has no successor. A client that lists both then goes on to that.
    pub(super) fn check_no_successor(&self) -> Result<()> {
        if self.lineage().succession.successor.is_some() { Err(Rejection::Retired.into()) } else { Ok(()) }
    }

    /// Checks that the sessions of the cluster that has granted a guard's lock are those of this one. Another cluster can have
    /// given the same token to someone else.
    pub async fn check_guard_cluster(&self, caller: &Caller, granted_by: &str) -> Result<()> {
        let is_valid = || {
            self.cluster_id().as_deref() == Some(granted_by)
                || self.lineage().succession.continues(granted_by)
        };
        if is_valid() {
            return Ok(());
        }
        // A cluster that does not serve may be the guard's predecessor, and a node that lags may not know its own.
        self.reach(self.confirmed_revision(caller).await?).await?;
        if is_valid() { Ok(()) } else { Err(Rejection::StaleToken { held: None }.into()) }
    }
}

impl BackupReader<'_> {
    /// Returns whether the caller is an administrator too.
    pub(super) fn is_admin(self) -> bool {
        let Authenticated { identity, requester, .. } = &self.caller.authenticated;
        self.service.check_privilege(identity, requester, Need::Admin).is_ok()
    }

    /// Returns the succession as this node knows it.
    pub fn succession(self) -> Result<Revised<SuccessionView>> {
        self.service.check_has_state()?;
        Ok(self.service.revised(self.service.succession_view()))
    }

    /// Names the cluster's successor.
    pub async fn hand_over(self, request: &HandoverRequest) -> Result<Revised<SuccessionView>> {
        let Self { service, caller } = self;
        let mut successor = checked_successor(&request.successor)?;
        // Standbys send their tokens to that address, and those can be an administrator's.
        successor.api.take_if(|_| !self.is_admin());
        let handover =
            HandOver { successor, may_retire: request.retire, revision: request.revision.map(Revision::new) };
        let operation = Succeed {
            identity: caller.authenticated.identity.clone(),
            cluster_id: request.cluster_id.clone(),
            command: SuccessionCommand::HandOver(handover),
            is_dry_run: request.dry_run,
        };
        let action = if request.dry_run { "check-handover" } else { "handover" };
        let resource = format!("clusters/{}", request.successor.cluster_id);
        let access = AccessRequest::Privileged { need: operation.need(), action, resource };
        let audited = service.authorize(caller, access).await?;
        let done = service.on_leader(caller, &operation).await;
        audited.finish(done.map(|Revised { value: AsJson(value), revision }| Revised { value, revision }))
    }
}

impl ClusterAdmin<'_> {
    /// Sets or removes the limit of a new session's TTL plus lock delay, if this is the cluster with that id.
    pub async fn limit_leases(self, cluster_id: &str, ms: Option<u64>) -> Result<Revised<OperatingView>> {
        let operation = Succeed {
            identity: self.identity(),
            cluster_id: cluster_id.to_owned(),
            command: SuccessionCommand::LimitLeases { ms },
            is_dry_run: false,
        };
        let revision = self.on_leader("limit-ttl", "cluster".to_owned(), operation).await?.revision;
        let mut value = self.service.operating_view();
        value.max_ttl_ms = ms;
        Ok(Revised { value, revision })
    }
}

/// Tells the leader that an unknown member of a replaced cluster calls another node.
#[derive(Serialize, Deserialize)]
pub(super) struct NoteOldMember(NodeId);

impl Service {
    /// Grants no lock while such a member calls. Runs for the life of a member.
    pub(crate) async fn outwait_old_members(self: Arc<Self>) {
        loop {
            if let Some(member) = self.raft.calling_old_member() {
                // Only the leader can refuse claims. There the note would renew itself for ever.
                if self.raft.status().leading.is_none()
                    && let Err(error) = Box::pin(self.on_leader_once(&NoteOldMember(member))).await
                {
                    tracing::debug!(?error, "cannot report an old member to the leader");
                }
                self.rivals.outwait().await;
            }
            tokio::time::sleep_until(next_tick(OLD_MEMBER_PERIOD)).await;
        }
    }
}

impl Operation for NoteOldMember {
    type Output = ();

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Idempotent, Lane::Admin)
    }

    async fn execute(&self, leader: &Service, _: &Requester) -> Result<()> {
        leader.raft.note_old_member(self.0);
        Ok(())
    }
}

/// Proposes a handover or a limit of leases.
#[derive(Serialize, Deserialize)]
pub(super) struct Succeed {
    identity: Identity,
    cluster_id: String,
    command: SuccessionCommand,
    is_dry_run: bool,
}

impl Succeed {
    /// Once an administrator has retired a cluster, whoever may copy it may also name that copy as its successor.
    const fn need(&self) -> Need {
        if matches!(self.command, SuccessionCommand::HandOver(HandOver { may_retire: false, .. })) {
            Need::Backup
        } else {
            Need::Admin
        }
    }

    /// Checks that a handover has a quorum, and that no other node is the successor.
    async fn rehearse(&self, leader: &Service, successor: &Successor) -> Result<()> {
        leader.raft.confirm_even_if_retired().await?;
        match leader.lineage().succession.successor.as_ref().filter(|named| named.node != successor.node) {
            Some(named) => {
                Err(Rejection::Succession(SuccessionRejection::HasSuccessor(named.cluster_id.clone())).into())
            }
            None => Ok(()),
        }
    }
}

impl Operation for Succeed {
    type Output = Revised<AsJson<SuccessionView>>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        // A repeated limit could undo the change of another administrator.
        let effect = if matches!(self.command, SuccessionCommand::HandOver(_)) {
            Effect::Idempotent
        } else {
            Effect::Once
        };
        (effect, Lane::Admin)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        leader.check_privilege(&self.identity, requester, self.need())?;
        leader.check_cluster_id(&self.cluster_id)?;
        // A successor that does not wait runs already, and recording it can only help.
        if matches!(&self.command, SuccessionCommand::HandOver(it) if it.successor.is_waiting) {
            check_no_unrecorded_successor(&leader.raft)?;
        }
        if let (SuccessionCommand::HandOver(handover), true) = (&self.command, self.is_dry_run) {
            self.rehearse(leader, &handover.successor).await?;
        } else {
            let applied = Box::pin(leader.raft.operate(Command::Succession(self.command.clone()))).await;
            applied
                .map_err(|error| ServiceError::of_proposal(error, self.effect() != Effect::Once))?
                .outcome?;
            tracing::warn!(command = ?self.command, "the succession of this cluster has changed");
        }
        Ok(leader.revised(AsJson(leader.succession_view())))
    }
}
