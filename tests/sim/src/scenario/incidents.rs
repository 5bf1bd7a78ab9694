//! Single faults and changes on a healthy cluster, with the service that clients must keep during each.

use anyhow::Context;
use rand::seq::IndexedRandom;
use rand::{random_bool, random_range};
use strum::VariantArray;
use tokio::time::sleep;

use super::faults::Fault;
use super::faults::FaultKind::{self, *};
use super::liveness::{self, check_quorum_serves};
use super::members;
use crate::cluster::Cluster;
use crate::coverage::Goal;
use crate::expectation::Expectation;
use crate::model::model;
use crate::os::{self, HostId, ms, secs};
use crate::settings::{Feature, Focus, pick, random_ms};
use crate::workloads;

pub async fn on_one_node(cluster: &'static Cluster) {
    let kind = if random_bool(0.4) {
        pick(FaultKind::VARIANTS)
    } else {
        pick(&[HungDisk, HungDisk, SlowDisk, FullDisk, Unreachable, BlackHole])
    };
    let leader = model().log.leader();
    let victim = if kind == BlackHole && random_bool(0.7) {
        leader
    } else if random_bool(0.85) {
        pick(&model().log.voters())
    } else {
        random_range(cluster.hosts())
    };
    on_node(cluster, kind, victim).await;
}

async fn on_leader(cluster: &'static Cluster, kind: FaultKind) {
    let leader = model().log.leader();
    on_node(cluster, kind, leader).await;
}

async fn on_follower(cluster: &'static Cluster, kind: FaultKind) {
    let leader = model().log.leader();
    let follower = model().log.voters().into_iter().find(|host| *host != leader);
    on_node(cluster, kind, follower.unwrap_or(leader)).await;
}

async fn on_node(cluster: &'static Cluster, kind: FaultKind, victim: HostId) {
    let leader = model().log.leader();
    if !kind.is_tolerated() || !model().log.has_quorum_without(&[victim]) {
        return resize(cluster).await;
    }
    Expectation::Leases.begin();
    let fault = Fault::begin(cluster, kind, vec![victim]);
    if victim == leader && ms(300) <= fault.sync_time().start {
        liveness::longest_write_gap(cluster, secs(13)).await;
        check!("liveness", model().log.leader() != leader, "n{leader} still leads with its slow disk");
    }
    check_quorum_serves(cluster).await;
    sleep(random_ms(4_000..10_000)).await;
    check!(
        "stability",
        victim == leader || model().log.leader() == leader,
        "the follower n{victim} caused an election"
    );
    if kind == Unreachable && victim != leader {
        liveness::check_forwarding(cluster, victim).await;
    }
    // No change that the cluster accepts may make it depend on the faulty node.
    if matches!(kind, HungDisk | FullDisk | Kill | Pause | Partition) {
        members::change_membership(cluster).await;
    }
    check_quorum_serves(cluster).await;
}

pub async fn on_all_nodes(cluster: &'static Cluster) {
    let (kind, expectation) = pick(&[
        (SlowDisk, Expectation::Leases),
        (SlowDisk, Expectation::Leases),
        (HungDisk, Expectation::Leases),
        (HungDisk, Expectation::Leases),
        (FullDisk, Expectation::Leases),
        (SlowLinks, Expectation::Leases),
        (pick(&[GossipLoss, WallClockJump]), Expectation::Prompt),
    ]);
    let has_slow_schema = cluster.settings.has(Feature::Schemas) && random_bool(0.3);
    let focus = cluster.settings.focus.or(has_slow_schema.then_some(Focus::SlowValidation));
    let (kind, expectation) = match focus {
        Some(Focus::SlowElection) => (SlowDisk, Expectation::Leases),
        Some(Focus::HungDisks) => (HungDisk, Expectation::Leases),
        Some(Focus::SlowValidation) => (SlowValidation, Expectation::PromptLocks),
        Some(Focus::FullDisks) => (FullDisk, Expectation::Leases),
        Some(Focus::FailedTransfer) => return failed_transfer(cluster).await,
        Some(Focus::SlowJoin) => return resize(cluster).await,
        Some(Focus::UnreachableFollower) => return on_follower(cluster, Unreachable).await,
        Some(Focus::HungFollower) => return on_follower(cluster, HungDisk).await,
        Some(Focus::HungLeader) => return on_leader(cluster, HungDisk).await,
        Some(Focus::StarvedLeader) => return on_leader(cluster, BlackHole).await,
        Some(Focus::DeafLeader) => return deaf_leader(cluster).await,
        Some(Focus::RestartedFollower) => return on_follower(cluster, Stop).await,
        Some(Focus::LateMessages) => return late_messages(cluster).await,
        Some(Focus::StoppedForwarder) => return stopped_forwarder(cluster).await,
        Some(Focus::Promotion | Focus::Regions | Focus::Restores) => return,
        None => (kind, expectation),
    };
    // The fault is most dangerous while an expiry is on its way through the log.
    let until = os::now() + secs(4);
    while os::now() < until && !model().locks.is_expiry_near() {
        sleep(ms(2)).await;
    }
    expectation.begin();
    let fault = Fault::begin(cluster, kind, cluster.hosts().collect());
    for _ in 0..random_range(2..8) {
        sleep(secs(3)).await;
        if kind == SlowValidation {
            workloads::start_session_behind_writes(cluster).await;
        }
        let ready =
            futures_util::future::join_all(cluster.hosts().map(|host| liveness::is_ready(cluster, host)))
                .await;
        check!("readiness", ready.contains(&true), "no node is ready, although all have the same fault");
    }
    let leader = model().log.leader();
    if !matches!(kind, HungDisk | FullDisk)
        && model().log.has_quorum_without(&[leader])
        && (focus == Some(Focus::SlowElection) || random_bool(0.4))
    {
        Expectation::Nothing.begin();
        let _crash = Fault::begin(cluster, pick(&[Kill, PowerCut]), vec![leader]);
        let is_replaced = async || {
            (model().log.leader() != leader).then_some(()).context("no other leader has committed an entry")
        };
        // Syncs of about equal length are predictable, so two terms must be enough.
        let syncs = if focus == Some(Focus::SlowElection) { 12 } else { 20 };
        liveness::eventually("an election", secs(5) + syncs * fault.sync_time().end, is_replaced).await;
    }
}

/// Delivers messages to a leader only after it has lost and regained its leadership.
pub async fn late_messages(cluster: &'static Cluster) {
    Expectation::Nothing.begin();
    for _ in 0..3 {
        let leader = model().log.leader();
        let late = Fault::begin(cluster, HeldMessages, vec![leader]);
        tokio::join!(workloads::claim_at_once(cluster), async {
            sleep(random_ms(0..300)).await;
            members::transfer_and_back(cluster).await;
        });
        sleep(random_ms(0..1_500)).await;
        drop(late);
        sleep(ms(300)).await;
    }
}

async fn stopped_forwarder(cluster: &'static Cluster) {
    let leader = model().log.leader();
    let Some(follower) = model().log.voters().into_iter().find(|host| *host != leader) else { return };
    Expectation::Nothing.begin();
    let _cut = Fault::cut(cluster, &[(leader, follower)]);
    tokio::join!(workloads::claim_at_once(cluster), async {
        sleep(random_ms(0..300)).await;
        let _stop = Fault::begin(cluster, Stop, vec![follower]);
        sleep(secs(8)).await;
    });
}

pub async fn resize(cluster: &Cluster) {
    Expectation::Capacity.begin();
    let (gap, ()) =
        tokio::join!(liveness::longest_write_gap(cluster, secs(8)), members::change_membership(cluster));
    check!("liveness", gap < secs(1), "a membership change stopped all writes for {gap:?}");
    check_quorum_serves(cluster).await;
}

/// Cuts random directions of links. A quorum stays fully connected, or one node keeps its links to all others.
pub async fn partial_connectivity(cluster: &'static Cluster) {
    let hosts = Vec::from_iter(cluster.hosts());
    let voters = model().log.voters();
    let leader = model().log.leader();
    let quorum = Vec::from_iter(voters.sample(&mut rand::rng(), voters.len() / 2 + 1).copied());
    let is_star = random_bool(0.3);
    let share = pick(&[0.2, 0.5, 1.0]);
    let is_kept = |from, to| {
        if is_star { [from, to].contains(&quorum[0]) } else { quorum.contains(&from) && quorum.contains(&to) }
    };
    let directions = hosts.iter().flat_map(|from| hosts.iter().map(move |to| (*from, *to)));
    let cuts = Vec::from_iter(
        directions.filter(|(from, to)| from != to && !is_kept(*from, *to) && random_bool(share)),
    );
    let is_cut = |host: &HostId| cuts.contains(&(leader, *host)) || cuts.contains(&(*host, leader));
    let keeps_quorum = model().log.has_quorum_without(&Vec::from_iter(cluster.hosts().filter(is_cut)));
    Expectation::Nothing.begin();
    let _fault = Fault::cut(cluster, &cuts);
    let gap = liveness::longest_write_gap(cluster, random_ms(4_000..9_000)).await;
    check!(
        "liveness",
        gap < ms(if is_star { 3_300 } else { 2_500 }),
        "no write was acknowledged for {gap:?}"
    );
    check!(
        "stability",
        !keeps_quorum || model().log.leader() == leader,
        "n{leader} was replaced although it had a quorum"
    );
    check_quorum_serves(cluster).await;
}

/// Cuts all links of the leader but one direction. That delays the election, so requests on the other nodes wait for it.
async fn deaf_leader(cluster: &'static Cluster) {
    let leader = model().log.leader();
    let mut followers = model().log.voters();
    followers.retain(|host| *host != leader);
    let others = cluster.hosts().filter(|host| *host != leader);
    let mut cuts = Vec::from_iter(others.flat_map(|host| [(host, leader), (leader, host)]));
    cuts.retain(|cut| *cut != (leader, followers[0]));
    Expectation::Nothing.begin();
    // After a gap in the heartbeats, followers wait for the whole lease.
    let gap = Fault::begin(cluster, Pause, vec![leader]);
    sleep(ms(350)).await;
    drop(gap);
    sleep(ms(500)).await;
    let _fault = Fault::cut(cluster, &cuts);
    liveness::check_waiting_writes_resume(cluster, followers[1]).await;
    check_quorum_serves(cluster).await;
}

/// Kills a node that has unsynced entries, and cuts its power after more and more of the syncs of its restart.
pub async fn crash_during_recovery(cluster: &'static Cluster) {
    Expectation::Nothing.begin();
    for step in 0..16 {
        let victim = vec![pick(&model().log.voters())];
        let hang = Fault::begin(cluster, HungDisk, victim.clone());
        let _ = tokio::time::timeout(ms(50), liveness::longest_write_gap(cluster, ms(50))).await;
        drop((Fault::begin(cluster, Kill, victim.clone()), hang));
        sleep(cluster.settings.sync_time.end * step / 4).await;
        Fault::begin(cluster, PowerCut, victim);
        sleep(ms(700)).await;
    }
}

/// Fills the disk of a leader that has just been elected.
pub async fn full_disk_of_new_leader(cluster: &'static Cluster) {
    members::transfer_and_back(cluster).await;
    sleep(ms(200)).await;
    let leader = model().log.leader();
    if model().log.has_quorum_without(&[leader]) {
        let _full = Fault::begin(cluster, FullDisk, vec![leader]);
        let is_replaced =
            async || (model().log.leader() != leader).then_some(()).context("the full node leads");
        liveness::eventually("a leadership transfer", secs(6), is_replaced).await;
    }
}

/// The successor of a leader dies during the transfer. Then a voter returns whose log that leader has never seen.
pub async fn failed_transfer(cluster: &'static Cluster) {
    let successor = model().log.leader();
    let mut others = model().log.voters();
    others.retain(|host| *host != successor);
    let [leader, behind] = others[..] else { return resize(cluster).await };
    Expectation::Nothing.begin();
    let absence = Fault::begin(cluster, Kill, vec![behind]);
    check_quorum_serves(cluster).await;
    members::transfer_to(cluster, leader).await;
    check_quorum_serves(cluster).await;
    // It cannot save its vote, so it dies before it asks for any.
    let _hang = Fault::begin(cluster, HungDisk, vec![successor]);
    let die = async {
        sleep(random_ms(50..1_000)).await;
        Fault::begin(cluster, Kill, vec![successor])
    };
    let (_death, ()) = tokio::join!(die, members::transfer_to(cluster, successor));
    Goal::SuccessorDied.reach();
    drop(absence);
    check_quorum_serves(cluster).await;
}
