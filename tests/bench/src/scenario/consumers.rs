//! A release for many consumers, each with its own connection.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_api::client::Client;
use holdfast_api::releases::{ReleaseRequest, RolloutRequest};
use tokio::time::{sleep, timeout};

use super::load;
use crate::figures::{Figure, Measurement};
use crate::system::{NODES, System};

const CONSUMERS: usize = 5_000;
const KEYS: usize = 20;
const RELEASES: usize = 5;
const NAMESPACE: &str = "default";
const PREFIX: &str = "bench/";

/// Reports the slowest of several releases, and the slowest status that was read while consumers reported them.
pub(super) async fn measure(system: &System) -> Result<Vec<Measurement>> {
    let connect = |node| Client::new([format!("http://{}", system.address(node))]);
    let clients = (0..NODES).map(connect).collect::<Result<Vec<_>, _>>()?;
    let client = connect((system.leader().await? + 1) % NODES)?;
    let mut release = ReleaseRequest::default();
    let mut rollout = RolloutRequest::default();
    release.prefixes = vec![PREFIX.to_owned()];
    rollout.prefix = PREFIX.to_owned();
    rollout.pause_ms = Some(0);
    let mut consumers = Vec::new();
    let mut worst = [Duration::ZERO; 3];
    for _ in 0..=RELEASES {
        load(system, KEYS, 1).await?;
        let revision = client.create_release(NAMESPACE, &release).await?.value.revision;
        let began = Instant::now();
        client.change_rollout(NAMESPACE, &rollout).await?;
        let is_first = consumers.is_empty();
        for number in consumers.len()..CONSUMERS {
            let source = clients[number % NODES]
                .config(NAMESPACE, [PREFIX])
                .released(true)
                .name(format!("app-{number}"));
            consumers.push(source.live(|config| anyhow::Ok((config.revision, Instant::now()))).await?);
        }
        for consumer in consumers.iter_mut().filter(|_| !is_first) {
            let (applied, at) = *timeout(Duration::from_secs(30), consumer.changed())
                .await
                .context("a consumer got no release")?;
            ensure!(applied == revision, "a consumer got revision {applied} instead of {revision}");
            worst[0] = worst[0].max(at - began);
        }
        loop {
            let asked = Instant::now();
            let status = client.release_status(NAMESPACE, PREFIX).await?.value;
            worst[2] = worst[2].max(asked.elapsed());
            if status.rollout.is_none()
                && status.consumers.iter().filter(|it| it.up_to_date).count() == CONSUMERS
            {
                break;
            }
            ensure!(
                began.elapsed() < Duration::from_secs(90),
                "the rollout does not end: {:?}",
                status.rollout
            );
            sleep(Duration::from_millis(100)).await;
        }
        worst[1] = worst[1].max(if is_first { Duration::ZERO } else { began.elapsed() });
    }
    let cases = ["release applied by", "rollout seen as complete with", "status of"].into_iter().zip(worst);
    Ok(cases
        .map(|(case, time)| Measurement {
            case: format!("{case} 5,000 consumers"),
            system: system.kind(),
            figures: vec![(Figure::WorstMs, time.as_secs_f64() * 1e3)],
            succeeded: RELEASES,
            failed: 0,
            first_failure: None,
        })
        .collect())
}
