//! Rollouts to a fleet of pods that are replaced meanwhile. A bad release makes them crash, hang or restart.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::releases::ReleaseStatus;
use rand::random_bool;
use serde_json::json;
use strum::VariantArray;
use tokio::time::sleep;

use super::{Actor, JSON, NAMESPACE, request, unique_id};
use crate::cluster::Cluster;
use crate::coverage::Goal;
use crate::expectation::Expectation;
use crate::os::{self, secs};
use crate::settings::{pick, random_ms};

const PODS: usize = 4;
const PAUSE: Duration = secs(6);
const DEADLINE: Duration = secs(120);

/// The effect of the second release on a pod, within 2 s.
#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray)]
enum Harm {
    CrashAtOnce,
    Crash,
    CrashAndRestart,
    ExitAndRestart,
    HangInReload,
    HangLater,
}

struct Fleet<'a> {
    client: &'a Client,
    prefix: String,
    harm: Option<Harm>,
    /// Whether the rollout has been started, from when on each pod is replaced once.
    is_rolling: Cell<bool>,
    /// The pods from before the rollout that have received its release.
    reached: RefCell<BTreeSet<String>>,
}

/// Runs one rollout under whatever faults there are.
pub(super) async fn roll_out(actor: &Actor) -> Option<()> {
    run(&actor.client, random_bool(0.6).then(|| pick(Harm::VARIANTS))).await.map(drop)
}

/// Runs a good and a bad rollout to their ends. The cluster must be healthy, but may change its leader.
pub async fn check_rollouts_end(cluster: &'static Cluster) {
    let client = cluster.client_builder(cluster.hosts()).deadline(secs(30)).build().expect("valid endpoints");
    let (good, _) = tokio::join!(run(&client, None), run(&client, Some(pick(Harm::VARIANTS))));
    let reason = good.and_then(|status| status.withdrawn_because);
    check!("rollout", reason.is_none(), "a good release was withdrawn: {reason:?}");
}

async fn run(client: &Client, harm: Option<Harm>) -> Option<ReleaseStatus> {
    let fleet = Fleet {
        client,
        prefix: format!("{}/", unique_id("fleet")),
        harm,
        is_rolling: Cell::new(false),
        reached: RefCell::default(),
    };
    let key = format!("{}mode", fleet.prefix);
    client.put_config(NAMESPACE, &key, r#"{"ok":true}"#, JSON, &WriteOptions::default()).await.ok()?;
    for name in ["old", "new"] {
        client
            .create_release(NAMESPACE, &request(json!({ "prefixes": [&fleet.prefix], "name": name })))
            .await
            .ok()?;
    }
    client
        .change_rollout(NAMESPACE, &request(json!({ "prefix": fleet.prefix, "release": "old" })))
        .await
        .ok()?;
    tokio::select! {
        status = fleet.observe() => status,
        _ = join_all((0..PODS).map(|_| fleet.run_pod())) => None,
    }
}

impl Fleet<'_> {
    async fn observe(&self) -> Option<ReleaseStatus> {
        sleep(secs(2)).await;
        let listed = self.client.release_status(NAMESPACE, &self.prefix).await.ok()?.value.consumers.len();
        let percent: usize = pick(&[25, 50]);
        let is_manual = random_bool(0.2);
        let start = json!({
            "manual": is_manual,
            "prefix": self.prefix,
            "steps": [{ "percent": percent }],
            "pause_ms": PAUSE.as_millis(),
            "deadline_ms": DEADLINE.as_millis(),
        });
        self.client.change_rollout(NAMESPACE, &request(start)).await.ok()?;
        self.is_rolling.set(true);
        let began = os::now();
        loop {
            sleep(secs(1)).await;
            let is_overdue =
                began + 3 * DEADLINE < os::now() && Expectation::Leases.has_held_for(3 * DEADLINE);
            check!("rollout", !is_overdue, "the rollout of {} does not end", self.prefix);
            let Ok(status) = self.client.release_status(NAMESPACE, &self.prefix).await else { continue };
            let status = status.value;
            let is_current = status.current.as_deref() == Some("new");
            let has_passed = is_current || status.rollout.as_ref().is_some_and(|rollout| rollout.begun > 1);
            check!(
                "rollout",
                !has_passed || self.harm.is_none(),
                "{:?} passed its first step: {status:?}",
                self.harm
            );
            // The leader must take a pod that it could not hear before the rollout for a new one.
            let reached = self.reached.borrow().len();
            let is_bounded = self.harm.is_none() || listed < PODS || reached <= PODS * percent / 100 + 1;
            check!("rollout", is_bounded, "{:?} reached {reached} pods in a step of {percent}%", self.harm);
            if status.rollout.as_ref().is_some_and(|rollout| rollout.awaits_continue) {
                let go_on = request(json!({ "prefix": self.prefix, "action": "continue" }));
                // The next round repeats it if necessary.
                drop(self.client.change_rollout(NAMESPACE, &go_on).await);
            }
            if status.rollout.is_none() {
                Goal::GoodReleaseCompleted.reach_if(is_current);
                Goal::BadReleaseWithdrawn.reach_if(self.harm.is_some());
                return Some(status);
            }
        }
    }

    async fn run_pod(&self) {
        let replacement = async {
            while !self.is_rolling.get() {
                sleep(secs(1)).await;
            }
            sleep(random_ms(0..25_000)).await;
        };
        self.run_until(replacement).await;
        self.run_until(pending()).await;
    }

    /// Runs the processes of one pod, until it is stopped in order.
    async fn run_until(&self, stop: impl Future<Output = ()>) {
        let name = unique_id("pod");
        let is_elder = !self.is_rolling.get();
        let mut stop = std::pin::pin!(stop);
        loop {
            let is_hung = Arc::new(AtomicBool::new(false));
            let checked = Arc::clone(&is_hung);
            let health = move || {
                let is_hung = checked.load(Relaxed);
                async move { if is_hung { pending().await } else { Ok::<_, String>(()) } }
            };
            let source = self.client.config(NAMESPACE, [&self.prefix]).released(true).name(&name);
            let mut follower = source.health(health).health_failures(2).follow();
            let live = async {
                loop {
                    let Ok(config) = follower.next().await else { continue };
                    let harm = self.harm.filter(|_| config.release.as_deref() == Some("new"));
                    self.reached.borrow_mut().extend(harm.filter(|_| is_elder).map(|_| name.clone()));
                    if !matches!(harm, Some(Harm::CrashAtOnce | Harm::HangInReload)) {
                        follower.applied(&config).await.expect("there is no cache");
                        sleep(random_ms(0..2_000)).await;
                    }
                    is_hung.store(harm == Some(Harm::HangLater), Relaxed);
                    match harm {
                        None | Some(Harm::HangLater) => {}
                        Some(Harm::HangInReload) => pending().await,
                        Some(harm) => return harm,
                    }
                }
            };
            tokio::select! {
                () = &mut stop => return drop(follower.finish().await),
                harm = live => {
                    if harm == Harm::ExitAndRestart {
                        follower.finish().await;
                    } else {
                        drop(follower);
                    }
                    if matches!(harm, Harm::CrashAtOnce | Harm::Crash) {
                        return stop.await;
                    }
                }
            }
            sleep(random_ms(0..3_000)).await;
        }
    }
}
