//! An application that runs through a change of the cluster. None of its library calls may fail,
//! and it must keep its lock. Clients without retries record a history beside it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::client::{Client, WriteCondition, WriteOptions};
use holdfast_api::config::{ETag, WriteGuard};
use holdfast_api::query::ReadQuery;
use holdfast_tests::harness::{OperationCounts, Workload, WorkloadOptions, save_recording, soak};
use holdfast_tests::history::{Budget, CallRejection, Outcome, Recording, check};
use tokio_util::sync::CancellationToken;

const NAMESPACE: &str = "default";
/// Shorter than the time under TLS, so the lease survives only if keepalives get through.
const TTL: Duration = Duration::from_secs(8);

/// The clients of one stage, which use one transport and one credential.
pub(super) struct Load {
    name: &'static str,
    client: Client,
    workload: Workload,
}

impl Load {
    pub(super) fn new(
        name: &'static str,
        seed: u64,
        client: Client,
        http: reqwest::ClientBuilder,
    ) -> Result<Self> {
        let options = WorkloadOptions {
            seed,
            scope: format!("{name}-"),
            config_clients: soak::amount(1, 3),
            lock_clients: soak::amount(2, 4),
            writers: soak::amount(0, 2),
            rounds: u32::MAX,
            pace: pace(),
            ..WorkloadOptions::default()
        };
        let endpoints = client.endpoints().map(str::to_owned).collect();
        Ok(Self { name, client, workload: Workload::new(options, endpoints).with_http(http)? })
    }

    /// Holds a lock and sends calls for as long as `changes` runs, then checks the history.
    pub(super) async fn during(&self, changes: impl Future<Output = Result<()>>) -> Result<()> {
        let Self { name, client, workload } = self;
        let stop = CancellationToken::new();
        let held = client.lock(NAMESPACE, *name).ttl(TTL).acquire().await?;
        let changed = async {
            changes.await?;
            workload.recorder().wait_informative(20, Duration::from_secs(60)).await?;
            stop.cancel();
            Ok(())
        };
        let calls = Box::pin(self.call_until(&stop, held.fencing_token()));
        let ((), (), history) = tokio::try_join!(Box::pin(changed), calls, Box::pin(workload.run(&stop)))?;
        ensure!(held.is_held(), "the lease was lost");
        held.release().await?;

        let denied = history.operations.iter().find(|operation| {
            matches!(&operation.outcome, Outcome::Refused { refusal: CallRejection::NotServed { problem }, .. }
                if problem == "unauthenticated" || problem == "forbidden")
        });
        ensure!(denied.is_none(), "{denied:?}");
        let counts = OperationCounts::of(&history);
        ensure!(counts.writes > 0 && counts.grants > 0, "too little load: {counts:?}");
        let recording = Recording { history, ..Recording::default() };
        let report = check(&recording, Budget::default());
        ensure!(
            report.is_clean(),
            "the history in {:?} is rejected:\n{}",
            save_recording(&recording),
            report.explain(&recording.history.operations)
        );
        Ok(())
    }

    /// Increments a counter by compare-and-set under the lock's fencing token, and acquires and
    /// releases a second lock. A lost or repeated write, or a lost lock, fails the next round.
    async fn call_until(&self, stop: &CancellationToken, token: u64) -> Result<()> {
        let Self { name, client, .. } = self;
        let key = format!("{name}-counter");
        let mut condition = WriteCondition::default();
        for round in 0_u64.. {
            let guard = Some(WriteGuard::lock(*name, token));
            let options = WriteOptions { condition, guard, ..WriteOptions::default() };
            let written = client.put_config(NAMESPACE, &key, round.to_string(), "text/plain", &options).await;
            let revision = written.context("write")?.value.mod_revision;
            let read = client.get_config(NAMESPACE, &key, &ReadQuery::default()).await.context("read")?.value;
            ensure!(
                read.mod_revision == revision && read.bytes == round.to_string(),
                "round {round}: {read:?}"
            );
            condition = WriteCondition::Revision(ETag(revision));
            let brief = client.lock(NAMESPACE, format!("{name}-brief")).acquire().await.context("acquire")?;
            brief.release().await.context("release")?;
            if stop.is_cancelled() {
                break;
            }
            tokio::time::sleep(pace()).await;
        }
        Ok(())
    }
}

fn pace() -> Duration {
    Duration::from_millis(soak::amount(200, 20))
}
