//! The consumers of one rollout by name, as the reports show them at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::releases::LABEL_EXIT_CODE;
use tokio::time::Instant;

use super::consumer::Consumer;

/// The time for which a process must outlive its failed health check. A program that drains fails it too, but then stops.
const FAILURE_TIME: Duration = Duration::from_secs(10);

/// The release under test, and the times by which reports are judged.
#[derive(Clone, Copy)]
pub(crate) struct Trial {
    pub(crate) release: u64,
    /// Reports from before this time are about an earlier rollout.
    pub(crate) began: Instant,
    pub(crate) step_began: Instant,
    pub(crate) pause: Duration,
    pub(crate) listens_since: Instant,
    pub(crate) now: Instant,
}

impl Trial {
    pub(crate) fn has_reached(&self, process: &Consumer) -> bool {
        process.report.received == self.release && self.began <= process.seen_at
    }

    /// Returns whether the reports of a process show that its name has run the release for a whole pause of this step.
    fn is_proved_by(&self, process: &Consumer) -> bool {
        let end = process.healthy_since.map(|since| since.max(self.step_began) + self.pause);
        self.has_reached(process) && end.is_some_and(|end| end <= process.seen_at)
    }

    /// Returns whether a program that reads its config once has done well with the release in this step.
    pub(crate) fn has_succeeded(&self, job: &Consumer) -> bool {
        let has_ended_well = job.report.labels.get(LABEL_EXIT_CODE).is_some_and(|code| code == "0");
        let is_in_step = self.has_reached(job) && self.step_began <= job.seen_at;
        job.report.once && ((is_in_step && has_ended_well) || self.is_proved_by(job))
    }
}

/// The processes of one name that follow releases.
pub(crate) struct Named<'a> {
    trial: Trial,
    /// The one that has reported last.
    pub(crate) last: &'a Consumer,
    processes: Vec<&'a Consumer>,
}

/// Groups the processes by the ranks of their names.
pub(crate) fn by_name(processes: &[Arc<Consumer>], trial: Trial) -> BTreeMap<u64, Named<'_>> {
    let mut names = BTreeMap::new();
    for process in processes.iter().map(Arc::as_ref).filter(|it| !it.report.once) {
        let named =
            names.entry(process.rank).or_insert(Named { trial, last: process, processes: Vec::new() });
        named.processes.push(process);
        if named.last.seen_at < process.seen_at {
            named.last = process;
        }
    }
    names
}

impl<'a> Named<'a> {
    pub(crate) fn present(&self) -> impl Iterator<Item = &'a Consumer> {
        self.processes.iter().copied().filter(|it| it.is_present(self.trial.listens_since, self.trial.now))
    }

    fn reached(&self) -> impl Iterator<Item = &'a Consumer> {
        self.processes.iter().copied().filter(|it| self.trial.has_reached(it))
    }

    pub(crate) fn is_present(&self) -> bool {
        self.present().next().is_some()
    }

    pub(crate) fn has_received(&self) -> bool {
        self.reached().next().is_some()
    }

    /// Returns how often all its processes have gone since it got the release. A crash counts only after the time for a report.
    pub(crate) fn departures(&self) -> i64 {
        let living = self.present().filter(|it| self.trial.has_reached(it)).map(|it| it.life).min();
        let ended = || self.reached().max_by_key(|it| it.seen_at).map(|it| it.life + 1);
        living.or_else(ended).unwrap_or(0)
    }

    pub(crate) fn is_proved(&self) -> bool {
        self.processes.iter().any(|it| self.trial.is_proved_by(it))
    }

    /// Returns whether a process that still runs has run the release for the pause, and has reported after a given time.
    pub(crate) fn is_proved_now(&self, after: Option<Instant>) -> bool {
        self.present().any(|it| self.trial.is_proved_by(it) && after < Some(it.seen_at))
    }

    /// Returns the time at which its pause can end, if it is healthy.
    pub(crate) fn end_of_pause(&self) -> Option<Instant> {
        let running = self.present().filter(|it| self.trial.has_reached(it));
        Some(running.filter_map(|it| it.healthy_since).min()?.max(self.trial.step_began) + self.trial.pause)
    }

    /// Returns a process whose health check keeps failing.
    pub(crate) fn ill_process(&self) -> Option<&'a Consumer> {
        self.reached().find(|it| it.failed_since.is_some_and(|since| since + FAILURE_TIME <= it.seen_at))
    }

    /// Returns whether it has had the release for this long, and has neither run it nor failed.
    pub(crate) fn is_stuck_for(&self, time: Duration) -> bool {
        self.reached().any(|it| it.received_at + time <= it.seen_at)
            && self.reached().all(|it| !it.was_healthy && !it.report.failed)
    }
}
