//! The next action of a rollout, as a pure function of its replicated state, the consumers' reports and the time.
//!
//! Only a report is evidence of health. A step passes once its consumers have reported, a whole pause after the last of them
//! applied the release, that they still run it. So the mere passing of time can only withdraw a release.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::duration;
use holdfast_core::domain::{Cohort, Rollout, RolloutStep};
use tokio::time::Instant;

use super::consumer::{CONSUMER_TTL, Consumer, UNREADABLE};

/// The ranks of a cohort, and its witnesses. Every report reads them.
pub(super) const COHORT_MAX: usize = 256;
/// The times that a consumer may stop in order within the pause and start again.
const RESTARTS_MAX: usize = 1;

/// Everything that a decision depends on.
pub(super) struct Situation<'a> {
    pub(super) rollout: &'a Rollout,
    /// `None` below cluster level 5, where a share is fixed when its step begins.
    pub(super) cohort: Option<&'a Cohort>,
    /// Whether there is a release to go back to.
    pub(super) has_current: bool,
    /// Those that follow releases, with those that have left or died.
    pub(super) consumers: &'a [Arc<Consumer>],
    /// Whether every living consumer is among them.
    pub(super) is_complete: bool,
    pub(super) listens_since: Instant,
    pub(super) step_began: Instant,
    pub(super) deadline: Duration,
    pub(super) now: Instant,
}

pub(super) enum Decision {
    /// Nothing changes until this has happened.
    Wait(String),
    SetCohort(Cohort),
    /// Begins the next step, with the consumers up to a rank, or ends the last one.
    Advance(Option<u64>),
    Withdraw(Cause, String),
}

pub(super) enum Cause {
    Failure(Arc<Consumer>),
    Death,
    Deadline,
}

pub(super) fn decide(situation: &Situation<'_>) -> Decision {
    // Failures come first: the checks below ignore silent consumers, so a step could pass although one has died.
    if let Some(withdrawal) = situation.failure().or_else(|| situation.death()) {
        return withdrawal;
    }

    let awaited = situation.awaited();
    if let Some(what) = &awaited
        && situation.step_began + situation.deadline <= situation.now
    {
        let step = situation.rollout.begun.max(1);
        let reason = format!(
            "step {step} missed its deadline of {} while it waited for {what}",
            brief(situation.deadline)
        );
        return Decision::Withdraw(Cause::Deadline, reason);
    }

    // A share must be full before its step can pass.
    if let Some(cohort) = situation.changed_cohort() {
        return Decision::SetCohort(cohort);
    }
    awaited.map_or_else(|| Decision::Advance(situation.next_rank()), Decision::Wait)
}

impl Situation<'_> {
    const fn pause(&self) -> Duration {
        Duration::from_millis(self.rollout.pause_ms)
    }

    fn step(&self) -> Option<&RolloutStep> {
        self.rollout.steps.get(self.rollout.begun.checked_sub(1)?)
    }

    fn is_reached(&self, consumer: &Consumer) -> bool {
        self.rollout.includes(
            self.cohort.unwrap_or(&Cohort::default()),
            consumer.rank,
            &consumer.report.labels,
        )
    }

    fn is_selected(&self, step: &RolloutStep, consumer: &Consumer) -> bool {
        self.rollout.selects(
            step,
            self.cohort.unwrap_or(&Cohort::default()),
            consumer.rank,
            &consumer.report.labels,
        )
    }

    const fn has_received(&self, consumer: &Consumer) -> bool {
        consumer.report.received == self.rollout.release.as_u64()
    }

    const fn has_applied(&self, consumer: &Consumer) -> bool {
        self.has_received(consumer) && consumer.report.applied == consumer.report.received
    }

    fn has_outlasted_pause(&self, consumer: &Consumer) -> bool {
        self.has_applied(consumer) && consumer.steady_since + self.pause() <= consumer.seen_at
    }

    fn has_left_early(&self, consumer: &Consumer) -> bool {
        consumer.report.leaving && self.has_received(consumer) && !self.has_outlasted_pause(consumer)
    }

    fn is_silent(&self, consumer: &Consumer) -> bool {
        consumer.silence(self.listens_since, self.now) >= CONSUMER_TTL
    }

    /// Returns the consumers that take each new release.
    fn followers(&self) -> impl Iterator<Item = &Consumer> {
        self.consumers.iter().map(Arc::as_ref).filter(|it| !it.report.once)
    }

    fn running(&self) -> impl Iterator<Item = &Consumer> {
        self.followers().filter(|it| !it.report.leaving && !self.is_silent(it))
    }

    /// Returns the consumers that have just left early. The release may be the cause, in which case they will be back.
    fn departed(&self) -> impl Iterator<Item = &Consumer> {
        self.followers().filter(|it| self.has_left_early(it) && !self.is_silent(it))
    }

    fn failure(&self) -> Option<Decision> {
        let failed = self
            .consumers
            .iter()
            .find(|it| it.report.failed && self.has_received(it) && self.is_reached(it))?;
        // The error itself may quote a value, so it enters neither the state nor a log.
        let what = if failed.report.error.as_deref() == Some(UNREADABLE) {
            UNREADABLE
        } else if self.has_applied(failed) {
            "failed while it ran the release"
        } else {
            "failed"
        };
        Some(Decision::Withdraw(Cause::Failure(Arc::clone(failed)), format!("{} {what}", failed.report.name)))
    }

    fn death(&self) -> Option<Decision> {
        let is_dead = |it: &&Consumer| self.has_received(it) && !it.report.leaving && self.is_silent(it);
        let known: BTreeSet<_> = self.followers().map(|it| it.instance).collect();
        let reason = if let Some(dead) = self.followers().find(is_dead) {
            format!("{} died or froze after it got the release", dead.report.name)
        } else if self.is_complete && self.cohort.is_some_and(|cohort| !cohort.witnesses.is_subset(&known)) {
            "a consumer died or froze after it got the release, and never reported to the new leader"
                .to_owned()
        } else {
            format!("{} keeps restarting since it got the release", self.restarting()?.report.name)
        };
        Some(Decision::Withdraw(Cause::Death, reason))
    }

    /// Finds a name whose processes have all left early too often. Those of one server overlap, and so count as one life.
    fn restarting(&self) -> Option<&Consumer> {
        let mut lives: BTreeMap<_, _> =
            self.followers().filter(|it| self.has_left_early(it)).map(|it| (it.rank, Vec::new())).collect();
        for consumer in self.followers().filter(|it| self.has_received(it)) {
            lives.entry(consumer.rank).and_modify(|processes| processes.push(consumer));
        }
        lives.into_values().find_map(|mut processes| {
            processes.sort_by_key(|it| it.received_at);
            let mut ended_at = None;
            let mut restarts = 0;
            for process in processes {
                restarts += usize::from(ended_at.is_some_and(|at| at <= process.received_at));
                if restarts > RESTARTS_MAX {
                    return Some(process);
                } else if !self.has_left_early(process) {
                    break;
                }
                ended_at = ended_at.max(Some(process.seen_at));
            }
            None
        })
    }

    /// Returns what the current step still waits for.
    fn awaited(&self) -> Option<String> {
        let missing = self.step().and_then(|step| self.missing_evidence(step));
        missing.or_else(|| (!self.is_complete).then(|| "all consumers to report to the leader".to_owned()))
    }

    fn missing_evidence(&self, step: &RolloutStep) -> Option<String> {
        let own = || self.running().filter(|it| self.is_selected(step, it));
        let end = self.end_of_pause(own());
        let required = || {
            let is_after_end = |it: &Consumer| self.has_received(it) && end < it.received_at;
            self.running().filter(move |it| self.is_reached(it) && !is_after_end(it))
        };
        if let Some(pending) = name(required().filter(|it| !self.has_applied(it))) {
            return Some(format!("{pending} to apply the release and pass any health check"));
        }

        let needs_consumer = self.running().next().is_some()
            || (self.has_current && self.rollout.steps.len() > 1)
            || self.cohort.is_some_and(|cohort| cohort.has_delivered)
            || self.followers().any(|it| self.has_received(it));
        if !needs_consumer {
            return None;
        }
        // A program that reads its config only once gives evidence if it happens to start during the step.
        let stands_in =
            |it: &Arc<Consumer>| it.report.once && self.is_selected(step, it) && self.has_outlasted_pause(it);
        if own().next().is_none() && !self.consumers.iter().any(stands_in) {
            return Some(format!("a running consumer that the step {step} selects"));
        }

        if self.now < end {
            return Some(format!("the pause to end in {}", brief(end - self.now)));
        }
        name(required().filter(|it| it.seen_at < end))
            .map(|quiet| format!("{quiet} to report after the pause"))
    }

    /// Returns the time from which reports complete the evidence of the step that has these consumers.
    fn end_of_pause<'c>(&self, own: impl Iterator<Item = &'c Consumer>) -> Instant {
        // In a large fleet, some pod is always new. So one that comes long after the others does not extend the pause.
        let oldest = own.filter(|it| self.has_applied(it)).map(|it| it.steady_since).min();
        let late_from = oldest.map(|since| since.max(self.step_began) + self.pause().max(CONSUMER_TTL));
        let counts =
            |it: &&Consumer| self.has_received(it) && late_from.is_none_or(|from| it.received_at <= from);
        let pauses = self.running().filter(counts).map(|it| it.steady_since + self.pause());
        let absences = self
            .followers()
            .filter(counts)
            .filter(|it| self.has_left_early(it))
            .map(|it| it.seen_at + CONSUMER_TTL);
        pauses.chain(absences).fold(self.step_began + self.pause(), Instant::max)
    }

    /// Returns the ranks of the running consumers, and how many of them make up a share.
    fn share(&self, percent: u8) -> (BTreeSet<u64>, usize) {
        let ranks: BTreeSet<_> = self.running().map(|it| it.rank).collect();
        let count = (ranks.len() * usize::from(percent)).div_ceil(100);
        (ranks, count)
    }

    fn changed_cohort(&self) -> Option<Cohort> {
        let mut cohort = self.cohort?.clone();
        for consumer in self.followers() {
            cohort.has_delivered |= self.has_received(consumer);
            if consumer.report.leaving || !self.has_received(consumer) {
                cohort.witnesses.remove(&consumer.instance);
            } else if cohort.witnesses.len() < COHORT_MAX {
                cohort.witnesses.insert(consumer.instance);
            }
        }
        // With an incomplete list, this would replace live consumers that have not reported to this leader yet.
        if let Some(&RolloutStep::Percent(percent @ ..100)) = self.step().filter(|_| self.is_complete) {
            self.fill_share(&mut cohort, percent);
        }
        (Some(&cohort) != self.cohort).then_some(cohort)
    }

    /// Replaces the consumers that are gone, and adds some if there are more now. It takes the release from none.
    fn fill_share(&self, cohort: &mut Cohort, percent: u8) {
        let (ranks, count) = self.share(percent);
        let departed: BTreeSet<_> = self.departed().map(|it| it.rank).collect();
        cohort.ranks.retain(|rank| ranks.contains(rank) || departed.contains(rank));
        if count > COHORT_MAX {
            cohort.rank_max = cohort.rank_max.max(ranks.iter().nth(count - 1).copied());
            return;
        }
        let is_selected = |rank: &u64| {
            self.rollout.selects(&RolloutStep::Percent(percent), cohort, *rank, &BTreeMap::new())
        };
        let missing = count.saturating_sub(ranks.union(&departed).filter(|rank| is_selected(rank)).count());
        let added: Vec<_> = ranks.into_iter().filter(|rank| !is_selected(rank)).take(missing).collect();
        cohort.ranks.extend(added);
    }

    fn next_rank(&self) -> Option<u64> {
        let &RolloutStep::Percent(percent) = self.rollout.steps.get(self.rollout.begun)? else { return None };
        let (ranks, count) = self.share(percent);
        match ranks.into_iter().take(count).next_back() {
            Some(last) => self.cohort.is_none().then_some(last),
            // Without consumers to choose from, it is that share of all possible names.
            None => Some(u64::MAX / 100 * u64::from(percent)),
        }
    }
}

/// Names the first consumer and counts the others.
fn name<'a>(mut consumers: impl Iterator<Item = &'a Consumer>) -> Option<String> {
    let first = &consumers.next()?.report.name;
    Some(match consumers.count() {
        0 => first.clone(),
        others => format!("{first} and {others} more"),
    })
}

fn brief(time: Duration) -> String {
    duration::brief(u64::try_from(time.as_millis().next_multiple_of(1_000)).unwrap_or(u64::MAX))
}
