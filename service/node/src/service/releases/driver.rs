//! Drives rollouts on the leader. Each decision names the state that it was made for, so a late one is void.

use std::sync::Arc;
use std::time::Duration;

use holdfast_api::duration;
use holdfast_core::Revision;
use holdfast_core::access::Requester;
use holdfast_core::domain::{
    Command, HistoryCommand, Level, ReleaseAction, ReleaseCommand, Rollout, RolloutAction, RolloutStep,
};
use tokio::time::{Instant, sleep};

use super::PrefixId;
use super::consumers::Registry;
use crate::service::route::Effect;
use crate::service::{Result, Service};

/// The interval at which a node looks at releases and rollouts.
const CHECK_PERIOD: Duration = Duration::from_millis(100);
/// The interval at which the leader forgets silent consumers.
const SWEEP_PERIOD: Duration = Duration::from_secs(1);

/// The leader's knowledge of the current step of a rollout.
#[derive(Default)]
pub(super) struct StepProgress {
    /// The revision of the prefix's releases that this is about.
    seen: Revision,
    had_consumers: bool,
    /// The time at which all its consumers had first applied the release.
    applied_at: Option<Instant>,
    pub(super) waiting_for: Option<String>,
}

impl Registry {
    /// Returns the next action of a rollout, or what it waits for.
    fn decide(
        &mut self,
        id: &PrefixId,
        seen: Revision,
        rollout: &Rollout,
    ) -> std::result::Result<RolloutAction, String> {
        let ((mut consumers, is_complete), release) = (self.of(id), rollout.release.as_u64());
        consumers.retain(|it| it.report.released);
        if let Some(failed) = consumers.iter().find(|it| {
            it.report.failed && it.report.received == release && rollout.includes(it.rank, &it.report.labels)
        }) {
            let reason = format!(
                "{} failed: {}",
                failed.report.name,
                failed.report.error.as_deref().unwrap_or("no reason given")
            );
            return Ok(RolloutAction::Abort { seen: Some(seen), reason });
        }
        consumers.retain(|it| !it.report.once);
        let progress = self.steps.entry(id.clone()).or_default();
        if progress.seen != seen {
            *progress = StepProgress { seen, ..StepProgress::default() };
        }
        progress.had_consumers |= !consumers.is_empty();
        let reached = || consumers.iter().filter(|it| rollout.includes(it.rank, &it.report.labels));
        let pending = reached().filter(|it| it.report.applied != release).count();
        let next = rollout.steps.get(rollout.begun);
        if 0 < pending {
            return Err(format!("{pending} of {} consumers to apply the release", reached().count()));
        } else if !is_complete {
            return Err("all consumers to report to the leader".to_owned());
        } else if 0 < rollout.begun {
            // A step that no consumer has tested, or that all have died of, proves nothing.
            if progress.had_consumers && reached().next().is_none() {
                return Err("a consumer that this step selects".to_owned());
            }
            let paused = progress.applied_at.get_or_insert_with(Instant::now).elapsed().as_millis();
            if let Some(left @ 1..) =
                next.map(|_| rollout.pause_ms.saturating_sub(paused.try_into().unwrap_or(u64::MAX)))
            {
                return Err(format!("the pause to end in {}", duration::brief(left.next_multiple_of(1_000))));
            }
        }
        let Some(RolloutStep::Percent(percent)) = next else {
            return Ok(RolloutAction::Advance { seen, rank: None });
        };
        consumers.sort_by_key(|it| it.rank);
        let last = consumers.iter().take((consumers.len() * usize::from(*percent)).div_ceil(100)).next_back();
        Ok(RolloutAction::Advance {
            seen,
            rank: Some(last.map_or((u64::MAX / 100).saturating_mul(u64::from(*percent)), |it| it.rank)),
        })
    }
}

impl Service {
    /// Delivers releases, and drives rollouts while this node leads. Runs for the life of the node.
    pub(crate) async fn run_releases(self: Arc<Self>) {
        let has_releases = || Level::HISTORY <= self.raft.cluster_level();
        let delivering = async {
            let (mut seen, mut swept) = (Revision::ZERO, Instant::now());
            loop {
                sleep(CHECK_PERIOD).await;
                if SWEEP_PERIOD <= swept.elapsed() {
                    swept = Instant::now();
                    self.registry().forget_silent();
                } else if !has_releases() {
                    continue;
                }
                // A failed read stops the node.
                let _ = self.wake_consumers(&mut seen);
            }
        };
        let driving = async {
            loop {
                sleep(CHECK_PERIOD).await;
                if has_releases()
                    && self.raft.status().leading.is_some()
                    && let Err(error) = self.drive_rollouts().await
                {
                    tracing::debug!(?error, "failed to advance a rollout; retrying");
                }
            }
        };
        tokio::join!(delivering, driving);
    }

    async fn drive_rollouts(&self) -> Result<()> {
        let ids = self.raft.read(|view| view.rollouts())?;
        self.registry().steps.retain(|id, _| ids.binary_search(id).is_ok());
        for id in ids {
            let releases = self.raft.read(|view| view.releases(&id.0, &id.1))?;
            let Some(rollout) = &releases.rollout else { continue };
            let decision = self.registry().decide(&id, releases.revision, rollout);
            let Ok(action) = decision else {
                self.registry().steps.entry(id).or_default().waiting_for = decision.err();
                tokio::task::yield_now().await;
                continue;
            };
            let (namespace, prefix) = id;
            if let RolloutAction::Abort { reason, .. } = &action {
                tracing::warn!(%namespace, ?prefix, ?reason, "withdrawing a release");
            }
            let command = HistoryCommand::Release(ReleaseCommand {
                namespace,
                prefix,
                action: ReleaseAction::Rollout(action),
            });
            self.propose(&Requester::ANONYMOUS, Command::History(command), None, Effect::Once).await?;
        }
        Ok(())
    }
}
