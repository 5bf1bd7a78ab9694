//! A fleet and its leader for tests of the decision. Time passes in seconds, in each of which every process reports.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_api::releases::ConsumerReport;
use holdfast_core::domain::{Cohort, Rollout, RolloutOptions, RolloutStep};
use holdfast_core::{NamespaceName, Revision};
use tokio::time::Instant;

use super::{Cause, Decision, Situation, Tally, decide};
use crate::PrefixId;
use crate::consumer::{CONSUMER_TTL, hash};
use crate::fleet::Trial;
use crate::places::{Places, reaches};
use crate::registry::Registry;

const OLD: u64 = 1;
pub(super) const NEW: u64 = 2;
const DEADLINE: Duration = Duration::from_secs(780);
/// The failed health checks after which a client reports a failure.
const HEALTH_FAILURES: u64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Current,
    Failure,
    Death,
    Deadline,
}

pub(super) struct Process {
    pub(super) report: ConsumerReport,
    /// The position of its pod in the fleet, which its replacement takes.
    pub(super) slot: usize,
    /// The seconds since its start, and those for which it has had the new release.
    pub(super) age: u64,
    pub(super) tested: u64,
    pub(super) is_ill: bool,
    has_passed: bool,
    failures: u64,
}

pub(super) struct World {
    pub(super) rollout: Rollout,
    pub(super) options: RolloutOptions,
    pub(super) cohort: Cohort,
    pub(super) processes: Vec<Process>,
    /// The seconds since the rollout began, and since its step did.
    pub(super) second: u64,
    pub(super) step_second: u64,
    /// The names that have had the new release.
    pub(super) reached: BTreeSet<String>,
    /// The last reason of a wait or a withdrawal.
    pub(super) said: String,
    registry: Registry,
    tally: Tally,
    now: Instant,
    began: Instant,
    step_began: Instant,
    is_complete_at: Instant,
    started: usize,
}

fn id() -> PrefixId {
    (NamespaceName::default_namespace(), "app/".to_owned())
}

impl World {
    /// Starts a rollout with these shares and the default pause to pods with the names `old-N`.
    pub(super) fn new(pods: usize, shares: &[u8]) -> Self {
        let steps = Vec::from_iter(shares.iter().chain(&[100]).map(|share| RolloutStep::Percent(*share)));
        let begun = usize::from(shares.is_empty());
        let registry = Registry::default();
        let now = registry.listens_since;
        let mut world = Self {
            rollout: Rollout { release: Revision::new(NEW), steps, pause_ms: 60_000, begun, rank: None },
            options: RolloutOptions::default(),
            cohort: Cohort::default(),
            processes: Vec::new(),
            second: 0,
            step_second: 0,
            reached: BTreeSet::new(),
            said: String::new(),
            registry,
            tally: Tally::default(),
            now,
            began: now,
            step_began: now,
            is_complete_at: now,
            started: 0,
        };
        (0..pods).for_each(|slot| _ = world.start(slot, Some(format!("old-{slot}"))));
        world
    }

    /// Starts a process, by default under a new name.
    pub(super) fn start(&mut self, slot: usize, name: Option<String>) -> &mut Process {
        self.started += 1;
        let mut report = ConsumerReport::default();
        report.id = self.started.to_string();
        report.name = name.unwrap_or_else(|| format!("new-{}", self.started));
        report.prefixes = vec![id().1];
        report.released = true;
        self.processes.push(Process {
            report,
            slot,
            age: 0,
            tested: 0,
            is_ill: false,
            has_passed: false,
            failures: 0,
        });
        self.processes.last_mut().unwrap()
    }

    /// Ends processes without a word, and returns them.
    pub(super) fn kill(&mut self, is_meant: impl Fn(&Process) -> bool) -> Vec<Process> {
        self.processes.extract_if(.., |it| is_meant(it)).collect()
    }

    /// Ends processes, each of which sends a last report.
    pub(super) fn stop(&mut self, is_meant: impl Fn(&Process) -> bool) -> Vec<Process> {
        let mut stopped = self.kill(is_meant);
        for process in &mut stopped {
            process.report.leaving = !process.report.failed;
            self.send(&process.report);
        }
        stopped
    }

    pub(super) fn send(&mut self, report: &ConsumerReport) {
        self.registry.record(&id().0, report, true, self.now);
    }

    /// Makes a leader take over that knows only the replicated state.
    pub(super) fn change_leader(&mut self) {
        self.registry = Registry::default();
        self.registry.listens_since = self.now;
        self.tally = Tally::default();
        self.began = self.step_began;
        self.is_complete_at = self.now + CONSUMER_TTL;
    }

    pub(super) fn has_place(&self, process: &Process) -> bool {
        self.cohort.ranks.contains(&hash(&process.report.name))
    }

    pub(super) fn elders_reached(&self) -> usize {
        self.reached.iter().filter(|name| name.starts_with("old-")).count()
    }

    /// Runs the rollout to its end. `script` is called in each second.
    pub(super) fn run(&mut self, mut script: impl FnMut(&mut Self)) -> End {
        loop {
            self.now += Duration::from_secs(1);
            script(self);
            self.registry.rollouts.entry(id()).or_default();
            self.report_all();
            self.registry.forget_silent(self.now);
            if let Some(end) = self.decide() {
                return end;
            }
            self.second += 1;
            self.step_second += 1;
        }
    }

    fn report_all(&mut self) {
        let selection = self.cohort.clone();
        for process in &mut self.processes {
            let Process { report, .. } = process;
            let is_reached = reaches(&self.rollout, &selection, hash(&report.name), report);
            let assigned = if is_reached { NEW } else { OLD };
            if report.received != assigned && !(report.once && report.received != 0) {
                report.received = assigned;
                report.failed = false;
                process.has_passed = !process.is_ill;
            }
            let is_tested = report.received == NEW;
            process.age += 1;
            process.tested += u64::from(is_tested);
            process.failures += u64::from(is_tested && process.is_ill && process.has_passed);
            report.failed |= is_tested && process.failures >= HEALTH_FAILURES;
            report.applied = if is_tested && process.is_ill && !report.failed { 0 } else { report.received };
            self.reached.extend(is_tested.then(|| report.name.clone()));
            self.registry.record(&id().0, report, true, self.now);
        }
    }

    fn decide(&mut self) -> Option<End> {
        for _ in 0..100 {
            let now = self.now;
            let trial = Trial {
                release: NEW,
                began: self.began,
                step_began: self.step_began,
                pause: Duration::from_millis(self.rollout.pause_ms),
                listens_since: self.registry.listens_since,
                now,
            };
            let situation = Situation {
                rollout: &self.rollout,
                options: self.options,
                places: &Places::from(&self.cohort),
                has_current: true,
                consumers: &self.registry.of(&id()),
                is_complete: self.is_complete_at <= now,
                trial,
                deadline: DEADLINE,
            };
            match decide(&situation, &mut self.tally) {
                Decision::Wait(what) => {
                    self.said = what;
                    return None;
                }
                Decision::SetPlaces(places) => self.cohort = Cohort::from(&places),
                Decision::Advance if self.rollout.begun == self.rollout.steps.len() => {
                    return Some(End::Current);
                }
                Decision::Advance => {
                    self.rollout.begun += 1;
                    self.step_began = now;
                    self.step_second = 0;
                }
                Decision::Withdraw(cause, reason) => {
                    self.said = reason;
                    return Some(match cause {
                        Cause::Failure(_) => End::Failure,
                        Cause::Death => End::Death,
                        Cause::Deadline => End::Deadline,
                    });
                }
            }
        }
        panic!("the decisions do not end")
    }
}
