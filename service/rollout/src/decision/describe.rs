//! Says what a step waits for, or why its release is withdrawn, with the option that would change that.

use std::sync::Arc;
use std::time::Duration;

use holdfast_api::duration;

use super::{Cause, Decision, Judge, Occupancy};

impl Judge<'_> {
    fn name(&self, ranks: &[u64]) -> String {
        let known = ranks.iter().find_map(|rank| self.names.get(rank));
        let first = known.map_or("a consumer", |named| &named.last.report.name);
        if ranks.len() > 1 { format!("{first} and {} more", ranks.len() - 1) } else { first.to_owned() }
    }

    pub(super) fn withdrawal(&self, failed: &[u64], places: usize, tolerance: usize) -> Decision {
        let ill = failed.iter().find_map(|rank| self.names.get(rank)?.ill_process());
        let ill =
            ill.and_then(|ill| self.situation.consumers.iter().find(|it| std::ptr::eq(it.as_ref(), ill)));
        let counts =
            format!("{} of {places} places have failed, and --tolerance allows {tolerance}", failed.len());
        match ill {
            Some(ill) => {
                let reason = format!("{counts}; {} failed while it ran the release", ill.report.name);
                Decision::Withdraw(Cause::Failure(Arc::clone(ill)), reason)
            }
            None => {
                let reason = format!(
                    "{counts}; {} kept restarting or being replaced (where that is normal, choose a --pause below their life)",
                    self.name(failed)
                );
                Decision::Withdraw(Cause::Death, reason)
            }
        }
    }

    /// Says what is missing. `allowed` of the open places need not be proved.
    pub(super) fn describe_wait(&self, open: &[(u64, Occupancy)], allowed: usize, places: usize) -> Decision {
        let named = |rank: &u64| self.names.get(rank).filter(|named| named.is_present());
        let ranks = || open.iter().map(|(rank, _)| *rank);
        let vacant = Vec::from_iter(ranks().filter(|rank| named(rank).is_none()));
        if allowed < vacant.len() {
            return wait(&format!(
                "new consumers in the place of {}: {} of {places} places are vacant; if the fleet has shrunk on purpose, promote \
                 the release, or roll it out with a higher --tolerance",
                self.name(&vacant),
                vacant.len()
            ));
        }
        let unhealthy =
            Vec::from_iter(ranks().filter(|rank| named(rank).is_some_and(|it| it.end_of_pause().is_none())));
        if allowed < vacant.len() + unhealthy.len() {
            return wait(&format!(
                "{} to apply the release and pass any health check; --tolerance allows {allowed} of {places} not to",
                self.name(&unhealthy)
            ));
        }
        let mut ends = Vec::from_iter(ranks().filter_map(|rank| named(&rank)?.end_of_pause()));
        ends.sort();
        let end = ends.get(open.len().saturating_sub(allowed + 1)).copied();
        match end
            .map(|end| end.saturating_duration_since(self.situation.trial.now))
            .filter(|rest| !rest.is_zero())
        {
            Some(rest) => wait_for_pause(rest),
            None => wait(&format!("{} to report after the pause", self.name(&Vec::from_iter(ranks())))),
        }
    }
}

pub(super) fn wait(what: &str) -> Decision {
    Decision::Wait(what.to_owned())
}

pub(super) fn wait_for_pause(rest: Duration) -> Decision {
    Decision::Wait(format!("the pause to end in {}", brief(rest)))
}

pub(super) fn brief(time: Duration) -> String {
    duration::brief(u64::try_from(time.as_millis().next_multiple_of(1_000)).unwrap_or(u64::MAX))
}
