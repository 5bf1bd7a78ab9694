//! A standby in another region: it keeps up, and has all that it claims to have.

use std::time::Duration;

use anyhow::{Context, ensure};
use holdfast_api::query::{Consistency, ListQuery};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::liveness::eventually;
use crate::cluster::Cluster;
use crate::model::model;
use crate::os::links::{LinkEffect, LinkFault, Traffic};
use crate::os::{self, STANDBY, ms, secs};
use crate::settings::random_ms;
use crate::workloads::{NAMESPACE, check_list};

/// Returns the true time of a standby's `complete_as_of`.
pub(super) fn true_time(complete_as_of: &str) -> Duration {
    let time: jiff::Timestamp = complete_as_of.parse().expect("a valid time");
    os::with(|kernel| kernel.true_time(STANDBY, time.as_duration().unsigned_abs()))
}

/// Moves the standby away from the members, and checks its status until the result is dropped.
pub(super) fn observe(cluster: &'static Cluster) -> JoinSet<()> {
    let members = Vec::from_iter(cluster.hosts());
    let effect = LinkEffect::Delay(ms(20)..random_ms(21..60));
    let distance = [(vec![STANDBY], members.clone()), (members, vec![STANDBY])].map(|(from, to)| LinkFault {
        from,
        to,
        traffic: Traffic::All,
        effect: effect.clone(),
    });
    os::with(|kernel| kernel.links.faults.extend(distance));

    let mut task = JoinSet::new();
    task.spawn_local(async move {
        let client = cluster.client_of(STANDBY);
        loop {
            sleep(random_ms(20..300)).await;
            let Ok(health) = client.cluster_health().await else { continue };
            let Some(time) = health.value.standby.and_then(|standby| standby.complete_as_of) else {
                continue;
            };
            let has = health.value.status.cluster.revision;
            let needs = model().revision_at(true_time(&time));
            check!(
                "standby",
                needs <= has,
                "it is complete as of {time} with revision {has}, but {needs} was applied by then"
            );
        }
    });
    task
}

/// Without faults, the standby follows, and serves the primary's keys.
pub(super) async fn check_catches_up(cluster: &Cluster) {
    let revision = model().revision;
    eventually("the standby's catching up", secs(60), async || {
        let client = cluster.client_of(STANDBY);
        let health = client.cluster_health().await?.value;
        let standby = health.standby.context("it is no standby")?;
        ensure!(
            standby.cause.is_none() && standby.lag_ms < 2_000 && revision <= health.status.cluster.revision,
            "{standby:?}"
        );
        for prefix in ["a/", "s/"] {
            let consistency = Some(Consistency::Stale);
            let query = ListQuery {
                prefix: Some(prefix.to_owned()),
                values: true,
                consistency,
                ..ListQuery::default()
            };
            let list = client.list_config(NAMESPACE, &query).await?.value;
            check_list(prefix, list.revision, list.items);
        }
        Ok(())
    })
    .await;
}
