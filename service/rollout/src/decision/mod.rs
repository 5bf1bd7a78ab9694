//! The next action of a rollout, as a pure function of its replicated state, the consumers' reports and the time.
//!
//! It never asks why a process has ended. It counts places:
//!
//! 1. A step has places, which are fixed when it begins. Any process of a name fills the place of that name.
//! 2. A place falls vacant when its consumer goes. It passes to a consumer that has started since the rollout began, and only
//!    once in a step to an older one, so that a fatal release cannot walk through the fleet.
//! 3. A place has failed when it falls vacant for the third time, or its health check keeps failing.
//! 4. The step passes when all places but its tolerance have been healthy for the pause.
//! 5. The release is withdrawn when a consumer rejects it, when more places than the tolerance have failed, or at the deadline.

mod assign;
mod describe;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::{Cohort, Rollout, RolloutOptions};
use tokio::time::Instant;

use self::describe::{brief, wait, wait_for_pause};
use super::consumer::{Consumer, UNREADABLE};
use super::default_pause_ms;
use super::fleet::{Named, Trial, by_name};
use super::places::{Gate, Places, reaches};

/// The wait of a manual step that has passed, while its places are healthy.
pub const CONTINUE: &str = "`holdfast config release continue`";
const TOLERANCE_PERCENT_DEFAULT: u8 = 10;
/// The number of vacancies at which a place has failed.
const VACANCIES_FATAL: i64 = 3;

/// Everything that a decision depends on.
pub(crate) struct Situation<'a> {
    pub(crate) rollout: &'a Rollout,
    pub(crate) options: RolloutOptions,
    pub(crate) places: &'a Places,
    /// Whether there is a release to go back to.
    pub(crate) has_current: bool,
    /// Those that follow releases, with those that have gone.
    pub(crate) consumers: &'a [Arc<Consumer>],
    /// Whether every living consumer is among them.
    pub(crate) is_complete: bool,
    pub(crate) trial: Trial,
    pub(crate) deadline: Duration,
}

/// The past of the places in the current step. A new leader starts without it, and so begins the pause again.
#[derive(Clone, Default)]
pub(crate) struct Tally {
    step: usize,
    /// By the rank of the consumer that holds or held the place.
    places: BTreeMap<u64, Occupancy>,
    has_job_succeeded: bool,
    /// For a manual step that has passed: when its places were last healthy, and when it was continued.
    healthy_at: Option<Instant>,
    continued_at: Option<Instant>,
}

#[derive(Clone, Copy, Default)]
struct Occupancy {
    /// Its vacancies are this, and the departures of its consumer.
    offset: i64,
    vacancies: i64,
    is_proved: bool,
    has_failed: bool,
}

pub(crate) enum Decision {
    /// Nothing changes until this has happened.
    Wait(String),
    SetPlaces(Places),
    /// Begins the next step, or ends the last one.
    Advance,
    Withdraw(Cause, String),
}

pub(crate) enum Cause {
    Failure(Arc<Consumer>),
    Death,
    Deadline,
}

pub(crate) fn decide(situation: &Situation<'_>, tally: &mut Tally) -> Decision {
    let Situation { rollout, places, trial, deadline, .. } = *situation;
    if tally.step != rollout.begun {
        *tally = Tally { step: rollout.begun, ..Tally::default() };
    }
    let judge = Judge { situation, names: by_name(situation.consumers, trial), cohort: Cohort::from(places) };
    if judge.has_gate(Gate::Continued) {
        tally.continued_at.get_or_insert(trial.now);
    }
    let decision = judge.rejection().unwrap_or_else(|| judge.next(tally));
    let is_healthy = matches!(&decision, Decision::Wait(what) if what == CONTINUE);
    if judge.has_passed() && (is_healthy || tally.healthy_at.is_none()) {
        tally.healthy_at = Some(trial.now);
    }
    let is_overdue = !is_healthy && tally.healthy_at.unwrap_or(trial.step_began) + deadline <= trial.now;
    if is_overdue && let Decision::Wait(what) = &decision {
        let step = rollout.begun.max(1);
        let reason =
            format!("step {step} missed its deadline of {} while it waited for {what}", brief(deadline));
        return Decision::Withdraw(Cause::Deadline, reason);
    }
    decision
}

struct Judge<'a> {
    situation: &'a Situation<'a>,
    names: BTreeMap<u64, Named<'a>>,
    cohort: Cohort,
}

impl Judge<'_> {
    fn rejection(&self) -> Option<Decision> {
        let Situation { consumers, trial, .. } = self.situation;
        let failed =
            consumers.iter().find(|it| it.has_rejected() && trial.has_reached(it) && self.is_reached(it))?;
        // The error itself may quote a value, so it enters neither the state nor a log.
        let what = if failed.report.error.as_deref() == Some(UNREADABLE) { UNREADABLE } else { "failed" };
        Some(Decision::Withdraw(Cause::Failure(Arc::clone(failed)), format!("{} {what}", failed.report.name)))
    }

    fn next(&self, tally: &mut Tally) -> Decision {
        let Situation { rollout, places, is_complete, options, .. } = *self.situation;
        if rollout.begun < places.step {
            return Decision::Advance;
        }
        if !is_complete {
            return self.note_receivers().unwrap_or_else(|| wait("all consumers to report to the leader"));
        }
        if rollout.begun == 0 {
            return self.end_step();
        }
        let pending = if places.step == rollout.begun {
            self.judge_places(tally)
        } else {
            self.fix_places(rollout.begun).map(Decision::SetPlaces).or_else(|| self.judge_jobs(tally))
        };
        pending.unwrap_or_else(|| {
            if !options.is_manual || self.has_gate(Gate::Continued) {
                self.end_step()
            } else if self.has_gate(Gate::Passed) {
                wait(CONTINUE)
            } else {
                Decision::SetPlaces(Places { step: rollout.begun, gate: Gate::Passed, ..places.clone() })
            }
        })
    }

    fn has_gate(&self, gate: Gate) -> bool {
        let Situation { rollout, places, .. } = self.situation;
        places.step == rollout.begun && places.gate == gate
    }

    /// Returns whether a manual step has passed once. It ends only while its places are healthy, and its deadline runs only while they are not.
    fn has_passed(&self) -> bool {
        self.has_gate(Gate::Passed) || self.has_gate(Gate::Continued)
    }

    fn is_reached(&self, process: &Consumer) -> bool {
        reaches(self.situation.rollout, &self.cohort, process.rank, &process.report)
    }

    /// The places of the next step are stored before it begins, so that no leader can miss a consumer that it kills.
    fn end_step(&self) -> Decision {
        let next = self.fix_places(self.situation.rollout.begun + 1);
        next.map_or(Decision::Advance, Decision::SetPlaces)
    }

    /// Decides for a step that selects no consumer that follows releases. Returns `None` if it has passed.
    fn judge_jobs(&self, tally: &mut Tally) -> Option<Decision> {
        let Situation { rollout, consumers, has_current, trial, .. } = *self.situation;
        let step = &rollout.steps[rollout.begun - 1];
        tally.has_job_succeeded |=
            consumers.iter().any(|job| trial.has_succeeded(job) && self.is_reached(job));
        let has_followers = self.names.values().any(Named::is_present);
        let needs_evidence = has_followers || (has_current && rollout.steps.len() > 1);
        if needs_evidence && !tally.has_job_succeeded {
            return Some(wait(&format!("a running consumer that the step {step} selects")));
        }
        // Without any consumer, only a pause that the caller has chosen is kept.
        let is_default = rollout.pause_ms == default_pause_ms(rollout.steps.len() > 1);
        let rest = (trial.step_began + trial.pause).saturating_duration_since(trial.now);
        (!rest.is_zero() && (needs_evidence || !is_default)).then(|| wait_for_pause(rest))
    }

    /// Applies the rules to the places. Returns `None` if the step has passed.
    fn judge_places(&self, tally: &mut Tally) -> Option<Decision> {
        let Situation { places, options, .. } = *self.situation;
        let held = Vec::from_iter(places.holders.iter().map(|rank| (*rank, self.update(*rank, tally))));
        let percent = options.tolerance_percent.unwrap_or(TOLERANCE_PERCENT_DEFAULT);
        let tolerance = held.len() * usize::from(percent) / 100;
        let failed = Vec::from_iter(held.iter().filter(|(_, place)| place.has_failed).map(|(rank, _)| *rank));
        if tolerance < failed.len() {
            return Some(self.withdrawal(&failed, held.len(), tolerance));
        }

        let open =
            Vec::from_iter(held.iter().copied().filter(|(_, place)| !place.is_proved && !place.has_failed));
        let allowed = (tolerance + places.spare).min(held.len().saturating_sub(1));
        if open.len() + failed.len() <= allowed {
            return None;
        }
        let changed = self.pass_on(&open, tally);
        if changed != *places {
            return Some(Decision::SetPlaces(changed));
        }
        Some(self.describe_wait(&open, allowed.saturating_sub(failed.len()), held.len()))
    }

    /// Adds the reports of a place's consumer to its past.
    fn update(&self, rank: u64, tally: &mut Tally) -> Occupancy {
        let named = self.names.get(&rank);
        let is_present = named.is_some_and(Named::is_present);
        let departures = named.map(Named::departures);
        let offset = i64::from(!is_present) - departures.unwrap_or(0);
        let place = tally.places.entry(rank).or_insert(Occupancy { offset, ..Occupancy::default() });
        place.vacancies = place.vacancies.max(place.offset + departures.unwrap_or(0));
        place.is_proved |= named.is_some_and(Named::is_proved);
        if self.has_passed() {
            place.is_proved = named.is_some_and(|it| it.is_proved_now(tally.continued_at));
        }
        if self.has_passed() && place.is_proved {
            // The wait can last for days, in which ordinary restarts must not add up.
            place.offset -= place.vacancies;
            place.vacancies = 0;
        }
        place.has_failed |=
            VACANCIES_FATAL <= place.vacancies || named.and_then(Named::ill_process).is_some();
        *place
    }
}
