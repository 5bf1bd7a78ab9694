//! Holds the report of a consumer until it should have another release. A release is sent whole, in one response.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_api::releases::ConsumerReport;
use holdfast_core::access::Resource;
use holdfast_core::{NamespaceName, Revision};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::consumers::{RecordReport, rank};
use super::queries::ReleaseContents;
use super::{GetRelease, PrefixId};
use crate::service::cluster::AsJson;
use crate::service::request::AccessRequest;
use crate::service::{Caller, ReadMode, Result, Revised, Service};

/// The longest wait of a report.
pub const REPORT_WAIT_MS_MAX: u64 = 10_000;

/// For each prefix on which reports wait, the revision of the last change to its releases.
#[derive(Default)]
pub(crate) struct ReleaseWaiters(Mutex<BTreeMap<PrefixId, watch::Sender<Revision>>>);

impl Service {
    /// Records the report of a consumer. Returns the revision of the release that it should have, or 0, and that release unless
    /// it has received it.
    pub async fn report_consumer(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        report: ConsumerReport,
    ) -> Result<Revised<(u64, Option<ReleaseContents>)>> {
        let until = Instant::now() + Duration::from_millis(report.wait_ms);
        let record = RecordReport(namespace, AsJson(report));
        let RecordReport(namespace, AsJson(report)) = &record;
        for prefix in &report.prefixes {
            self.require(caller, AccessRequest::Prefix(namespace, Resource::Keys, prefix)).await?;
        }
        let changed = if report.stale {
            self.check_has_state().map(|()| Revision::ZERO)
        } else {
            self.on_leader(caller, &record).await
        }?;
        let Some(prefix) = report.prefixes.last().filter(|_| report.released && !report.leaving) else {
            return Ok(self.revised((0, None)));
        };
        self.reach(changed).await?;
        let id = (namespace.clone(), prefix.clone());
        let mut changes = self
            .release_waiters
            .0
            .lock()
            .entry(id)
            .or_insert_with(|| watch::Sender::new(Revision::MAX))
            .subscribe();
        loop {
            let assigned = self.raft.read(|view| {
                let releases = view.releases(namespace, prefix)?;
                Ok(releases
                    .assigned(rank(&report.name), &report.labels)
                    .and_then(|revision| Some((revision.as_u64(), releases.get(revision)?.name.clone()))))
            })?;
            let (revision, name) = assigned.unwrap_or_default();
            if revision != report.received && revision != 0 {
                let query = GetRelease { namespace: namespace.clone(), prefix: prefix.clone(), name };
                let contents = self.read(caller, ReadMode::Stale, query).await?.value;
                // The name may belong to another release by now.
                if contents.0.0.revision == revision {
                    return Ok(self.revised((revision, Some(contents))));
                }
                caller.permit.end_scan();
                continue;
            }
            if revision != report.received || until <= Instant::now() {
                return Ok(self.revised((revision, None)));
            }
            let waiting = async {
                tokio::select! {
                    _ = changes.changed() => {}
                    () = sleep_until(until) => {}
                    () = self.drain.closing() => {}
                }
            };
            caller.permit.while_waiting(waiting).await?;
            self.check_open()?;
            self.recheck(&caller.authenticated)?;
        }
    }

    /// Wakes the reports whose releases have changed, if any have since `seen`.
    pub(super) fn wake_consumers(&self, seen: &mut Revision) -> Result<()> {
        let mut waiters = self.release_waiters.0.lock();
        waiters.retain(|_, sender| !sender.is_closed());
        Ok(self.raft.read(|view| {
            if std::mem::replace(seen, view.releases_changed()?) != *seen {
                for ((namespace, prefix), sender) in &*waiters {
                    let revision = view.releases(namespace, prefix)?.revision;
                    sender.send_if_modified(|known| std::mem::replace(known, revision) != revision);
                }
            }
            Ok(())
        })?)
    }
}
