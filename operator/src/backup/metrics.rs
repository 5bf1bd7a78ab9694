//! The metrics of backup schedules.

use std::collections::BTreeMap;

use holdfast_crds::{HoldfastBackupSchedule, HoldfastBackupScheduleStatus};
use jiff::Timestamp;
use kube::ResourceExt;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use crate::backup::status::READY;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ScheduleLabels {
    namespace: String,
    cluster: String,
    schedule: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FailureLabels {
    namespace: String,
    cluster: String,
    schedule: String,
    reason: String,
}

/// The last observation of one schedule.
struct Observation {
    cluster: String,
    status: HoldfastBackupScheduleStatus,
    overdue_since: Option<Timestamp>,
}

/// The gauges of all schedules.
#[derive(Default)]
pub(crate) struct ScheduleMetrics {
    failing: Family<FailureLabels, Gauge>,
    overdue: Family<ScheduleLabels, Gauge>,
    last_success: Family<ScheduleLabels, Gauge>,
    /// By namespace and name.
    schedules: Mutex<BTreeMap<(String, String), Observation>>,
}

impl ScheduleMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register(
            "backup_schedule_failing",
            "1 if the Ready condition of a HoldfastBackupSchedule is False, otherwise 0, with the condition's reason",
            self.failing.clone(),
        );
        registry.register_with_unit(
            "backup_schedule_overdue",
            "Time since the first scheduled time that no successful backup has followed; 0 if none or suspended",
            Unit::Seconds,
            self.overdue.clone(),
        );
        registry.register_with_unit(
            "backup_schedule_last_success_timestamp",
            "Unix time at which the last successful backup of a schedule started",
            Unit::Seconds,
            self.last_success.clone(),
        );
    }

    /// Records the latest state of a schedule.
    pub(super) fn record(
        &self,
        schedule: &HoldfastBackupSchedule,
        status: &HoldfastBackupScheduleStatus,
        overdue_since: Option<Timestamp>,
    ) {
        let observation =
            Observation { cluster: schedule.spec.cluster_ref.clone(), status: status.clone(), overdue_since };
        self.lock().insert((schedule.namespace().unwrap_or_default(), schedule.name_any()), observation);
    }

    /// Drops the metrics of a deleted schedule.
    pub(super) fn forget(&self, namespace: &str, name: &str) {
        self.lock().remove(&(namespace.to_owned(), name.to_owned()));
    }

    /// Drops the metrics of all schedules.
    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    /// Sets the gauges for a scrape.
    pub(crate) fn update(&self, now: Timestamp) {
        self.failing.clear();
        self.overdue.clear();
        self.last_success.clear();
        for ((namespace, name), Observation { cluster, status, overdue_since }) in &*self.lock() {
            let labels = ScheduleLabels {
                namespace: namespace.clone(),
                cluster: cluster.clone(),
                schedule: name.clone(),
            };
            self.overdue
                .get_or_create(&labels)
                .set(overdue_since.map_or(0, |since| now.duration_since(since).as_secs()));
            if let Some(backup) = &status.last_backup {
                self.last_success.get_or_create(&labels).set(backup.started.0.as_second());
            }
            if let Some(ready) = status.conditions.iter().find(|one| one.type_ == READY) {
                let ScheduleLabels { namespace, cluster, schedule } = labels;
                let labels = FailureLabels { namespace, cluster, schedule, reason: ready.reason.clone() };
                self.failing.get_or_create(&labels).set(i64::from(ready.status == "False"));
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(String, String), Observation>> {
        self.schedules.lock()
    }
}
