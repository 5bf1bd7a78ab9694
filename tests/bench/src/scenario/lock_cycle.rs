//! Uncontended locks: each client acquires and releases its own.

use anyhow::Result;

use crate::client::BenchClient;
use crate::closed_loop::{Operation, Window, drive, measurement, sample_counters};
use crate::figures::Measurement;
use crate::options::BenchOptions;
use crate::system::System;

/// Sessions outlive the measurement without being renewed.
pub(super) const SESSION_SECONDS: u32 = 3_600;

#[derive(Clone)]
struct LockCycle;

impl Operation for LockCycle {
    async fn once(&mut self, client: &mut BenchClient, number: usize) -> Result<()> {
        let held = client.lock(&format!("own-{number}")).await?;
        client.unlock(&held).await
    }
}

/// Measures acquire and release, as one operation, with each number of clients.
pub(super) async fn measure(system: &System, options: &BenchOptions) -> Result<Vec<Measurement>> {
    let mut runs = Vec::new();
    for (number, target) in options.loads(&options.clients) {
        let mut clients = system.clients(number, target).await?;
        for client in &mut clients {
            client.open_session(SESSION_SECONDS).await?;
        }
        let window = Window::after(options.warmup(), options.measured());
        let (stats, samples) =
            tokio::try_join!(drive(clients, window, LockCycle), sample_counters(system, window))?;
        let case = target.name_case(&format!("lock and unlock, {number} clients"));
        runs.push(measurement(case, system, window, stats, &samples));
    }
    Ok(runs)
}
