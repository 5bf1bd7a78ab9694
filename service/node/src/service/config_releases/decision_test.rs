//! Runs the decision through every short sequence of events, in a world that knows what really happened to each process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::releases::ConsumerReport;
use holdfast_core::Revision;
use holdfast_core::domain::{Cohort, Rollout, RolloutStep};
use tokio::time::Instant;

use super::consumer::{CONSUMER_TTL, Consumer, hash};
use super::decision::{Cause, Decision, Situation, decide};

const OLD: u64 = 1;
const NEW: u64 = 2;
const TICK: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_secs(20);
const DEADLINE: Duration = Duration::from_secs(150);

/// An event concerns the first process that has the release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Tick,
    Crash,
    CrashAndRestart,
    /// It keeps reporting, but no longer that it runs the release.
    Hang,
    Fail,
    MissOneCheck,
    Replace,
    RestartInOrder,
    ScaleUp,
    ChangeLeader,
}

use Event::*;

const EVENTS: [Event; 10] =
    [Tick, Crash, CrashAndRestart, Hang, Fail, MissOneCheck, Replace, RestartInOrder, ScaleUp, ChangeLeader];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Current,
    Failure,
    Death,
    Deadline,
}

#[derive(Clone)]
struct Process {
    report: ConsumerReport,
    rank: u64,
    well_since: Option<Instant>,
}

#[derive(Clone)]
struct World {
    rollout: Rollout,
    cohort: Cohort,
    step_began: Instant,
    known: BTreeMap<String, Arc<Consumer>>,
    listens_since: Instant,
    now: Instant,
    processes: Vec<Process>,
    started: usize,
    /// Whether a process that had the release has died or failed.
    is_harmed: bool,
    end: Option<End>,
    events: Vec<Event>,
}

impl World {
    fn new(first: RolloutStep, processes: usize) -> Self {
        let now = Instant::now() + CONSUMER_TTL;
        let steps = vec![first, RolloutStep::Percent(100)];
        let mut world = Self {
            rollout: Rollout {
                release: Revision::new(NEW),
                steps,
                pause_ms: PAUSE.as_secs() * 1_000,
                begun: 0,
                rank: None,
            },
            cohort: Cohort::default(),
            step_began: now,
            known: BTreeMap::new(),
            listens_since: now - CONSUMER_TTL,
            now,
            processes: Vec::new(),
            started: 0,
            is_harmed: false,
            end: None,
            events: Vec::new(),
        };
        (0..processes).for_each(|_| world.start(None));
        world.settle();
        world
    }

    fn start(&mut self, name: Option<String>) {
        self.started += 1;
        let mut report = ConsumerReport::default();
        report.id = self.started.to_string();
        report.name = name.unwrap_or_else(|| format!("pod-{}", self.started));
        report.received = OLD;
        report.applied = OLD;
        self.processes.push(Process { rank: hash(&report.name), report, well_since: None });
        self.report(self.processes.len() - 1);
    }

    fn report(&mut self, at: usize) {
        let report = self.processes[at].report.clone();
        let before = self.known.get(&report.id).map(Arc::as_ref);
        let consumer = Consumer::new(report, before, self.now);
        self.known.insert(consumer.report.id.clone(), Arc::new(consumer));
    }

    fn reached(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter().filter(|it| it.report.received == NEW)
    }

    fn deliver(&mut self) {
        for at in 0..self.processes.len() {
            let process = &mut self.processes[at];
            let is_reached = self.rollout.includes(&self.cohort, process.rank, &process.report.labels);
            assert!(
                is_reached || process.report.received == OLD,
                "the release was taken away: {:?}",
                self.events
            );
            if is_reached && process.report.received == OLD {
                process.report.received = NEW;
                process.report.applied = NEW;
                process.well_since = Some(self.now);
                self.report(at);
            }
        }
    }

    /// Executes decisions until the rollout waits or has ended.
    fn settle(&mut self) {
        while self.end.is_none() {
            self.deliver();
            let situation = Situation {
                rollout: &self.rollout,
                cohort: Some(&self.cohort),
                has_current: true,
                consumers: &self.known.values().cloned().collect::<Vec<_>>(),
                is_complete: self.listens_since + CONSUMER_TTL <= self.now,
                listens_since: self.listens_since,
                step_began: self.step_began,
                deadline: DEADLINE,
                now: self.now,
            };
            match decide(&situation) {
                Decision::Wait(_) => {
                    return assert!(self.now < self.step_began + DEADLINE, "{:?}", self.events);
                }
                Decision::SetCohort(cohort) => self.cohort = cohort,
                Decision::Advance(rank) => self.advance(rank),
                Decision::Withdraw(Cause::Failure(_), _) => self.end = Some(End::Failure),
                Decision::Withdraw(Cause::Death, _) => self.end = Some(End::Death),
                Decision::Withdraw(Cause::Deadline, _) => self.end = Some(End::Deadline),
            }
        }
    }

    fn advance(&mut self, rank: Option<u64>) {
        if self.rollout.begun > 0 {
            let is_proof = |it: &Process| {
                it.well_since.is_some_and(|since| since.max(self.step_began) + PAUSE <= self.now)
            };
            let is_well = !self.is_harmed && self.reached().all(|it| it.well_since.is_some());
            assert!(is_well && self.reached().any(is_proof), "a step passed after {:?}", self.events);
        }
        self.end = (self.rollout.begun == self.rollout.steps.len()).then_some(End::Current);
        self.rollout.begun += 1;
        self.rollout.rank = self.rollout.rank.max(rank);
        self.step_began = self.now;
    }

    fn happen(&mut self, event: Event) {
        self.events.push(event);
        self.now += Duration::from_millis(1);
        match (event, self.processes.iter().position(|it| it.report.received == NEW)) {
            (Tick, _) => {
                self.now += TICK;
                (0..self.processes.len()).for_each(|at| self.report(at));
            }
            (ScaleUp, _) => self.start(None),
            (ChangeLeader, _) => {
                self.known.clear();
                self.listens_since = self.now;
            }
            (_, None) => {}
            (Crash | CrashAndRestart, Some(at)) => {
                self.is_harmed = true;
                let name = self.processes.remove(at).report.name;
                if event == CrashAndRestart {
                    self.start(Some(name));
                }
            }
            (Replace | RestartInOrder, Some(at)) => {
                self.processes[at].report.leaving = true;
                self.report(at);
                let name = self.processes.remove(at).report.name;
                self.start((event == RestartInOrder).then_some(name));
            }
            (Hang, Some(at)) => {
                self.processes[at].report.applied = 0;
                self.processes[at].well_since = None;
            }
            (Fail, Some(at)) => {
                self.is_harmed = true;
                self.processes[at].report.failed = true;
                self.report(at);
            }
            (MissOneCheck, Some(at)) => {
                let process = &mut self.processes[at];
                process.report.error = Some(self.events.len().to_string());
                process.well_since = process.well_since.and(Some(self.now));
            }
        }
        self.settle();
    }

    fn run_to_end(mut self) -> End {
        loop {
            match self.end {
                Some(end) => return end,
                None => self.happen(Tick),
            }
        }
    }

    /// Checks the end of this sequence, and of all that continue it by up to `depth` events.
    fn explore(&self, depth: usize) {
        let end = self.clone().run_to_end();
        let is_hung = self.reached().any(|it| it.well_since.is_none());
        let restarts = self.events.iter().filter(|event| **event == RestartInOrder).count();
        let is_right = match end {
            End::Current => !self.is_harmed && !is_hung,
            End::Failure => self.events.contains(&Fail),
            End::Death => self.is_harmed || restarts >= 2,
            End::Deadline => is_hung && !self.is_harmed,
        };
        assert!(is_right, "{end:?} after {:?}", self.events);
        for event in EVENTS.into_iter().filter(|_| depth > 0 && self.end.is_none()) {
            let mut next = self.clone();
            next.happen(event);
            next.explore(depth - 1);
        }
    }
}

#[test]
#[ignore = "slow: make test-all"]
fn after_any_events_a_step_passes_only_on_health_and_a_good_release_becomes_current() {
    let mut world = World::new(RolloutStep::Percent(50), 3);
    world.explore(5);
    while world.rollout.begun == 1 {
        world.happen(Tick);
    }
    world.explore(4);
    World::new(RolloutStep::Percent(10), 2).explore(4);
}

#[test]
fn a_share_follows_the_consumers_that_exist() {
    let mut world = World::new(RolloutStep::Percent(10), 2);
    for count in 3..=40_usize {
        world.happen(ScaleUp);
        assert_eq!(world.reached().count(), count.div_ceil(10));
    }
    assert_eq!(World::new(RolloutStep::Percent(30), 1_000).reached().count(), 300);
}

#[test]
fn a_good_release_becomes_current_while_pods_are_replaced_without_end() {
    let mut world = World::new(RolloutStep::Percent(50), 20);
    while world.end.is_none() {
        world.happen(Replace);
        world.happen(Tick);
    }
    assert_eq!(world.end, Some(End::Current));
}

#[test]
fn a_step_without_consumers_misses_its_deadline() {
    let mistyped = RolloutStep::Labels([("zone".to_owned(), "none".to_owned())].into());
    assert_eq!(World::new(mistyped, 3).run_to_end(), End::Deadline);
    assert_eq!(World::new(RolloutStep::Percent(50), 0).run_to_end(), End::Deadline);
}

#[test]
fn a_consumer_that_keeps_stopping_in_order_withdraws_the_release_before_another_gets_it() {
    let mut world = World::new(RolloutStep::Percent(10), 5);
    [RestartInOrder, Tick, RestartInOrder].into_iter().for_each(|event| world.happen(event));
    assert_eq!(world.end, Some(End::Death));
    assert_eq!(world.reached().count(), 1);
}

#[test]
fn a_release_whose_consumers_have_all_left_does_not_become_current() {
    let mut world = World::new(RolloutStep::Percent(100), 1);
    world.rollout.steps.pop();
    world.processes[0].report.leaving = true;
    world.report(0);
    world.processes.clear();
    [Tick, ChangeLeader].into_iter().for_each(|event| world.happen(event));
    assert_eq!(world.run_to_end(), End::Deadline);
}

#[test]
fn a_late_pod_that_never_becomes_healthy_holds_the_step() {
    let mut world = World::new(RolloutStep::Percent(100), 1);
    [Tick, ScaleUp, Tick, ScaleUp].into_iter().for_each(|event| world.happen(event));
    world.processes[2].report.applied = 0;
    world.processes[2].well_since = None;
    assert_eq!(world.run_to_end(), End::Deadline);
}
