//! Writes every 50 ms through the nodes in turn, and checks the gaps between the acknowledgements.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

/// The interval between two writes.
const PERIOD: Duration = Duration::from_millis(50);
/// The longest allowed gap while a quorum of the voters runs.
const GAP_MAX: Duration = Duration::from_millis(2_500);
/// A gap that users would notice. An election without a killed leader takes this long; two busy cores alone do not.
const NOTICEABLE: Duration = Duration::from_secs(1);

/// Writes until it is finished.
#[derive(Debug)]
pub(super) struct WriteProbe {
    acknowledged: Arc<Mutex<Vec<Instant>>>,
    writers: JoinSet<()>,
    stop: CancellationToken,
}

impl WriteProbe {
    /// Starts writing. A node that does not serve responds at once, and costs one interval.
    pub(super) fn start(http: &reqwest::Client, endpoints: &[String]) -> Result<Self> {
        let acknowledged = Arc::<Mutex<Vec<Instant>>>::default();
        let stop = CancellationToken::new();
        let count = u32::try_from(endpoints.len())?;
        let mut writers = JoinSet::new();
        for (turn, endpoint) in (0..count).zip(endpoints) {
            let url = format!("{endpoint}/v1/namespaces/default/config/probe");
            let http = http.clone();
            let acknowledged = Arc::clone(&acknowledged);
            let stop = stop.clone();
            writers.spawn(async move {
                let mut turns =
                    tokio::time::interval_at(tokio::time::Instant::now() + PERIOD * turn, PERIOD * count);
                turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
                while stop.run_until_cancelled(turns.tick()).await.is_some() {
                    let write = http.put(&url).header("Content-Type", "text/plain").body("probe");
                    if send(write).await.is_ok_and(|response| response.status.is_success()) {
                        acknowledged.lock().unwrap_or_else(PoisonError::into_inner).push(Instant::now());
                    }
                }
            });
        }
        Ok(Self { acknowledged, writers, stop })
    }

    /// Stops all writers after their current requests. Returns the times of the acknowledgements, in order.
    pub(super) async fn finish(mut self) -> Result<Vec<Instant>> {
        self.stop.cancel();
        while let Some(ended) = self.writers.join_next().await {
            ended.context("a writer panicked")?;
        }
        let mut acknowledged =
            std::mem::take(&mut *self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner));
        acknowledged.sort_unstable();
        Ok(acknowledged)
    }
}

/// One step of the scenario that ran during the probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScenarioStep {
    pub(super) name: String,
    pub(super) from: Instant,
    pub(super) until: Instant,
    /// Whether a node was killed in it.
    pub(super) has_kill: bool,
    /// The interval in which no quorum was running, so that no write could succeed.
    pub(super) quorum_loss: Option<(Instant, Instant)>,
}

/// Checks the gaps between acknowledged writes, and returns the longest. None may exceed [`GAP_MAX`]. A noticeable gap
/// may start in a step without a kill only if it lasts into a step with one.
pub(super) fn check_gaps(acknowledged: &[Instant], steps: &[ScenarioStep]) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    for pair in acknowledged.windows(2) {
        let mut from = pair[0];
        let until = pair[1];
        for (dead, alive) in steps.iter().filter_map(|step| step.quorum_loss) {
            if dead <= until && from <= alive {
                from = from.max(alive.min(until));
            }
        }
        let gap = until.duration_since(from);
        longest = longest.max(gap);
        // The last write before a step is a little older than the step.
        let within = steps.iter().find(|step| step.from <= pair[0] + 2 * PERIOD && pair[0] <= step.until);
        let name = within.map_or("no step", |step| &step.name);
        ensure!(gap <= GAP_MAX, "no write was acknowledged for {gap:?}, beginning in {name}");
        let has_kill = |step: &ScenarioStep| step.has_kill && step.from <= pair[1] && pair[0] <= step.until;
        if let Some(step) = within.filter(|_| !steps.iter().any(has_kill)) {
            ensure!(gap <= NOTICEABLE, "{} cost its clients {gap:?} without a write", step.name);
        }
    }
    Ok(longest)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{ScenarioStep, check_gaps};

    /// Acknowledged writes every 50 ms, but for one gap from 10 s on.
    fn writes(start: Instant, gap_ms: u64) -> Vec<Instant> {
        let steady = (0..=200).map(|turn| 50 * turn).chain((0..200).map(|turn| 10_000 + gap_ms + 50 * turn));
        steady.map(|ms| start + Duration::from_millis(ms)).collect()
    }

    fn step(start: Instant, has_kill: bool, quorum_loss_ms: Option<(u64, u64)>) -> ScenarioStep {
        let at = |ms| start + Duration::from_millis(ms);
        ScenarioStep {
            name: "a removal".to_owned(),
            from: at(9_000),
            until: at(12_000),
            has_kill,
            quorum_loss: quorum_loss_ms.map(|(dead, alive)| (at(dead), at(alive))),
        }
    }

    #[test]
    fn a_gap_is_checked_against_the_step_in_which_it_began() {
        let start = Instant::now();
        let passes = |gap_ms, step| check_gaps(&writes(start, gap_ms), &[step]).is_ok();
        assert!(passes(900, step(start, false, None)));
        assert!(!passes(1_100, step(start, false, None)), "no node was killed");
        assert!(passes(2_400, step(start, true, None)));
        assert!(!passes(2_600, step(start, true, None)), "the others took too long");
        assert!(
            passes(4_000, step(start, true, Some((10_020, 12_000)))),
            "there was no quorum for most of it"
        );
        assert!(!passes(4_600, step(start, true, Some((10_020, 12_000)))));

        // The last write before a kill may belong to the quiet step before it.
        let quiet = ScenarioStep { until: start + Duration::from_millis(10_010), ..step(start, false, None) };
        let kill = ScenarioStep { from: quiet.until, ..step(start, true, None) };
        assert!(check_gaps(&writes(start, 1_100), &[quiet, kill]).is_ok());
    }
}
