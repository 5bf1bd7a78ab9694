//! Drives rollouts on the leader. Each decision names the state that it was made for, so a late one is void.

use std::time::Duration;

use holdfast_core::domain::{
    Cohort, Command, HistoryCommand, ReleaseAction, ReleaseCommand, Releases, Rollout, RolloutAction,
    RolloutOptions, RolloutProgress,
};
use holdfast_core::{LogTime, Revision};
use holdfast_error::{Result, ServiceError};
use prometheus_client::metrics::counter::Counter;
use tokio::time::{Instant, sleep};

use super::PrefixId;
use super::decision::{Cause, Decision, Situation, Tally, decide};
use super::fleet::Trial;
use super::places::Places;
use crate::Rollouts;

/// The least time between two rounds of decisions, so that many reports share one.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
/// The interval at which a leader that has consumers or rollouts looks for silence and deadlines.
const SWEEP_PERIOD: Duration = Duration::from_secs(1);
/// A longer time between two confirmations of the leadership shows that consumers could not report either.
const DEAF_TIME: Duration = Duration::from_secs(4);
/// The default deadline of a step is this, and three pauses. A new leader or a new pod starts the pause again.
const DEADLINE_MARGIN_MS: u64 = 600_000;

/// The leader's knowledge of a rollout.
#[derive(Default)]
pub(crate) struct DrivenRollout {
    /// Its release and the time of its start, which distinguish it from the one before.
    start: Option<(Revision, LogTime)>,
    began: Option<Instant>,
    tally: Tally,
    /// The number of its step, and when this leader first saw that. A rollout that began at level 4 has no other start.
    step: Option<(usize, LogTime)>,
    pub(crate) deadline: LogTime,
    pub(crate) waiting_for: Option<String>,
}

/// The rows beside a rollout. One that began at level 4 lacks the first two.
struct Stored {
    start: Option<LogTime>,
    progress: Option<RolloutProgress>,
    options: RolloutOptions,
}

/// The rollouts that this node has ended.
#[derive(Default)]
pub struct RolloutCounters {
    pub completed: Counter,
    pub failures: Counter,
    pub deaths: Counter,
    pub deadlines: Counter,
}

impl Rollouts {
    /// Drives the rollouts. A job of the leader.
    pub async fn drive(&self) {
        // A node that no longer leads frees the reports.
        scopeguard::defer! { drop(self.registry()); }
        let mut changes = self.raft.watch_releases();
        changes.mark_changed();
        let mut ids = Vec::new();
        let mut heard_at = Instant::now();
        let mut swept_at = Instant::now();
        loop {
            let is_idle = self.registry().is_idle() && ids.is_empty();
            tokio::select! {
                biased;
                changed = changes.changed() => {
                    let Ok(()) = changed else { return };
                    // A failed read stops the node.
                    ids = self.raft.read(|view| view.rollouts()).unwrap_or_default();
                    self.registry().rollouts.retain(|id, _| ids.binary_search(id).is_ok());
                }
                () = self.reported.notified() => {}
                () = sleep(SWEEP_PERIOD), if !is_idle => {}
            }

            // An idle leader does not confirm its leadership, so that gap does not show that consumers were unable to report.
            if is_idle {
                heard_at = Instant::now();
            }
            // Recording a report needs the same confirmation. Without it, silence is no evidence that a consumer has died.
            if self.raft.confirm_leadership().await.is_ok() {
                if heard_at.elapsed() > DEAF_TIME {
                    self.registry().listen_anew();
                }
                heard_at = Instant::now();
                if swept_at.elapsed() >= SWEEP_PERIOD {
                    swept_at = heard_at;
                    self.registry().forget_silent(Instant::now());
                }
                self.drive_all(&ids).await;
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn drive_all(&self, ids: &[PrefixId]) {
        // Silence is judged as of the confirmation, however long the round takes.
        let now = Instant::now();
        let mut proposals = Vec::new();
        for id in ids {
            let (namespace, prefix) = id;
            let read = self.raft.read(|view| {
                let start = view.rollout_history(namespace, prefix)?.last().map(|event| event.time);
                let progress = view.rollout_progress(namespace, prefix)?;
                let stored = Stored { start, progress, options: view.rollout_options(namespace, prefix)? };
                Ok((view.releases(namespace, prefix)?, stored))
            });
            let Ok((releases, stored)) = read else { return };
            if let Some(rollout) = &releases.rollout {
                let decision = self.decide_rollout(id, &releases, rollout, stored, now);
                let name =
                    releases.get(rollout.release).map(|release| release.name.clone()).unwrap_or_default();
                let is_last = rollout.begun == rollout.steps.len();
                proposals.push(self.carry_out(id, releases.revision, name, is_last, decision));
            }
            tokio::task::yield_now().await;
        }

        for error in futures_util::future::join_all(proposals).await.into_iter().filter_map(Result::err) {
            // The next round decides again. A proposal with an unknown outcome cannot apply twice, because it names its state.
            tracing::debug!(?error, "failed to change a rollout; retrying");
        }
    }

    fn decide_rollout(
        &self,
        id: &PrefixId,
        releases: &Releases,
        rollout: &Rollout,
        Stored { start, progress, options }: Stored,
        now: Instant,
    ) -> Decision {
        let time = self.raft.log_time();
        let mut registry = self.registry();
        let driven = registry.rollouts.entry(id.clone()).or_default();
        let start = Some((rollout.release, start.unwrap_or_default()));
        if driven.start != start {
            *driven = DrivenRollout { start, ..DrivenRollout::default() };
        }
        driven.step.take_if(|(step, _)| *step != rollout.begun);
        let (_, step_began) = *driven.step.get_or_insert((rollout.begun, time));
        let progress =
            progress.unwrap_or_else(|| RolloutProgress { step_began, ..RolloutProgress::default() });
        let deadline_ms = progress.deadline_ms.unwrap_or(3 * rollout.pause_ms + DEADLINE_MARGIN_MS);
        driven.deadline = progress.step_began.after_ms(deadline_ms);
        let step_age = Duration::from_millis(time.ms_since(progress.step_began));
        let step_began = Instant::now().checked_sub(step_age).unwrap_or(now);
        let began = *driven.began.get_or_insert(step_began);
        let places = Places::from(&progress.cohort);
        let mut tally = std::mem::take(&mut driven.tally);

        let mut consumers = registry.of(id);
        consumers.retain(|it| it.report.released && it.has_vote);
        let trial = Trial {
            release: rollout.release.as_u64(),
            began,
            step_began,
            pause: Duration::from_millis(rollout.pause_ms),
            listens_since: registry.listens_since,
            now,
        };
        let situation = Situation {
            rollout,
            options,
            places: &places,
            has_current: releases.current.is_some(),
            consumers: &consumers,
            is_complete: registry.is_complete(&id.0),
            trial,
            deadline: Duration::from_millis(deadline_ms),
        };
        // Every report needs this lock, and the decision visits all consumers.
        drop(registry);
        let decision = decide(&situation, &mut tally);
        self.registry().rollouts.entry(id.clone()).and_modify(|driven| driven.tally = tally);
        decision
    }

    async fn carry_out(
        &self,
        id: &PrefixId,
        seen: Revision,
        release: String,
        is_last_step: bool,
        decision: Decision,
    ) -> Result<()> {
        let (namespace, prefix) = id;
        let propose = async |action| {
            let command = ReleaseCommand { namespace: namespace.clone(), prefix: prefix.clone(), action };
            let command = Command::History(HistoryCommand::Release(command));
            let applied = Box::pin(self.raft.propose(command, None)).await;
            let applied = applied.map_err(|error| ServiceError::of_proposal(error, false))?;
            Result::Ok(applied.outcome.map(|_| applied.revision)?)
        };
        let resource = format!("{namespace}/keys/{prefix}*");
        let counters = &self.counters;

        match decision {
            Decision::Wait(what) => {
                self.registry()
                    .rollouts
                    .entry(id.clone())
                    .and_modify(|driven| driven.waiting_for = Some(what));
            }
            Decision::SetPlaces(places) => {
                propose(ReleaseAction::SetCohort { seen, cohort: Cohort::from(&places) }).await?;
            }
            Decision::Advance => {
                let advance = RolloutAction::Advance { seen, rank: None };
                let revision = propose(ReleaseAction::Rollout(advance)).await?;
                if is_last_step {
                    counters.completed.inc();
                    self.audit.record_rollout_end(&resource, release, revision, None);
                }
            }
            Decision::Withdraw(cause, reason) => {
                let counter = match cause {
                    Cause::Failure(consumer) => {
                        // Before the proposal, so that no status has the reason without the error.
                        self.registry().failures.insert(id.clone(), (reason.clone(), consumer));
                        &counters.failures
                    }
                    Cause::Death => &counters.deaths,
                    Cause::Deadline => &counters.deadlines,
                };
                let abort = RolloutAction::Abort { seen: Some(seen), reason: reason.clone() };
                let revision = propose(ReleaseAction::Rollout(abort)).await?;
                counter.inc();
                tracing::warn!(%namespace, ?prefix, release, ?reason, "withdrew a release");
                self.audit.record_rollout_end(&resource, release, revision, Some(reason));
            }
        }
        Ok(())
    }
}
