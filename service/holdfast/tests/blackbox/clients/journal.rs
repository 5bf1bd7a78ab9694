//! The times at which the workers of the drivers really worked.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Polled, poll_every};
use serde::Deserialize;

use super::driver::{Driver, TIMEOUT};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct WorkEvent {
    pub(super) worker: String,
    pub(super) lock: String,
    pub(super) event: String,
    pub(super) token: u64,
    pub(super) at_us: i64,
    pub(super) reason: String,
    pub(super) code: String,
    pub(super) message: String,
}

impl Driver {
    pub(super) fn events(&self) -> Vec<WorkEvent> {
        let journal = self.file("journal");
        let complete = journal.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete.map(|line| serde_json::from_str(line).expect("a line of the journal is an event")).collect()
    }

    /// Waits for the first such event of a worker.
    pub(super) async fn event(&self, worker: &str, event: &str) -> Result<WorkEvent> {
        let what = format!("{event} of {worker} in {}", self.name);
        poll_every(Duration::from_millis(100), &what, TIMEOUT / 2, async || {
            let mut events = self.events();
            events.retain(|it| it.worker == worker);
            match events.iter().position(|it| it.event == event) {
                Some(at) => Polled::Ready(events.swap_remove(at)),
                None => Polled::NotYet(format!("{:?}", events.rchunks(2).next())),
            }
        })
        .await
    }
}

/// Checks that the work under each grant ended before that under the next began. Returns the number of grants.
///
/// Work lasts to its last step. If its own process took the lock away, it lasts to the end of its clean-up.
pub(super) fn check_no_overlap(events: &[WorkEvent]) -> Result<usize> {
    let mut grants: BTreeMap<_, Vec<&WorkEvent>> = BTreeMap::new();
    for event in events.iter().filter(|event| event.token != 0) {
        grants.entry((&event.lock, event.token)).or_default().push(event);
    }
    let mut latest = BTreeMap::new();
    for ((lock, _), events) in &mut grants {
        let was_closed = events.iter().any(|event| event.reason == "closed");
        events.retain(|event| was_closed || event.event == "step");
        if let (Some(first), Some(last)) = (events.first(), events.last())
            && let Some(previous) = latest.insert(*lock, *last)
        {
            ensure!(previous.at_us < first.at_us, "two holders: {first:?} came before {previous:?}");
        }
    }
    Ok(grants.len())
}
