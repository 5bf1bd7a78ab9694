//! The last round of a run: the standby takes over, while clients write and hold locks on the primary.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::Context;
use holdfast_api::client::{Client, LockGuard, WriteOptions};
use holdfast_api::operating::{OperatingChange, OperatingRequest};
use holdfast_api::query::ReadQuery;
use holdfast_api::succession::{SwitchCheck, SwitchoverRequest};
use rand::random_bool;
use serde_json::json;
use tokio::time::sleep;

use super::faults::{Fault, FaultKind};
use super::liveness::eventually;
use super::standby::{check_catches_up, true_time};
use crate::cluster::Cluster;
use crate::coverage::Goal;
use crate::expectation::Expectation;
use crate::model::model;
use crate::os::{self, CLIENTS, STANDBY, ms, secs};
use crate::settings::{pick, random_ms};
use crate::workloads::{NAMESPACE, request, unique_id};

const LOCK: &str = "across-regions";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Primary {
    /// The promotion is planned.
    Retired,
    /// The promotion is forced, and no client reaches the primary.
    CutOff,
    /// The promotion is forced, and only fencing tokens protect a resource.
    Running,
}

pub(super) async fn run(cluster: &'static Cluster) {
    Expectation::Nothing.begin();
    check_catches_up(cluster).await;
    let primary =
        pick(&[Primary::Retired, Primary::Retired, Primary::CutOff, Primary::CutOff, Primary::Running]);
    tracing::info!("PROMOTION with a primary that is {primary:?}");
    let old = cluster.client_builder(cluster.hosts()).deadline(secs(3)).build().expect("valid endpoints");
    let both = cluster.client_builder(cluster.hosts().chain([STANDBY])).build().expect("valid endpoints");
    let ttl = secs(pick(&[6, 15, 40]));
    let holder = eventually("the holder's lock", secs(30), async || {
        Ok(both.lock(NAMESPACE, LOCK).ttl(ttl).acquire().await?)
    })
    .await;

    let written = RefCell::default();
    let (complete, _faults) = tokio::select! {
        promoted = switch(cluster, &old, primary) => promoted,
        never = write(&old, &written) => never,
        never = renew(&old) => never,
    };
    let new = cluster.client_of(STANDBY);
    eventually("the successor's start", secs(30), async || {
        Ok(new.get_namespace(NAMESPACE, &ReadQuery::default()).await?)
    })
    .await;
    check_writes(&new, complete, written.take()).await;
    check_lock(cluster, &new, primary, holder).await;
    check_tokens(&old, &new).await;
}

/// Writes new keys, and records when each was acknowledged.
async fn write<T>(client: &Client, written: &RefCell<Vec<(String, Duration)>>) -> T {
    loop {
        let key = unique_id("switch/key");
        if client.put_config(NAMESPACE, &key, "", "text/plain", &WriteOptions::default()).await.is_ok() {
            written.borrow_mut().push((key, os::now()));
        }
        sleep(random_ms(1..60)).await;
    }
}

/// The successor's first TTL covers no keepalive that was sent after the retirement.
async fn renew<T>(client: &Client) -> T {
    let id = unique_id("session");
    let session = request(json!({ "ttl_ms": 5_000 }));
    eventually("a session", secs(30), async || Ok(client.put_session(&id, &session).await?)).await;
    loop {
        let sent = os::now();
        if client.keepalive(&id).await.is_ok() {
            let retired_at = model().retired_at;
            check!(
                "retirement",
                retired_at.is_none_or(|at| sent < at),
                "a session was renewed after {retired_at:?}"
            );
        }
        sleep(random_ms(5..40)).await;
    }
}

/// Returns the time before which no acknowledged write may be lost, and the faults that must last.
async fn switch(cluster: &'static Cluster, old: &Client, primary: Primary) -> (Duration, Vec<Fault>) {
    sleep(random_ms(500..3_000)).await;
    let mut faults = Vec::new();
    if primary == Primary::Retired {
        retire(cluster, old).await;
    } else {
        faults.push(Fault::begin(cluster, FaultKind::Partition, vec![STANDBY]));
        let _outage = random_bool(0.3).then(|| Fault::begin(cluster, FaultKind::PowerCut, vec![STANDBY]));
        sleep(random_ms(0..3_000)).await;
    }
    if primary == Primary::CutOff {
        faults.push(Fault::cut(
            cluster,
            &Vec::from_iter(cluster.hosts().flat_map(|host| [(CLIENTS, host), (host, CLIENTS)])),
        ));
    }

    let is_planned = primary == Primary::Retired;
    let mut request = SwitchoverRequest::default();
    if !is_planned {
        request.force = true;
        request.ignore.push(SwitchCheck::Primary);
    }
    let standby = cluster.client_of(STANDBY).with_deadline(secs(20)).with_attempt_timeout(secs(20));
    model().successor = Some(STANDBY);
    let switched =
        eventually("the switch", secs(60), async || Ok(standby.switch_over(&request).await?)).await;
    let reported = switched.value.complete_as_of.as_deref().map(true_time);
    (if is_planned { os::now() } else { reported.unwrap_or_default() }, faults)
}

async fn retire(cluster: &'static Cluster, old: &Client) {
    let id = eventually("the cluster's ID", secs(30), async || {
        old.cluster().await?.value.cluster_id.context("it has none")
    })
    .await;
    let change = async |change: OperatingChange| {
        let request = OperatingRequest::new(id.clone(), change);
        eventually("a change of the operating state", secs(60), async || {
            Ok(old.change_operating_state(&request).await?)
        })
        .await
    };
    change(OperatingChange::EndQuietPeriod).await;
    if random_bool(0.3) {
        change(OperatingChange::Retire).await;
        sleep(random_ms(0..1_000)).await;
        change(OperatingChange::Resume).await;
    }
    let kind = pick(&[None, Some(FaultKind::HungDisk), Some(FaultKind::HungDisk), Some(FaultKind::Kill)]);
    let disturb = async {
        let Some(kind) = kind else { return };
        sleep(if kind == FaultKind::Kill { random_ms(0..10) } else { ms(0) }).await;
        let leader = model().log.leader();
        let _fault = Fault::begin(cluster, kind, vec![leader]);
        sleep(random_ms(200..2_000)).await;
    };
    tokio::join!(disturb, change(OperatingChange::Retire));
}

async fn check_writes(new: &Client, complete: Duration, written: Vec<(String, Duration)>) {
    for (key, acknowledged) in written {
        let is_there = new.get_config(NAMESPACE, &key, &ReadQuery::default()).await.is_ok();
        check!(
            "standby",
            is_there || complete <= acknowledged,
            "{key} is lost, though it was acknowledged before {complete:?}"
        );
        Goal::WriteLostInForcedPromotion.reach_if(!is_there);
    }
}

/// Asks the successor for the holder's lock until that is lost, or has outlasted the switch.
async fn check_lock(cluster: &Cluster, new: &Client, primary: Primary, holder: LockGuard) {
    let until = os::now() + secs(50);
    let contender = new.with_deadline(secs(1));
    while os::now() < until {
        if let Ok(guard) = contender.lock(NAMESPACE, LOCK).wait(Duration::ZERO).acquire().await {
            let must_exclude = primary != Primary::Running && cluster.settings.has_accurate_clocks();
            check!(
                "exclusion",
                !(must_exclude && holder.is_held()),
                "the holders of both clusters have {LOCK}"
            );
            check!("L2", holder.fencing_token() < guard.fencing_token(), "the successor's token is lower");
            return;
        }
        sleep(random_ms(200..1_000)).await;
    }
    check!(
        "liveness",
        primary == Primary::Retired && holder.is_held(),
        "the successor does not grant {LOCK}"
    );
    Goal::LockKeptInSwitchover.reach();
}

async fn check_tokens(old: &Client, new: &Client) {
    // A primary that keeps running issues further revisions.
    let _ = old.put_config(NAMESPACE, "switch/last", "", "text/plain", &WriteOptions::default()).await;
    let guard =
        eventually("a lock", secs(60), async || Ok(new.lock(NAMESPACE, unique_id("lock")).acquire().await?))
            .await;
    let last = model().revision;
    let token = guard.fencing_token();
    check!(
        "L2",
        last < token,
        "the successor has issued the token {token}, and the old primary is at revision {last}"
    );
}
