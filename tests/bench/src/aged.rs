//! Clusters whose stores are as after long use. Aging takes a minute, so the measurements share these clusters.
//!
//! A cluster is stopped with SIGSTOP while another is measured, so that its deferred work counts against itself.

use std::time::Duration;

use anyhow::{Context, Result};

use crate::options::{AccessControl, BenchOptions, SystemKind};
use crate::report;
use crate::scenario::{Scenario, age_keys, age_locks};
use crate::system::{Binaries, System};

/// The time for the election that can follow SIGCONT.
const RESUME_PAUSE: Duration = Duration::from_millis(1_500);

/// A cluster, and the parts of its store that are aged.
pub(super) struct AgedCluster {
    pub(super) system: System,
    pub(super) has_keys: bool,
    /// Sessions that have reached their limit of tombstones.
    pub(super) sessions: Vec<String>,
}

/// The stopped clusters.
#[derive(Default)]
pub(super) struct AgedClusters(Vec<((SystemKind, AccessControl), AgedCluster)>);

impl AgedClusters {
    /// Returns a running cluster, which is aged if the scenario needs that.
    pub(super) async fn take(
        &mut self,
        scenario: Scenario,
        (kind, control): (SystemKind, AccessControl),
        options: &BenchOptions,
        binaries: &Binaries,
    ) -> Result<AgedCluster> {
        let is_aged = options.ages(scenario);
        let mut cluster =
            if let Some(at) = self.0.iter().position(|(of, _)| is_aged && *of == (kind, control)) {
                let (_, mut cluster) = self.0.remove(at);
                (0..options.shape.voters).try_for_each(|node| cluster.system.resume(node))?;
                tokio::time::sleep(RESUME_PAUSE).await;
                cluster.system.wait_serving().await?;
                cluster
            } else {
                let started = Box::pin(System::start(kind, control, scenario, options, binaries)).await;
                let system = started.with_context(|| format!("start {}", kind.name()))?;
                AgedCluster { system, has_keys: false, sessions: Vec::new() }
            };
        // Locks share the store with the history, whose upkeep can slow them down.
        if is_aged && !cluster.has_keys {
            report::progress(&format!("aging the keys of {}", kind.name()));
            age_keys(&cluster.system).await?;
            cluster.has_keys = true;
        }
        let uses_locks = !matches!(scenario, Scenario::Put | Scenario::Get | Scenario::Mixed);
        if is_aged && uses_locks && cluster.sessions.is_empty() {
            report::progress(&format!("aging the locks of {}", kind.name()));
            cluster.sessions = age_locks(&cluster.system).await?;
        }
        Ok(cluster)
    }

    /// Stops a cluster until its next measurement. One that is not aged is removed.
    pub(super) fn put_back(
        &mut self,
        of: (SystemKind, AccessControl),
        mut cluster: AgedCluster,
    ) -> Result<()> {
        if cluster.has_keys {
            (0..cluster.system.pids().len()).try_for_each(|node| cluster.system.pause(node))?;
            self.0.push((of, cluster));
        }
        Ok(())
    }
}
