//! The last rounds of a run: two regions as one system. An administrator switches between them, and repeats, reorders and aborts
//! the steps, while nodes fail. The checks are those of `clients`.

mod clients;
mod restores;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use holdfast_api::client::Client;
use holdfast_api::operating::{OperatingChange, OperatingRequest};
use holdfast_api::query::ReadQuery;
use holdfast_api::succession::{JoinRequest, SwitchCheck, SwitchoverRequest};
use rand::seq::SliceRandom;
use rand::{random_bool, random_range};
use serde_json::json;
use tokio::time::{sleep, timeout};

use self::clients::Applications;
use super::faults::{Fault, FaultKind};
use super::liveness::eventually;
use super::standby::check_catches_up;
use crate::cluster::Cluster;
use crate::expectation::Expectation;
use crate::model::model;
use crate::os::{HostId, STANDBY, SUCCESSOR, ms, secs};
use crate::settings::{Focus, pick, random_ms};
use crate::workloads::{NAMESPACE, request};

struct Regions {
    cluster: &'static Cluster,
    hosts: Vec<HostId>,
    applications: Applications,
}

/// The cluster that serves.
struct Active {
    id: String,
    hosts: Vec<HostId>,
}

pub(super) async fn run(cluster: &'static Cluster) {
    Expectation::Nothing.begin();
    check_catches_up(cluster).await;
    model().has_ended = true;
    cluster.node(SUCCESSOR).standby_of = cluster.hosts().collect();
    cluster.keep_running(SUCCESSOR);
    let hosts = Vec::from_iter(cluster.hosts().chain([STANDBY, SUCCESSOR]));
    let regions = Regions { cluster, applications: Applications::start(cluster, &hosts), hosts };

    for _ in 0..3 {
        let active = regions.active().await;
        let standbys = regions.prepare_standbys(&active).await;
        regions.applications.wait_for_grant().await;
        match random_range(0..5) {
            _ if cluster.settings.focus == Some(Focus::Restores) => regions.replace(&active, standbys).await,
            0 => regions.switch_calmly(standbys).await,
            1 | 2 => regions.switch_in_confusion(&active, standbys).await,
            _ => regions.switch_by_force(&active, standbys).await,
        }
        regions.applications.check_writes().await;
    }
    regions.applications.wait_for_grant().await;
}

fn switch_request(force: bool) -> SwitchoverRequest {
    let mut request = SwitchoverRequest::default();
    request.force = force;
    request
}

impl Regions {
    fn admin(&self, hosts: &[HostId]) -> Client {
        let client = self.cluster.client_builder(hosts.iter().copied()).deadline(secs(20)).build();
        client.expect("valid endpoints").with_attempt_timeout(secs(20))
    }

    async fn switch(&self, host: HostId, force: bool) -> Result<()> {
        tracing::info!("SWITCH to n{host}, force: {force}");
        self.admin(&[host]).switch_over(&switch_request(force)).await?;
        Ok(())
    }

    async fn active(&self) -> Active {
        eventually("a cluster's service", secs(40), async || {
            let client = self.admin(&self.hosts).with_deadline(secs(3)).with_attempt_timeout(secs(1));
            let id = client
                .get_namespace(NAMESPACE, &ReadQuery::default())
                .await?
                .cluster_id
                .context("it has no ID")?;
            let mut hosts = Vec::new();
            for host in &self.hosts {
                let health = self.cluster.client_of(*host).cluster_health().await?.value;
                let view = &health.status.cluster;
                let is_member = view.members.iter().any(|member| member.id == view.node_id);
                hosts.extend((is_member && view.cluster_id.as_ref() == Some(&id)).then_some(*host));
            }
            Ok(Active { id, hosts })
        })
        .await
    }

    /// Makes two of the other nodes standbys of the active cluster, with the data that they have.
    async fn prepare_standbys(&self, active: &Active) -> [HostId; 2] {
        let mut others =
            Vec::from_iter(self.hosts.iter().copied().filter(|host| !active.hosts.contains(host)));
        others.shuffle(&mut rand::rng());
        // The first region may have no spare host.
        others.sort_by_key(|host| self.cluster.node(*host).standby_of.is_empty());
        let standbys = [others[0], others[1]];
        join_all(standbys.map(|host| self.make_standby(host, active))).await;
        standbys
    }

    async fn make_standby(&self, host: HostId, active: &Active) {
        let follows = async || {
            let health = self.cluster.client_of(host).cluster_health().await?.value;
            let standby = health.standby.context("it is no standby")?;
            let is_current = standby.cause.is_none() && standby.complete_as_of.is_some();
            ensure!(
                is_current && health.status.cluster.cluster_id.as_ref() == Some(&active.id),
                "{standby:?}"
            );
            Ok(())
        };
        sleep(secs(3)).await;
        self.cluster.node(host).standby_of.clone_from(&active.hosts);
        drop(Fault::begin(self.cluster, FaultKind::Kill, vec![host]));
        sleep(secs(5)).await;
        // A standby that has writes which a forced successor lacks keeps them, and so does a member of a given-up successor.
        if follows().await.is_err() && self.has_forced(active).await {
            self.cluster.replace(host);
        }
        eventually("a standby's following", secs(60), follows).await;
    }

    async fn has_forced(&self, active: &Active) -> bool {
        let view = eventually("the succession", secs(30), async || {
            Ok(self.admin(&active.hosts).succession().await?)
        })
        .await;
        view.value.predecessors.iter().any(|old| !old.kept_sessions)
    }

    /// Without faults, the pause is short, and no lock is lost.
    async fn switch_calmly(&self, [standby, other]: [HostId; 2]) {
        let lock = self.applications.hold().await;
        self.applications.seen.longest_pause.set(ms(0));
        let switched = self.switch(standby, false).await;
        check!("succession", switched.is_ok(), "the switch has failed without a fault: {switched:?}");
        Applications::check_kept(lock).await;
        sleep(secs(3)).await;
        let pause = self.applications.seen.longest_pause.get();
        check!("succession", pause < secs(3), "a switch has paused the writes for {pause:?}");

        // Members share their encryption key, which only the first region has.
        if [standby, other].iter().all(|host| !self.cluster.hosts().contains(host)) {
            eventually("the other standby's join", secs(60), async || self.join(standby, other).await).await;
        }
    }

    async fn join(&self, leader: HostId, standby: HostId) -> Result<()> {
        let admin = self.admin(&[leader]);
        let view = admin.cluster().await?.value;
        let joining = self.admin(&[standby]);
        joining.prepare_to_join(&JoinRequest::new(view.cluster_id.context("it has no ID")?)).await?;
        let node = joining.cluster().await?.value.this_node;
        let add = json!({
            "id": node.id, "name": node.name, "api": node.api, "peer": node.peer, "gossip": node.gossip, "role": "voter",
            "expected_membership_log_id": view.membership_log_id,
        });
        let expected = admin.add_member(&request(add)).await?.value.membership_log_id;
        admin.promote_member(node.id, &request(json!({ "expected_membership_log_id": expected }))).await?;
        Ok(())
    }

    /// Steps overlap, some are aborted, and nodes fail. Repeating the command then leaves one cluster.
    async fn switch_in_confusion(&self, old: &Active, standbys: [HostId; 2]) {
        let change = async |change: OperatingChange| {
            let mut request = OperatingRequest::new(old.id.clone(), change.clone());
            request.max_ttl_ms = (change == OperatingChange::LimitTtl).then_some(40_000);
            self.admin(&old.hosts)
                .change_operating_state(&request)
                .await
                .map(drop)
                .map_err(anyhow::Error::from)
        };
        let step = async |_| {
            sleep(random_ms(0..1_200)).await;
            let patience = pick(&[random_ms(0..1_200), secs(8)]);
            let command = async {
                match random_range(0..8) {
                    0 => change(OperatingChange::Retire).await,
                    1 | 2 => change(OperatingChange::Resume).await,
                    3 => change(OperatingChange::LimitTtl).await,
                    _ => self.switch(pick(&standbys), false).await,
                }
            };
            let _ = timeout(patience, command).await;
        };
        let fail = async |_| {
            sleep(random_ms(0..2_000)).await;
            let kind = pick(&[
                FaultKind::Kill,
                FaultKind::PowerCut,
                FaultKind::PowerCut,
                FaultKind::Pause,
                FaultKind::HungDisk,
                FaultKind::Partition,
            ]);
            let victims = pick(&[
                vec![pick(&standbys)],
                vec![pick(&standbys)],
                vec![pick(&old.hosts)],
                old.hosts.clone(),
            ]);
            let _fault = Fault::begin(self.cluster, kind, victims);
            sleep(random_ms(0..4_000)).await;
        };
        tokio::join!(
            join_all((0..random_range(2..7)).map(step)),
            join_all((0..random_range(0..4)).map(fail))
        );

        eventually("the repeated switch", secs(90), async || {
            let Err(first) = self.switch(standbys[0], false).await else { return Ok(()) };
            let Err(second) = self.switch(standbys[1], false).await else { return Ok(()) };
            bail!("{first:#}; {second:#}")
        })
        .await;
        // An aborted request can still be at work.
        sleep(secs(15)).await;
    }

    /// The primary is lost, and returns after the switch.
    async fn switch_by_force(&self, old: &Active, [standby, other]: [HostId; 2]) {
        check!(
            "succession",
            self.switch(standby, true).await.is_err(),
            "a forced switch has ignored a primary that serves"
        );
        // Sometimes the region fails during a planned switch to the other standby, which is lost with it.
        let is_interrupted = random_bool(0.3);
        if is_interrupted {
            let _ = timeout(random_ms(0..1_500), self.switch(other, false)).await;
        }
        let lost = old.hosts.iter().copied().chain(is_interrupted.then_some(other)).collect();
        let outage = Fault::begin(self.cluster, FaultKind::PowerCut, lost);
        sleep(random_ms(0..3_000)).await;
        if self.switch(standby, true).await.is_err() {
            // The other standby has more writes, and the administrator gives them up.
            let mut request = switch_request(true);
            request.ignore.push(SwitchCheck::Newest);
            let switch = async || Ok(self.admin(&[standby]).switch_over(&request).await?);
            eventually("the forced switch", secs(60), switch).await;
        }
        self.applications.excuse_lost_writes();
        self.applications.wait_until_served().await;
        if !is_interrupted && random_bool(0.5) {
            check!(
                "succession",
                self.switch(other, true).await.is_err(),
                "a second standby was promoted by force"
            );
        }

        sleep(random_ms(0..5_000)).await;
        if random_bool(0.4) {
            self.applications.wait_for_grant().await;
            self.applications.seen.is_unfenced.set(true);
            let _successor_is_down = Fault::begin(self.cluster, FaultKind::Kill, vec![standby]);
            drop(outage);
            sleep(secs(40)).await;
        } else {
            drop(outage);
        }
        let former = old.hosts.iter().copied().chain([other]);
        for host in former {
            eventually("the old cluster's retirement", secs(40), async || {
                let health = self.cluster.client_of(host).cluster_health().await?.value;
                ensure!(health.successor.is_some() || health.standby.is_some(), "n{host} is active");
                Ok(())
            })
            .await;
        }
        sleep(secs(2)).await;
        self.applications.seen.is_unfenced.set(false);
    }
}
