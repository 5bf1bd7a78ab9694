//! One run: a cluster under load goes through rounds of faults, and must recover fully after each.
//!
//! A *storm* overlaps any faults, so it tests safety and recovery. An *incident* is one fault on a healthy cluster, for which
//! the service that clients keep is known and checked.

mod encryption;
mod faults;
mod incidents;
mod liveness;
mod members;
mod promotion;
mod regions;
mod standby;

use std::time::Duration;

use rand::seq::IndexedRandom;
use rand::{random_bool, random_range};
use strum::VariantArray;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::faults::Fault;
use self::faults::FaultKind::{self, *};
use self::liveness::{check_quorum_serves, converge};
use crate::cluster::Cluster;
use crate::expectation::Expectation;
use crate::model::{self, model};
use crate::os::{self, HostId, secs};
use crate::settings::{Feature, Focus, Settings, pick, random_ms};
use crate::workloads::{self, LOAD, Load};

/// No round begins after this time.
const RUN_TIME: Duration = secs(50);

pub fn run(seed: u64, focus: Option<Focus>) -> ! {
    crate::globals::prepare();
    holdfast_raft::probe::observe(model::observe);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("start a runtime");
    let tasks = LocalSet::new();
    let settings = focus.map_or_else(|| Settings::random(seed), |focus| Settings::focused(seed, focus));
    tasks.block_on(&runtime, run_rounds(settings));
    crate::report::finish(None)
}

async fn run_rounds(settings: Settings) {
    tracing::info!("{settings:?}");
    model().log.retained_bytes = 7 * settings.snapshot_bytes;
    let cluster = Cluster::start(settings);
    let crash_early = async {
        for _ in 0..pick(&[0, 0, 0, 3]) {
            let victim = aim(random_ms(0..200)).await.unwrap_or(1);
            Fault::begin(cluster, pick(&[Kill, PowerCut]), vec![victim]);
        }
    };
    tokio::join!(members::bootstrap(cluster), crash_early);
    let clients = workloads::start(cluster).await;
    let standby = cluster.settings.has(Feature::Standby).then(|| standby::observe(cluster));
    let stop = CancellationToken::new();
    let history = cluster
        .settings
        .has(Feature::History)
        .then(|| tokio::task::spawn_local(workloads::record_history(cluster, stop.clone())));
    if cluster.settings.is_complete {
        incidents::full_disk_of_new_leader(cluster).await;
        incidents::crash_during_recovery(cluster).await;
    }
    let is_for_promotion =
        matches!(cluster.settings.focus, Some(Focus::Promotion | Focus::Regions | Focus::Restores));
    while os::now() < RUN_TIME && !is_for_promotion {
        recover(cluster).await;
        LOAD.set(pick(&[Load::Quiet, Load::Normal, Load::Normal, Load::Busy]));
        tracing::info!("the load is {:?}", LOAD.get());
        // Longer than the periods of idle connections and of the clock tick.
        let is_long = LOAD.get() == Load::Quiet && random_bool(0.1);
        sleep(if is_long { secs(130) } else { random_ms(2_100..4_000) }).await;
        model().locks.check_no_idle_waiter(os::now() - secs(2));
        match random_range(0..16) {
            _ if cluster.settings.focus.is_some() => incidents::on_all_nodes(cluster).await,
            0..5 => storm(cluster).await,
            5..8 if cluster.settings.has(Feature::Encryption) => storm(cluster).await,
            5..9 => incidents::on_one_node(cluster).await,
            9..12 => incidents::on_all_nodes(cluster).await,
            12 => incidents::partial_connectivity(cluster).await,
            13 => incidents::late_messages(cluster).await,
            14 => incidents::failed_transfer(cluster).await,
            _ => incidents::resize(cluster).await,
        }
    }
    recover(cluster).await;
    drop(clients);
    stop.cancel();
    futures_util::future::join_all(history).await;
    liveness::check_all_expires().await;
    if cluster.settings.has(Feature::Releases) {
        Expectation::Leases.begin();
        let change_leader = async {
            sleep(random_ms(2_000..20_000)).await;
            members::transfer_and_back(cluster).await;
        };
        tokio::join!(workloads::check_rollouts_end(cluster), change_leader);
    }
    if cluster.settings.has(Feature::Encryption) {
        encryption::check_rotation_ends(cluster).await;
    }
    let Some(observer) = standby else { return };
    match cluster.settings.focus.or_else(|| pick(&[None, Some(Focus::Promotion), Some(Focus::Regions)])) {
        Some(Focus::Promotion) => promotion::run(cluster).await,
        Some(Focus::Regions | Focus::Restores) => {
            drop(observer);
            regions::run(cluster).await;
        }
        _ => {}
    }
}

async fn recover(cluster: &Cluster) {
    if LOAD.get() == Load::Busy {
        LOAD.set(Load::Normal);
    }
    converge(cluster).await;
    encryption::remove_old_keys(cluster).await;
    if cluster.settings.has(Feature::Standby) {
        standby::check_catches_up(cluster).await;
    }
    os::with(os::Kernel::reset_stale_connections);
    sleep(secs(2)).await;
    Expectation::Prompt.begin();
}

fn random_victim(cluster: &Cluster) -> HostId {
    if random_bool(0.5) { model().log.leader() } else { random_range(cluster.hosts()) }
}

/// Waits for this long, or sometimes only until a node is at a delicate step, which it then returns.
async fn aim(time: Duration) -> Option<HostId> {
    let until = os::now() + time;
    model().log.in_transition = None;
    os::with(|kernel| kernel.changing_files = None);
    sleep(if random_bool(0.4) { time } else { Duration::ZERO }).await;
    while os::now() < until {
        sleep(os::ms(2)).await;
        let mut model = model();
        if let Some(host) = model
            .log
            .in_transition
            .take()
            .or_else(|| os::with(|kernel| kernel.changing_files))
            .or_else(|| model.locks.is_expiry_near().then(|| model.log.leader()))
        {
            return Some(host);
        }
    }
    None
}

async fn storm(cluster: &'static Cluster) {
    Expectation::Nothing.begin();
    let mut kinds =
        Vec::from_iter(FaultKind::VARIANTS.sample(&mut rand::rng(), random_range(1..=5)).copied());
    kinds.push(pick(&[Kill, Stop, PowerCut, PowerCut, Pause, Partition, HeldMessages]));
    let mut faults = Vec::new();
    let mut operations = JoinSet::new();
    let gap_ms = pick(&[300, 1_500, 4_000]);
    let operations_share = pick(&[0.0, 0.3, 0.6]);
    tracing::info!("STORM of {kinds:?}");
    if cluster.settings.has(Feature::Encryption) {
        operations.spawn_local(encryption::add_key(cluster));
    }
    for _ in 0..random_range(6..24) {
        if random_bool(operations_share) {
            operations.spawn_local(operate(cluster));
        }
        let target = aim(random_ms(0..gap_ms)).await;
        if random_range(0..3) < faults.len() {
            faults.remove(random_range(0..faults.len()));
            continue;
        }
        let kind = pick(&kinds);
        let hits_standby = cluster.settings.has(Feature::Standby) && random_bool(0.25);
        let victim = target.or(hits_standby.then_some(os::STANDBY)).unwrap_or_else(|| random_victim(cluster));
        // The time that a standby reports is by its own clock.
        if (kind, victim) == (WallClockJump, os::STANDBY) {
            continue;
        }
        let victims = if random_bool(0.15) { cluster.hosts().collect() } else { vec![victim] };
        // Otherwise a power cut would rarely find anything unsynced.
        let hang =
            (kind == PowerCut && random_bool(0.5)).then(|| Fault::begin(cluster, HungDisk, victims.clone()));
        if hang.is_some() {
            sleep(random_ms(0..1_000)).await;
        }
        faults.push(Fault::begin(cluster, kind, victims));
    }
    operations.join_all().await;
    // Heal a quorum, and leave the faults of the other nodes.
    let mut impaired = Vec::new();
    faults.retain(|fault| {
        let stays = fault.kind.is_tolerated()
            && model().log.has_quorum_without(&[&impaired[..], &fault.victims].concat());
        impaired.extend(fault.victims.iter().filter(|_| stays));
        stays
    });
    check_quorum_serves(cluster).await;
    if !faults.is_empty() {
        sleep(random_ms(0..8_000)).await;
        check_quorum_serves(cluster).await;
    }
}

async fn operate(cluster: &'static Cluster) {
    match random_range(0..8) {
        0 => drop(members::rebuild(cluster).await),
        1..4 => members::change_membership(cluster).await,
        _ => members::transfer_and_back(cluster).await,
    }
}
