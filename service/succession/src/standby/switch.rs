//! The requests that make a standby a member: the switch, and the preparation to join the cluster that it follows.

use std::sync::Arc;
use std::time::Duration;

use holdfast_api::client::ClientError;
use holdfast_api::succession::{HandoverRequest, SuccessorView, SwitchoverRequest, SwitchoverView};
use holdfast_api::terminal::printable;
use holdfast_api::{Applied, ErrorCode};
use holdfast_config::StandbyConfig;
use holdfast_core::Revision;
use holdfast_core::domain::{NewHistory, Rejection, SuccessionRejection};
use holdfast_error::{ClusterRefusal, Result, ServiceError};
use holdfast_raft::Status;
use holdfast_restore::{QuietPeriod, first_revision_now, new_cluster_id, new_history_id};
use holdfast_runtime::seeded_bugs::{SeededBug, active};

use super::Standby;
use super::checks::Checks;
use super::primary::primary_client;
use super::takeover::{become_member, take_over};
use crate::{api_node_id, check_no_unrecorded_successor, known_leases, view_of_predecessor};

/// The timeout for the next poll, which a standby's backup needs.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that a standby has to apply its handover and lead, or to follow the successor that it is to join.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(10);

fn refused(why: impl std::fmt::Display) -> ServiceError {
    ServiceError::Cluster(ClusterRefusal::SwitchRefused, format!("{why}; nothing was changed"))
}

/// Converts the primary's response to a handover. Only a rejection that is known to cover every attempt says that nothing changed.
fn handover_failed(error: &ClientError) -> ServiceError {
    let text = printable(&error.to_string());
    match error {
        ClientError::Problem(problem)
            if problem.applied == Applied::No || problem.code() == ErrorCode::MembershipChanged =>
        {
            let why = printable(problem.detail.trim_end_matches("; nothing was changed"));
            refused(format_args!("the primary has rejected the handover: {why}"))
        }
        ClientError::Unreachable { .. } => refused(format_args!("the primary cannot be reached: {text}")),
        ClientError::Problem(_)
        | ClientError::OutcomeUnknown { .. }
        | ClientError::Protocol { .. }
        | ClientError::InvalidRequest(_) => ServiceError::unknown(
            format!("the primary may have committed the handover: {text}; repeat the request"),
            true,
        ),
    }
}

impl Standby {
    /// Makes this standby the successor of its primary. It must not be cancelled.
    pub async fn switch(self: &Arc<Self>, request: &SwitchoverRequest) -> Result<SwitchoverView> {
        self.check_open_for_switch()?;
        let _only_one = self.switching.lock().await;
        self.check_replaces(request.cluster_id.as_deref())?;
        self.use_primary_token(request.primary_token.clone());
        let mut view = SwitchoverView::default();
        if self.raft.is_standby() && !self.is_named_successor() {
            let config = self.primary_config()?;
            let old = self.raft.lineage().cluster_id.clone();
            let old =
                old.ok_or_else(|| refused("this standby has not loaded the state of its primary yet"))?;
            view.predecessor.cluster_id = old;
            view.predecessor.kept_sessions = !request.force;
            if request.force {
                self.switch_by_force(config, request, &mut view).await?;
            } else {
                self.switch_by_plan(config, request, &mut view).await?;
            }
            if request.dry_run {
                return Ok(view);
            }
        }
        self.wait_for_takeover().await?;
        let lineage = self.raft.lineage();
        let replaced = lineage.succession.predecessors.first();
        let replaced =
            replaced.ok_or_else(|| refused("this node is a member of a cluster, not a standby"))?;
        if view.predecessor.cluster_id.is_empty() {
            view.predecessor = view_of_predecessor(replaced);
        }
        view.cluster_id = self.raft.cluster_id();
        view.quiet_ms = self.raft.quiet_remaining_ms();
        Ok(view)
    }

    /// Checks that the cluster of this node has not ended.
    pub fn check_has_no_successor(&self) -> Result<()> {
        match &self.raft.lineage().succession.successor {
            Some(named) => {
                Err(Rejection::Succession(SuccessionRejection::HasSuccessor(named.cluster_id.clone())).into())
            }
            None => Ok(()),
        }
    }

    /// Checks that a switch on this node replaces that cluster, or has done so.
    fn check_replaces(&self, cluster_id: Option<&str>) -> Result<()> {
        let lineage = self.raft.lineage();
        let replaced = if self.raft.is_standby() && !self.raft.has_taken_over() {
            lineage.cluster_id.as_deref()
        } else {
            lineage.succession.predecessors.first().map(|old| old.cluster_id.as_str())
        };
        match cluster_id {
            Some(expected) if replaced != Some(expected) => {
                Err(refused(format_args!("this node is no standby of cluster {}", printable(expected))))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn check_open_for_switch(&self) -> Result<()> {
        if self.drain.is_leaving() { Err(ServiceError::shutting_down()) } else { Ok(()) }
    }

    fn primary_config(&self) -> Result<&StandbyConfig> {
        self.config
            .standby
            .as_ref()
            .ok_or_else(|| refused("this node is not a standby: it runs without --standby-of"))
    }

    /// Returns whether this standby takes over by itself, because it has applied its handover or its own takeover.
    fn is_named_successor(&self) -> bool {
        self.raft.lineage().succession.planned_for(self.raft.node_id()).is_some()
            || self.raft.has_taken_over()
    }

    async fn switch_by_plan(
        self: &Arc<Self>,
        config: &StandbyConfig,
        request: &SwitchoverRequest,
        view: &mut SwitchoverView,
    ) -> Result<()> {
        let mut checks = Checks::of_own_node(self, config, &request.ignore);
        checks.follows(self.catch_up_with_primary().await);
        if self.is_named_successor() {
            // The handover of an earlier request has arrived meanwhile.
            return Ok(());
        }
        check_no_unrecorded_successor(&self.raft)?;
        let mut successor = SuccessorView::new(new_cluster_id(), api_node_id(&self.raft));
        successor.api = Some(self.config.api_advertised.clone());
        successor.waiting = true;
        let mut handover = HandoverRequest::new(view.predecessor.cluster_id.clone(), successor);
        handover.retire = !self.raft.is_retired();
        handover.dry_run = true;
        let primary = primary_client(self, config).map_err(refused)?;
        checks.primary_would_hand_over(self, primary.hand_over(&handover).await.map(|answer| answer.value));
        view.checks = checks.finish().map_err(refused)?;
        if request.dry_run {
            return Ok(());
        }

        handover.dry_run = false;
        self.expect_handover();
        match primary.hand_over(&handover).await {
            Ok(_) => Ok(()),
            // The log can have brought the handover although its response was lost.
            Err(_) if self.is_named_successor() => Ok(()),
            Err(error) => Err(handover_failed(&error)),
        }
    }

    async fn switch_by_force(
        self: &Arc<Self>,
        config: &StandbyConfig,
        request: &SwitchoverRequest,
        view: &mut SwitchoverView,
    ) -> Result<()> {
        let mut checks = Checks::of_own_node(self, config, &request.ignore);
        checks.has_no_rival(self, config).await;
        checks.may_retire_primary(self, config);
        view.checks = checks.finish().map_err(refused)?;

        // No entry may arrive between this view of the state and the takeover.
        let appending = self.appending.lock().await;
        if self.is_named_successor() {
            view.predecessor.kept_sessions = true;
            return Ok(());
        }
        let quiet =
            request.quiet_ms.map_or(QuietPeriod::Automatic, |ms| QuietPeriod::For(Duration::from_millis(ms)));
        let quiet = quiet.after(&known_leases(&self.raft).await?);
        view.checks.push(format!("quiet period: {}", quiet.reason));
        view.quiet_ms = quiet.period_ms;
        view.last_revision = Some(self.raft.revision().as_u64());
        view.complete_as_of = self.view().complete_as_of;
        let at_least = Revision::new(request.min_revision.unwrap_or(0));
        let revision = first_revision_now(self.raft.revision(), at_least).map_err(refused)?;
        if request.dry_run {
            return Ok(());
        }
        let quiet_ms = if active(SeededBug::QuietPeriodSkipped) { 0 } else { view.quiet_ms };
        let history = NewHistory { history_id: new_history_id(), revision, quiet_ms };
        self.expect_handover();
        let taken_over = take_over(self, &appending, new_cluster_id(), Some(history)).await;
        taken_over.map_err(|problem| ServiceError::unknown(format!("{problem}; repeat the request"), true))
    }

    /// Waits until this node is a member of a cluster that has a leader and is not retired.
    async fn wait_for_takeover(&self) -> Result<()> {
        let serving = async {
            self.raft.wait_until_member().await;
            // Until its election, the node knows the author of its takeover as the leader.
            let is_other_member =
                |status: &Status, node| node != status.node && status.membership.members.contains_key(&node);
            let has_leader = |status: &Status| {
                status.leading.is_some()
                    || status.leader.is_some_and(|leader| is_other_member(status, leader))
            };
            self.raft.wait_for_leadership(has_leader).await;
        };
        if tokio::time::timeout(TAKEOVER_TIMEOUT, serving).await.is_err() {
            let why = self.view().detail.unwrap_or_else(|| "it has no leader".to_owned());
            let detail = format!(
                "the primary has committed the handover, but this node does not serve yet: {why}; it keeps trying"
            );
            return Err(ServiceError::unknown(detail, true));
        }
        self.check_has_no_successor()
    }

    /// Makes this standby a node that waits to be added to a cluster, once it follows that. It must not be cancelled.
    pub async fn stop_following(self: &Arc<Self>, cluster_id: &str) -> Result<()> {
        self.check_open_for_switch()?;
        let _only_one = self.switching.lock().await;
        if !self.raft.is_standby() {
            return Ok(());
        }
        let mut lineage = self.raft.watch_lineage();
        let follows = lineage.wait_for(|lineage| lineage.cluster_id.as_deref() == Some(cluster_id));
        let follows = tokio::time::timeout(TAKEOVER_TIMEOUT, follows).await.map(|waited| waited.is_ok());
        if follows == Ok(false) {
            // The node starts over, and the repeated request finds it.
            return Err(ServiceError::shutting_down());
        }
        if follows.is_err() {
            let why = self.view().detail.unwrap_or_else(|| "it follows another one".to_owned());
            return Err(refused(format_args!(
                "this standby does not follow cluster {}: {why}",
                printable(cluster_id)
            )));
        }
        let mut checks = Checks::of_own_node(self, self.primary_config()?, &[]);
        checks.has_key_of_cluster(self);
        checks.finish().map_err(refused)?;
        let appending = self.appending.lock().await;
        become_member(self, &appending)
            .await
            .map_err(|problem| ServiceError::unknown(problem.to_string(), true))
    }

    /// Waits until this standby has every write that its primary acknowledged before this call.
    pub async fn catch_up_with_primary(&self) -> Result<()> {
        let mut lineage = self.raft.watch_lineage();
        let caught_up = async {
            tokio::select! {
                () = self.catch_up() => {}
                _ = lineage.wait_for(|lineage| lineage.succession.successor.is_some()) => {}
            }
        };
        tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await.map_err(|_| {
            let why = self.view().detail.unwrap_or_else(|| "it lags".to_owned());
            ServiceError::NoLeader(format!(
                "this standby cannot confirm that it has all writes of its primary: {why}"
            ))
        })?;
        if self.raft.lineage().succession.successor.is_some() {
            Err(Rejection::Retired.into())
        } else {
            Ok(())
        }
    }
}
