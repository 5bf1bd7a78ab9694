//! The cost of many sessions that only send keepalives.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Result, anyhow};
use holdfast_api::sessions::KEEPALIVES_MAX;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::BenchClient;
use crate::closed_loop::{RequestStats, Window, measurement, sample_counters};
use crate::figures::{Figure, Measurement};
use crate::options::BenchOptions;
use crate::system::System;

/// Connections that the sessions share, as if 64 programs held them.
const CONNECTIONS: usize = 64;
/// At the default TTL, a shorter measurement would miss sessions that expire.
const MEASURED_MIN: Duration = Duration::from_secs(20);

/// Returns the interval between keepalives of one session.
fn renewal_period(ttl_seconds: u32) -> Duration {
    Duration::from_millis(300) * ttl_seconds
}

/// Opens the sessions, renews them and measures.
pub(super) async fn measure(system: &System, options: &BenchOptions) -> Result<Vec<Measurement>> {
    // Once, because the sessions of one measurement would expire during the next.
    let target = options.target[0];
    let clients = system.clients(CONNECTIONS, target).await?;
    let mut opening = JoinSet::new();
    for (number, client) in clients.into_iter().enumerate() {
        opening.spawn(open(client, (options.sessions + number) / CONNECTIONS, options.session_ttl));
    }
    let mut groups = Vec::new();
    while let Some(opened) = opening.join_next().await {
        groups.push(opened??);
    }
    let window = Window::after(renewal_period(options.session_ttl), options.measured().max(MEASURED_MIN));
    let (stats, samples) =
        tokio::try_join!(renew_all(groups, window, options.separate), sample_counters(system, window))?;
    let case = target.name_case(&format!("{} sessions", options.sessions));
    let mut run = measurement(case, system, window, stats, &samples);
    let before = &samples.before;
    let after = &samples.after;
    let percent = |cpu_seconds: f64| 100.0 * cpu_seconds / window.seconds();
    run.figures.extend([
        (Figure::ServersCpuPercent, percent(after.servers_since(before))),
        (Figure::NodeCpuPercent, percent(after.busiest_since(before))),
        (Figure::GeneratorCpuPercent, percent(after.generator_cpu_seconds - before.generator_cpu_seconds)),
        (Figure::LogEntriesPerSecond, (after.log_entries - before.log_entries) / window.seconds()),
        (Figure::DiskMb, system.disk_mb()?),
    ]);
    Ok(vec![run])
}

/// The sessions of one connection, least recently renewed first.
pub(super) struct SessionGroup {
    pub(super) client: BenchClient,
    sessions: VecDeque<(Instant, String)>,
    period: Duration,
}

/// Opens sessions, and meanwhile renews those that are due: on a slow host the first could expire before the last is open.
pub(super) async fn open(client: BenchClient, number: usize, ttl_seconds: u32) -> Result<SessionGroup> {
    let period = renewal_period(ttl_seconds);
    let mut group = SessionGroup { client, sessions: VecDeque::with_capacity(number), period };
    while group.sessions.len() < number {
        let began = Instant::now();
        let session = group.client.open_session(ttl_seconds).await?;
        group.sessions.push_back((began, session));
        while group.sessions.front().is_some_and(|(renewed, _)| period <= renewed.elapsed()) {
            group.renew_next().await?;
        }
    }
    Ok(group)
}

impl SessionGroup {
    async fn renew_next(&mut self) -> Result<()> {
        let Some((_, session)) = self.sessions.pop_front() else { return Ok(()) };
        let began = Instant::now();
        let renewed = self.client.keep_alive(&session).await;
        self.sessions.push_back((began, session));
        renewed
    }
}

async fn renew_all(groups: Vec<SessionGroup>, window: Window, is_separate: bool) -> Result<RequestStats> {
    let mut running = JoinSet::new();
    for (number, group) in (0..).zip(groups) {
        if let (BenchClient::Holdfast(_), false) = (&group.client, is_separate) {
            let start = Instant::now() + group.period * number / u32::try_from(CONNECTIONS)?;
            running.spawn(renew_together(group, start, window));
        } else {
            running.spawn(renew(group, window));
        }
    }
    let mut all = RequestStats::default();
    while let Some(stats) = running.join_next().await {
        all.add(stats?);
    }
    Ok(all)
}

/// Renews the sessions of one connection together, as Holdfast's client libraries do.
async fn renew_together(mut group: SessionGroup, start: Instant, window: Window) -> RequestStats {
    let mut stats = RequestStats::default();
    let mut ticks = tokio::time::interval_at(start, group.period);
    let sessions: Vec<_> = group.sessions.iter().map(|(_, id)| id.as_str()).collect();
    while ticks.tick().await < window.end
        && let BenchClient::Holdfast(client) = &mut group.client
    {
        for some in sessions.chunks(KEEPALIVES_MAX) {
            let began = Instant::now();
            let renewed = client.keep_all_alive(some).await;
            for _ in some {
                stats.count(window, began, renewed.as_ref().copied().map_err(|error| anyhow!("{error:#}")));
            }
        }
    }
    stats
}

/// Renews the sessions of one connection in turn, spread evenly over the renewal period.
pub(super) async fn renew(mut group: SessionGroup, window: Window) -> RequestStats {
    let mut stats = RequestStats::default();
    let share =
        u32::try_from(group.sessions.len()).map_or(group.period, |sessions| group.period / sessions.max(1));
    let mut ticks = tokio::time::interval(share);
    loop {
        ticks.tick().await;
        let began = Instant::now();
        if window.end <= began {
            return stats;
        }
        let renewed = group.renew_next().await;
        stats.count(window, began, renewed);
    }
}
