//! Memory usage, disk usage, restart time, reads and writes of a cluster with a million keys.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::Instant;

use crate::figures::{Figure, Measurement, count};
use crate::options::BenchOptions;
use crate::scenario::requests::{RequestMix, Requests, measure_loaded};
use crate::scenario::{VALUE_BYTES, key, load};
use crate::system::{NODES, System};

/// The clients that read and write after the restart.
const CLIENTS: usize = 64;
/// The pause before memory usage is read.
const PAUSE: Duration = Duration::from_secs(5);
/// The pause between two read attempts after the restart.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const RESTART_TIMEOUT: Duration = Duration::from_secs(120);

/// Writes the keys, kills all nodes and starts them, and then reads and writes among all keys.
pub(super) async fn measure(system: &mut System, options: &BenchOptions) -> Result<Vec<Measurement>> {
    let began = Instant::now();
    load(system, options.keys, options.loaders.get()).await?;
    let loading = began.elapsed();
    tokio::time::sleep(PAUSE).await;
    let cpu_seconds: f64 = system.servers_cpu_seconds()?.iter().sum();
    let memory = system.memory_mb()?;
    let disk = system.disk_mb()?;
    for node in 0..NODES {
        system.kill(node)?;
    }
    let began = Instant::now();
    for node in 0..NODES {
        system.start_node(node)?;
    }
    wait_read(system, options.keys - 1).await?;
    let restart = began.elapsed();
    system.wait_serving().await?;
    tokio::time::sleep(PAUSE).await;
    let mut runs = vec![Measurement {
        case: "load and restart".to_owned(),
        system: system.kind(),
        figures: vec![
            (Figure::PerSecond, count(options.keys) / loading.as_secs_f64()),
            (Figure::ServersCpuPerThousand, 1e3 * cpu_seconds / count(options.keys)),
            (Figure::MemoryMb, memory),
            (Figure::DiskMb, disk),
            (Figure::RestartSeconds, restart.as_secs_f64()),
            (Figure::MemoryAfterRestartMb, system.memory_mb()?),
        ],
        succeeded: options.keys,
        failed: 0,
        first_failure: None,
    }];
    for mix in [RequestMix::Get, RequestMix::Put] {
        runs.extend(measure_loaded(system, options, &Requests::new(mix, options.keys), &[CLIENTS]).await?);
    }
    runs.iter_mut().for_each(|run| run.case = format!("{}, {} keys", run.case, options.keys));
    Ok(runs)
}

/// Waits until some node serves a linearizable read.
async fn wait_read(system: &System, newest: usize) -> Result<()> {
    let began = Instant::now();
    for node in (0..NODES).cycle() {
        let mut client = system.client(node)?;
        if let Ok(Ok(found)) = tokio::time::timeout(ATTEMPT_TIMEOUT, client.get(&key(newest))).await {
            ensure!(found.len() == VALUE_BYTES, "a value of {} bytes", found.len());
            break;
        }
        ensure!(began.elapsed() < RESTART_TIMEOUT, "no read within {RESTART_TIMEOUT:?} of the start");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}
