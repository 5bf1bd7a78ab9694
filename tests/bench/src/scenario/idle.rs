//! Resource usage of an idle cluster.

use std::time::Duration;

use anyhow::Result;

use crate::closed_loop::{Window, sample_counters};
use crate::figures::{Figure, Measurement};
use crate::system::System;

const SETTLE: Duration = Duration::from_secs(5);
const MEASURED: Duration = Duration::from_secs(60);

/// Measures for one minute.
pub(super) async fn measure(system: &System) -> Result<Vec<Measurement>> {
    let window = Window::after(SETTLE, MEASURED);
    let samples = sample_counters(system, window).await?;
    let percent = |cpu_seconds: f64| 100.0 * cpu_seconds / window.seconds();
    Ok(vec![Measurement {
        case: "idle".to_owned(),
        system: system.kind(),
        figures: vec![
            (Figure::ServersCpuPercent, percent(samples.after.servers_since(&samples.before))),
            (Figure::NodeCpuPercent, percent(samples.after.busiest_since(&samples.before))),
            (Figure::MemoryMb, system.memory_mb()?),
        ],
        succeeded: 1,
        failed: 0,
        first_failure: None,
    }])
}
