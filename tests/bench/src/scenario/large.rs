//! The life of a large store: loading, a restart, requests, a backup, and a node that joins.

use anyhow::Result;
use holdfast_tests::harness::{PeakMemory, http_builder};
use tokio::time::Instant;

use crate::figures::{Figure, Measurement, count};
use crate::options::BenchOptions;
use crate::scenario::join::{self, cluster_of};
use crate::scenario::million;
use crate::system::System;

pub(super) async fn measure(system: &mut System, options: &BenchOptions) -> Result<Vec<Measurement>> {
    // It follows the processes until their restart.
    let memory = PeakMemory::watch(cluster_of(system)?);
    let mut runs = million::measure(system, options).await?;
    runs[0].figures.push((Figure::PeakMemoryMib, memory.mib() as f64));
    drop(memory);
    runs.push(back_up(system, options).await?);
    runs.extend(join::measure_loaded(system, options, options.keys).await?);
    Ok(runs)
}

/// Downloads a backup, and discards it.
async fn back_up(system: &mut System, options: &BenchOptions) -> Result<Measurement> {
    let cluster = cluster_of(system)?;
    let memory = PeakMemory::watch(cluster);
    let began = Instant::now();
    let url = cluster.nodes()[0].api_url() + "/v1/cluster/snapshot";
    let mut response = http_builder().build()?.get(url).send().await?.error_for_status()?;
    let mut bytes = 0;
    while let Some(chunk) = response.chunk().await? {
        bytes += chunk.len();
    }
    let figures = vec![
        (Figure::BackupSeconds, began.elapsed().as_secs_f64()),
        (Figure::BackupMb, count(bytes / 1_000) / 1e3),
        (Figure::PeakMemoryMib, memory.mib() as f64),
    ];
    let case = format!("backup, {} keys", options.keys);
    Ok(Measurement { case, system: system.kind(), figures, succeeded: 1, failed: 0, first_failure: None })
}
