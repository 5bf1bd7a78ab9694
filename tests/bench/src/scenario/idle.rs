//! Resource usage of an idle cluster.

use std::time::Duration;

use anyhow::Result;

use crate::closed_loop::Window;
use crate::figures::{Figure, Measurement};
use crate::options::BenchOptions;
use crate::system::System;

const SETTLE: Duration = Duration::from_secs(5);
/// The kernel counts CPU time in steps of 10 ms, which is too coarse for a shorter measurement.
const MEASURED_MIN: Duration = Duration::from_secs(20);

/// Measures without scraping metrics, which would be a noticeable part of the load.
pub(super) async fn measure(system: &System, options: &BenchOptions) -> Result<Vec<Measurement>> {
    let window = Window::after(SETTLE, options.measured().max(MEASURED_MIN));
    tokio::time::sleep_until(window.begin).await;
    let before = system.servers_cpu_seconds()?;
    tokio::time::sleep_until(window.end).await;
    let after = system.servers_cpu_seconds()?;
    let percents =
        || after.iter().zip(&before).map(|(after, before)| 100.0 * (after - before) / window.seconds());
    Ok(vec![Measurement {
        case: "idle".to_owned(),
        system: system.kind(),
        figures: vec![
            (Figure::ServersCpuPercent, percents().sum()),
            (Figure::NodeCpuPercent, percents().fold(0.0, f64::max)),
            (Figure::MemoryMb, system.memory_mb()?),
        ],
        succeeded: 1,
        failed: 0,
        first_failure: None,
    }])
}
