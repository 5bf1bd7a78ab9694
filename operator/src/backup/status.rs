//! Builds the status of a backup for each stage.

use holdfast_crds::backup::BackupPhase;
use holdfast_crds::{HoldfastBackup, HoldfastBackupStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::backup::decide::{BackupReason, BackupReport, RETENTION_FAILED};
use crate::cluster::observed::Obstacle;
use crate::condition::{ConditionStatus, ConditionValue, set_condition, set_stalled};

/// The condition that is True once the backup has completed.
pub(super) const READY: &str = "Ready";

/// The status of a backup that waits for a prerequisite.
pub(super) fn waiting(backup: &HoldfastBackup, why: BackupReason, now: Timestamp) -> HoldfastBackupStatus {
    let BackupReason { reason, message } = why;
    at(
        backup,
        BackupPhase::Pending,
        ConditionValue { status: ConditionStatus::False, reason: reason.into(), message },
        false,
        now,
    )
}

/// The status of a backup that has just started, or whose pod runs.
pub(super) fn running(backup: &HoldfastBackup, now: Timestamp) -> HoldfastBackupStatus {
    let message = "a Job is writing the backup".to_owned();
    let ready = ConditionValue { status: ConditionStatus::False, reason: "Running".into(), message };
    let mut status = at(backup, BackupPhase::Running, ready, false, now);
    status.started.get_or_insert(Time(now));
    status
}

/// The status of a backup whose Job retries after a failure.
pub(super) fn retrying(backup: &HoldfastBackup, why: BackupReason, now: Timestamp) -> HoldfastBackupStatus {
    let ready =
        ConditionValue { status: ConditionStatus::False, reason: why.reason.into(), message: why.message };
    at(backup, BackupPhase::Running, ready, false, now)
}

/// The status of a started backup whose Job or pod cannot be created or started.
pub(super) fn blocked(backup: &HoldfastBackup, obstacle: Obstacle, now: Timestamp) -> HoldfastBackupStatus {
    let started = backup.status.as_ref().and_then(|status| status.started.as_ref());
    let is_stalled =
        started.is_some_and(|started| obstacle.is_stall_after(now.duration_since(started.0).as_secs()));
    let ready = ConditionValue {
        status: ConditionStatus::False,
        message: obstacle.to_string(),
        reason: obstacle.reason.into(),
    };
    at(backup, BackupPhase::Pending, ready, is_stalled, now)
}

/// Whether a backup has begun and not ended. A blocked one is `Pending`, but its Job can start at any time.
pub(super) fn is_active(status: &HoldfastBackupStatus) -> bool {
    status.phase == BackupPhase::Running || (status.phase == BackupPhase::Pending && status.started.is_some())
}

/// The status of a completed backup.
pub(super) fn completed(
    backup: &HoldfastBackup,
    report: BackupReport,
    now: Timestamp,
) -> HoldfastBackupStatus {
    let BackupReport { file, revision, bytes, cluster_id, sha256, retention_error } = report;
    let message = "the backup was written and verified".to_owned();
    let (reason, message) = match retention_error {
        Some(error) => (RETENTION_FAILED, format!("{message}, but: {error}")),
        None => ("Completed", message),
    };
    let ready = ConditionValue { status: ConditionStatus::True, reason: reason.into(), message };
    HoldfastBackupStatus {
        file: Some(file),
        sha256,
        revision: i64::try_from(revision).ok(),
        bytes: i64::try_from(bytes).ok(),
        cluster_id: Some(cluster_id),
        ended: Some(Time(now)),
        ..at(backup, BackupPhase::Completed, ready, false, now)
    }
}

/// The status of a backup that has failed permanently.
pub(super) fn failed(backup: &HoldfastBackup, why: BackupReason, now: Timestamp) -> HoldfastBackupStatus {
    let BackupReason { reason, mut message } = why;
    // The Job of a blocked backup reports only that its deadline has passed.
    let blocked = backup.status.iter().filter(|status| status.phase == BackupPhase::Pending);
    if let Some(cause) = blocked.flat_map(|status| &status.conditions).find(|one| one.type_ == READY) {
        message = format!("{message}; it was blocked by {}", cause.message);
    }
    let ready = ConditionValue { status: ConditionStatus::False, reason: reason.into(), message };
    HoldfastBackupStatus { ended: Some(Time(now)), ..at(backup, BackupPhase::Failed, ready, true, now) }
}

fn at(
    backup: &HoldfastBackup,
    phase: BackupPhase,
    ready: ConditionValue,
    is_stalled: bool,
    now: Timestamp,
) -> HoldfastBackupStatus {
    let mut status = backup.status.clone().unwrap_or_default();
    let generation = backup.metadata.generation;
    set_condition(&mut status.conditions, READY, ready.clone(), generation, now);
    set_stalled(&mut status.conditions, is_stalled.then_some(ready), generation, now);
    HoldfastBackupStatus { observed_generation: generation, phase, ..status }
}

#[cfg(test)]
mod tests {
    use super::{completed, failed, running, waiting};
    use crate::backup::decide::{BackupReason, BackupReport};
    use holdfast_crds::backup::BackupPhase;
    use holdfast_crds::{HoldfastBackup, HoldfastBackupSpec, HoldfastBackupStatus};
    use jiff::Timestamp;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    fn backup() -> HoldfastBackup {
        let cluster_ref = "prod".to_owned();
        let claim_name = "nightly".to_owned();
        HoldfastBackup::new(
            "monday",
            HoldfastBackupSpec {
                cluster_ref,
                claim_name,
                deadline_seconds: 600,
                ..HoldfastBackupSpec::default()
            },
        )
    }

    fn conditions(status: &HoldfastBackupStatus) -> Vec<(&str, &str, &str)> {
        status.conditions.iter().map(|c| (&*c.type_, &*c.status, &*c.reason)).collect()
    }

    #[test]
    fn the_status_records_the_times_and_the_result() {
        let mut backup = backup();
        let why = BackupReason { reason: "ClaimBusy", message: "sunday is being written".to_owned() };
        backup.status = Some(waiting(&backup, why, at(1)));
        backup.status = Some(running(&backup, at(2)));
        let report = BackupReport {
            file: "c1-812".to_owned(),
            revision: 812,
            bytes: 4096,
            cluster_id: "c1".to_owned(),
            ..BackupReport::default()
        };
        let status = completed(&backup, report, at(3));
        assert_eq!(conditions(&status), [("Ready", "True", "Completed")]);
        assert_eq!(
            (status.phase, status.revision, status.bytes),
            (BackupPhase::Completed, Some(812), Some(4096))
        );
        let times = [status.started, status.ended].map(|time| time.map(|time| time.0));
        assert_eq!(times, [Some(at(2)), Some(at(3))]);
    }

    #[test]
    fn a_failed_backup_is_stalled() {
        let why = BackupReason { reason: "JobFailed", message: "no leader".to_owned() };
        let status = failed(&backup(), why, at(1));
        assert_eq!(status.phase, BackupPhase::Failed);
        assert_eq!(conditions(&status), [("Ready", "False", "JobFailed"), ("Stalled", "True", "JobFailed")]);
    }
}
