//! Runs the [monitor](super::monitor): collects its signals, publishes its findings, and starts its actions.
//!
//! It never waits for a disk or a peer, so a tick is late only if the whole process was paused.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use holdfast_core::NodeId;
use holdfast_runtime::awake::{AwakeTime, READ_PERIOD, Reading};
use holdfast_runtime::drain::DrainControl;
use holdfast_runtime::scheduling::next_tick;
use holdfast_runtime::serving::Serving;
use holdfast_storage::space::Fullness;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::HealthProblem;
use super::bad_disk::{self, LatencyWindow};
use super::monitor::{Action, Liveness, Monitor, Signals, Tick};
use super::progress::{LogPositions, Wait, transfer_time};
use crate::disk::disk_report_of;
use crate::replication::network::VOTE_TIMEOUT;
use crate::status::is_quorum;
use crate::{Handle, Role, Status};

/// The interval at which an idle node syncs its log. It has nothing to write then.
const IDLE_SYNC_PERIOD: Duration = Duration::from_secs(1);
/// On a slow disk that interval is this many syncs, so that few writes have to wait behind one.
const IDLE_SYNCS: u32 = 4;
/// The pause after a ping that failed.
const PING_PAUSE: Duration = Duration::from_millis(100);

struct Driver {
    handle: Handle,
    control: DrainControl,
    monitor: Monitor,
    /// The actions and the polls in flight. An action returns itself once it is complete.
    running: FuturesUnordered<BoxFuture<'static, Option<Action>>>,
    /// The sync of an idle log, if one is in flight.
    syncing: FuturesUnordered<BoxFuture<'static, ()>>,
    idle: Wait<u64>,
    latencies: LatencyWindow,
    /// The last result of that window if it was slow, and the time of the next one.
    slow_sync: (Option<Duration>, Instant),
    /// The term and the leader at the last tick.
    leadership: (u64, Option<NodeId>),
    logged: BTreeSet<(NodeId, String)>,
}

impl Handle {
    /// Publishes this node's serving state now, and returns the task that keeps it up to date for the life of the node.
    pub fn monitor_liveness(&self, control: DrainControl) -> BoxFuture<'static, ()> {
        let health = &self.inner.health;
        let mut driver = Driver {
            handle: self.clone(),
            control,
            monitor: Monitor::new(health.timeouts, health.awake_clock.read().awake),
            running: FuturesUnordered::new(),
            syncing: FuturesUnordered::new(),
            idle: Wait::default(),
            latencies: LatencyWindow::default(),
            slow_sync: (None, next_tick(bad_disk::PERIOD)),
            leadership: Default::default(),
            logged: BTreeSet::new(),
        };
        // openraft renews the lease of the last leader at a restart, also if that one has exited meanwhile.
        let handle = self.clone();
        driver.running.push(Box::pin(async move { handle.replace_exited_leader().map(|()| None).await }));
        driver.tick(None);
        Box::pin(driver.run())
    }

    /// Does what the monitor has asked for. Returns `None` if that has timed out.
    async fn perform(self, action: Action) -> Option<Action> {
        match action {
            Action::PingVoters => {
                timeout(self.inner.health.timeouts.quiet_phase, self.ping_quorum()).await.ok()?
            }
            Action::ReplaceSilent(leader) => self.start_fast_failover(leader, "leader is silent").await,
            Action::ReplaceUnfit(leader) => {
                if let Some(vote) = self.suspend_lease(leader).await {
                    self.campaign_against(vote).await;
                }
            }
            Action::ProbeMembers => self.probe_members().await,
        }
        Some(action)
    }

    /// Returns when a quorum has responded.
    async fn ping_quorum(&self) {
        let status = self.status();
        let membership = &status.membership;
        let is_other_voter = |node: NodeId| node != status.node && membership.is_voter(node);
        let mut pings = FuturesUnordered::new();
        for (&node, member) in membership.members.iter().filter(|(node, _)| is_other_voter(**node)) {
            let peer = self.inner.pool.peer(node, &member.peer);
            pings.push(async move {
                while disk_report_of(&peer).await.is_none() {
                    sleep(PING_PAUSE).await;
                }
                node
            });
        }
        let mut reached = BTreeSet::from([status.node]);
        while !is_quorum(&membership.voter_sets, |node| reached.contains(node))
            && let Some(node) = pings.next().await
        {
            reached.insert(node);
        }
    }
}

impl Driver {
    async fn run(mut self) {
        let handle = self.handle.clone();
        let mut status = handle.watch_status();
        let mut withdrawn = handle.watch_withdrawn();
        let mut lineage = handle.watch_lineage();
        let mut completed = None;
        loop {
            let new_leadership = handle.inner.leadership_changed.notified();
            status.mark_unchanged();
            let due = self.tick(completed.take());
            // The status changes fifty times a second under load. Only the end of a fault must not wait for the next tick.
            let is_faulty = handle.liveness().is_quiet || handle.liveness().serving != Serving::Member;
            tokio::select! {
                Some(action) = self.running.next() => completed = action,
                Some(()) = self.syncing.next() => {}
                () = sleep_until(due) => {}
                () = new_leadership => {}
                () = handle.inner.health.changed.notified() => {}
                () = handle.inner.pool.removed(), if !handle.is_removed() && !handle.is_standby() => {}
                Ok(()) = status.changed(), if is_faulty => {}
                Ok(()) = withdrawn.changed() => {}
                Ok(()) = lineage.changed() => {}
            }
        }
    }

    /// Returns the time of the next tick.
    fn tick(&mut self, completed: Option<Action>) -> Instant {
        let status = self.handle.status();
        let Reading { real, awake, .. } = self.handle.inner.health.awake_clock.read();
        let signals = self.observe(&status, real, completed);
        let Tick { liveness, is_in_service, actions, next } = self.monitor.tick(awake, &signals);
        if is_in_service {
            self.handle.note_service();
        }
        self.publish(liveness, &status);
        self.running.extend(actions.into_iter().map(|action| self.handle.clone().perform(action).boxed()));
        if !self.handle.is_standby() {
            self.start_measurements(&status, awake);
            self.log_problems(&status);
        }
        next_tick(READ_PERIOD).min(real + (next - awake))
    }

    fn observe<'a>(&mut self, status: &'a Status, now: Instant, completed: Option<Action>) -> Signals<'a> {
        let handle = &self.handle;
        let health = &handle.inner.health;
        let log = &handle.inner.log;
        let syncs = handle.syncs();
        if self.slow_sync.1 <= now {
            let slow = Duration::from_millis(handle.raft.config().election_timeout_min / 2);
            let fastest = self.latencies.record(syncs.take_fastest(bad_disk::PERIOD));
            self.slow_sync = (fastest.filter(|fastest| slow < *fastest), next_tick(bad_disk::PERIOD));
        }
        let leads = status.role == Role::Leader;
        let disk = handle.disk_report();
        let is_full = Fullness::Spent <= handle.inner.data.space().fullness || handle.is_log_full();
        let role = self.role();
        let mut members = health.members.lock();
        if std::mem::replace(&mut self.leadership, (status.term, status.leader))
            != (status.term, status.leader)
        {
            members.forget_stall(status.leader);
        }
        let is_uploading = Some(now) < *health.uploading_until.lock();
        let leader = status.leader.and_then(|leader| members.get(leader));
        let awaited = leader.filter(|leader| leader.is_response_due && !is_uploading);
        Signals {
            status,
            role,
            quorum_silence: status.quorum_ack_ms().map(Duration::from_millis),
            contact: health.leader_contact.last(now),
            awaited_response: awaited
                .map(|leader| leader.responses + health.forward_responses.load(Ordering::Relaxed)),
            log: LogPositions {
                syncs: syncs.syncs(),
                is_syncing: !self.syncing.is_empty(),
                usual_sync: if leads { Duration::ZERO } else { syncs.typical() },
                last: status.last_log_index,
                flushed: *log.flushed().borrow(),
                committed: status.committed_index,
                applied: handle.applied().index,
                leader_commit: Some(health.leader_commit()),
                leads_quorum: leads,
                transfer_time: if leads {
                    transfer_time(log.db().sizes().largest_after(status.committed_index))
                } else {
                    Duration::ZERO
                },
                awaits_snapshot: handle.incoming_snapshot().is_some(),
                // A large entry is refused earlier.
                is_full: is_full || !disk.has_space,
            },
            votes: [log.vote().unwrap_or_default(), Some(handle.raft.metrics().borrow_watched().vote)],
            disk,
            is_full,
            slow_sync: self.slow_sync.0,
            members: members.conditions(),
            completed,
        }
    }

    fn role(&self) -> Option<Serving> {
        let handle = &self.handle;
        let is_standby = handle.is_standby();
        if handle.is_removed() || (!is_standby && handle.knows_of_its_removal()) {
            Some(Serving::Removed)
        } else if handle.is_withdrawn() {
            Some(Serving::Withdrawn)
        } else if is_standby {
            // The retirement in its state is that of its primary.
            Some(Serving::Standby)
        } else {
            handle.is_retired().then_some(Serving::Retired)
        }
    }

    fn publish(&self, found: Liveness, status: &Status) {
        let handle = &self.handle;
        self.note_quorum_space(status.role == Role::Leader, found.quorum_lacks_space);
        if found == *handle.liveness() {
            return;
        }
        let before = handle.inner.health.liveness.send_replace(found.clone());
        self.control.publish(found.serving);
        if found.has_lost_quorum && !before.has_lost_quorum {
            tracing::warn!("leader lost contact with a quorum; rejecting writes until contact is restored");
            // This follows the new value, which a concurrent proposal checks after it has joined the queue.
            handle.inner.proposer.reject_queued();
        }
        if let Some(leader) = found.unfit_leader.filter(|_| found.unfit_leader != before.unfit_leader) {
            tracing::warn!(%leader, "leader is stalled or does not accept calls; trying to replace it");
        }
        if found.serving == Serving::Removed && before.serving != Serving::Removed {
            tracing::warn!(
                "this node was permanently removed from the cluster, or a recovery has replaced that cluster; it no \
                 longer serves requests and can be stopped"
            );
        }
        handle.update_election_timer();
    }

    /// Syncs an idle log, and polls the members that are due. Both show faults that no request has met yet.
    fn start_measurements(&mut self, status: &Status, now: AwakeTime) {
        let handle = &self.handle;
        let syncs = handle.syncs();
        let usual = (syncs.typical() * IDLE_SYNCS).clamp(IDLE_SYNC_PERIOD, VOTE_TIMEOUT);
        // Only a fast sync brings a stalled node back.
        let period = if handle.stall().is_some() { IDLE_SYNC_PERIOD } else { usual };
        let is_idle = status.last_log_index.is_some() && self.syncing.is_empty();
        if period <= self.idle.measure(now, is_idle, syncs.syncs()) + READ_PERIOD {
            let log = handle.inner.log.clone();
            // A failed sync stops the node.
            self.syncing.push(Box::pin(async move { drop(log.wait_synced().await) }));
        }
        let is_member = status.membership.members.contains_key(&status.node) && !handle.is_removed();
        for poll in handle.inner.health.members.lock().take_due(now, status, is_member) {
            let handle = handle.clone();
            self.running.push(Box::pin(async move { handle.poll_member(poll).map(|()| None).await }));
        }
    }

    fn note_quorum_space(&self, leads: bool, is_full: bool) {
        if self.handle.set_others_full(leads && is_full) == is_full || !leads {
            return;
        }
        if is_full {
            tracing::warn!(
                "too many voters have full disks to form a quorum; rejecting writes that add data"
            );
        } else {
            tracing::info!("a quorum of voters has free disk space again");
        }
    }

    /// Logs each problem when it begins and when it ends.
    fn log_problems(&mut self, status: &Status) {
        let name = |node| status.membership.members.get(&node).map_or("unknown", |member| &member.name);
        let mut ended = std::mem::take(&mut self.logged);
        for HealthProblem { node, cause, detail } in self.handle.problems() {
            let key = (node, cause);
            if !ended.remove(&key) {
                tracing::warn!(%node, cause = key.1, "member {} {detail}", name(node));
            }
            self.logged.insert(key);
        }
        for (node, cause) in ended {
            tracing::info!(%node, cause, "a problem of member {} is no longer reported", name(node));
        }
    }
}
