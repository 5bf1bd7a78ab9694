//! Holds the report of a consumer until it should have another release. A release is sent whole, in one response.

use std::time::Duration;

use holdfast_api::releases::ConsumerReport;
use holdfast_core::access::Resource;
use holdfast_core::{NamespaceName, Revision};
use holdfast_rollout::{Assigned, PrefixId, UNREADABLE};
use holdfast_runtime::serving::Work;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::GetRelease;
use super::queries::ReleaseContents;
use crate::service::request::AccessRequest;
use crate::service::{Caller, ReadMode, Result, Revised, Service};

/// The longest wait of a report.
pub const REPORT_WAIT_MS_MAX: u64 = 10_000;
/// The shortest time after which a consumer that tests a release is made to report again.
const EVIDENCE_PERIOD_MS_MIN: u64 = 1_000;
/// The time for which a delivery waits until the places of its step are stored.
const PLACES_TIMEOUT: Duration = Duration::from_secs(1);

/// The response to a report.
#[derive(Default)]
#[non_exhaustive]
pub struct Delivery {
    /// The revision of the release that the consumer should have, or 0.
    pub revision: u64,
    /// That release, unless the consumer has received it.
    pub contents: Option<ReleaseContents>,
    /// Whether it is still being rolled out.
    pub is_provisional: bool,
}

impl Delivery {
    const fn of(assigned: &Assigned, contents: Option<ReleaseContents>) -> Self {
        Self { revision: assigned.revision, contents, is_provisional: assigned.pause_ms.is_some() }
    }
}

impl Service {
    /// Records the report of a consumer, and waits until there is news for it.
    pub async fn report_consumer(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        report: ConsumerReport,
    ) -> Result<Revised<Delivery>> {
        let namespace = &namespace;
        let report = &report;
        let began = Instant::now();
        for prefix in &report.prefixes {
            self.require(caller, AccessRequest::Prefix(namespace, Resource::Keys, prefix)).await?;
        }

        let changed = if report.stale {
            self.check_has_state().map(|()| Revision::ZERO)
        } else {
            self.record_report(caller, namespace, report.clone()).await
        }?;
        let Some(prefix) = report.prefixes.last().filter(|_| report.released) else {
            return Ok(self.revised(Delivery::default()));
        };
        // A node that lags could otherwise deliver a release that has been withdrawn.
        self.reach(changed).await?;

        // The subscription precedes the first read of the assignment, so no change is missed.
        let id = (namespace.clone(), prefix.clone());
        let mut changes = self.rollouts.subscribe(&id);
        let mut was_provisional = false;
        loop {
            let assigned = self.rollouts.assigned(&id, report)?;
            let is_other = assigned.revision != report.received;
            let wait = if report.leaving {
                Duration::ZERO
            } else if is_other && assigned.revision != 0 {
                match Box::pin(self.deliver(caller, &id, report, &assigned, &mut changes)).await? {
                    Some(contents) => return Ok(self.revised(Delivery::of(&assigned, Some(contents)))),
                    None => continue,
                }
            } else if is_other || (was_provisional && assigned.pause_ms.is_none()) {
                Duration::ZERO
            } else {
                // The end of the pause needs another report.
                let period_ms =
                    assigned.pause_ms.map_or(u64::MAX, |pause_ms| EVIDENCE_PERIOD_MS_MIN.max(pause_ms / 60));
                Duration::from_millis(report.wait_ms.min(period_ms))
            };

            if wait <= began.elapsed() {
                return Ok(self.revised(Delivery::of(&assigned, None)));
            }

            was_provisional = assigned.pause_ms.is_some();
            let waiting = async {
                tokio::select! {
                    _ = changes.changed() => {}
                    () = sleep_until(began + wait) => {}
                    _ = self.drain.refusal(Work::Request) => {}
                }
            };
            caller.permit.while_waiting(waiting).await?;
            self.check_open()?;
            self.auth.recheck(&caller.authenticated)?;
            self.require(caller, AccessRequest::Prefix(namespace, Resource::Keys, prefix)).await?;
        }
    }

    /// Reads a release for a consumer. Returns `None` if the consumer should have another one by now.
    async fn deliver(
        &self,
        caller: &Caller,
        id @ (namespace, prefix): &PrefixId,
        report: &ConsumerReport,
        assigned: &Assigned,
        changes: &mut watch::Receiver<Revision>,
    ) -> Result<Option<ReleaseContents>> {
        // The consumer cannot tell the leader of a release that it is denied, or that kills it at once.
        let tell_leader = async |is_denied: bool| {
            let mut report = report.clone();
            report.received = assigned.revision;
            report.failed = is_denied;
            report.error = is_denied.then(|| UNREADABLE.to_owned()).or(report.error);
            self.record_report(caller, namespace, report).await
        };
        if assigned.pause_ms.is_some()
            && !report.stale
            && self.has_vote(caller.requester(), namespace, report)
        {
            tell_leader(false).await?;
            // The next leader must know of it too.
            let is_unrecorded =
                |_: &Revision| self.rollouts.assigned(id, report).is_ok_and(|now| now.lacks_place);
            let recorded = async { drop(changes.wait_for(|revision| !is_unrecorded(revision)).await) };
            if caller.permit.while_waiting(timeout(PLACES_TIMEOUT, recorded)).await?.is_err() {
                // The leader is slow, has no room for the report, or has changed.
                tell_leader(false).await?;
            }
            // The release may have been withdrawn during the wait.
            if self.rollouts.assigned(id, report)?.revision != assigned.revision {
                return Ok(None);
            }
        }

        let query =
            GetRelease { namespace: namespace.clone(), prefix: prefix.clone(), name: assigned.name.clone() };
        match self.read(caller, ReadMode::Stale, query).await {
            // The query is by name, which another release may have taken since the assignment was read.
            Ok(contents) if contents.value.0.0.revision == assigned.revision => Ok(Some(contents.value)),
            other => {
                caller.permit.end_scan();
                if other.as_ref().is_err_and(|error| error.denial_reason().is_some()) && !report.stale {
                    tell_leader(true).await?;
                }
                other.map(|_| None)
            }
        }
    }
}
