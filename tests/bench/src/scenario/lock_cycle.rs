//! Uncontended locks: each client acquires and releases its own.

use anyhow::Result;
use tokio::task::JoinSet;

use crate::client::BenchClient;
use crate::closed_loop::{Operation, Window, drive, measurement, sample_counters};
use crate::figures::Measurement;
use crate::options::{BenchOptions, TargetNodes};
use crate::system::System;

/// Sessions outlive the measurement without being renewed.
pub(super) const SESSION_SECONDS: u32 = 3_600;

/// The sessions of an aged store. Their cycles together exceed the limit of 100,000 events.
const AGED_SESSIONS: usize = 5;
/// The clients that share a session while it is aged, and the cycles of each. They exceed its limit of 10,000 tombstones.
const AGING: (usize, usize) = (50, 202);

#[derive(Clone)]
pub(super) struct LockCycle;

impl Operation for LockCycle {
    async fn once(&mut self, client: &mut BenchClient, number: usize) -> Result<()> {
        let held = client.lock(&format!("own-{number}")).await?;
        client.unlock(&held).await
    }
}

/// Returns sessions for which every further cycle also deletes a tombstone and two events.
pub(crate) async fn age_locks(system: &System) -> Result<Vec<String>> {
    let mut clients = system.clients(AGED_SESSIONS * AGING.0, TargetNodes::Leader).await?;
    let mut sessions = Vec::new();
    let mut running = JoinSet::new();
    for client in &mut clients[..AGED_SESSIONS] {
        sessions.push(client.open_session(SESSION_SECONDS).await?);
    }
    for (number, mut client) in clients.into_iter().enumerate() {
        client.use_session(&sessions[number % AGED_SESSIONS])?;
        running.spawn(async move {
            for _ in 0..AGING.1 {
                LockCycle.once(&mut client, number).await?;
            }
            anyhow::Ok(())
        });
    }
    running.join_all().await.into_iter().collect::<Result<()>>()?;
    Ok(sessions)
}

/// Measures acquire and release, as one operation, with each number of clients. They share the `aged` sessions, if any.
pub(super) async fn measure(
    system: &System,
    options: &BenchOptions,
    aged: &[String],
) -> Result<Vec<Measurement>> {
    let mut runs = Vec::new();
    for (number, target) in options.loads(&options.clients) {
        let mut clients = system.clients(number, target).await?;
        let mut aged = aged.iter().cycle();
        for client in &mut clients {
            match aged.next() {
                Some(session) => client.use_session(session)?,
                None => drop(client.open_session(SESSION_SECONDS).await?),
            }
        }
        let window = Window::after(options.warmup(), options.measured());
        let (stats, samples) =
            tokio::try_join!(drive(clients, window, LockCycle), sample_counters(system, window))?;
        let case = target.name_case(&format!("lock and unlock, {number} clients"));
        runs.push(measurement(case, system, window, stats, &samples));
    }
    Ok(runs)
}
