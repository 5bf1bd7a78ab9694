//! What the status tells of a backup at each stage.

use holdfast_crds::backup::BackupPhase;
use holdfast_crds::{HoldfastBackup, HoldfastBackupStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::backup::decide::{Report, Told};
use crate::cluster::observed::Obstacle;
use crate::condition::{Said, Truth, say, say_stalled};

/// The condition that says whether the backup is there.
const READY: &str = "Ready";

/// It waits.
pub(super) fn waiting(backup: &HoldfastBackup, told: Told, now: Timestamp) -> HoldfastBackupStatus {
    let Told { reason, message } = told;
    at(backup, BackupPhase::Pending, Said { truth: Truth::False, reason: reason.into(), message }, false, now)
}

/// It begins, or its pod runs.
pub(super) fn begun(backup: &HoldfastBackup, now: Timestamp) -> HoldfastBackupStatus {
    let message = "a Job is writing the backup".to_owned();
    let said = Said { truth: Truth::False, reason: "Running".into(), message };
    let mut status = at(backup, BackupPhase::Running, said, false, now);
    status.started.get_or_insert(Time(now));
    status
}

/// It has begun, but its Job or pod cannot be created or started.
pub(super) fn blocked(backup: &HoldfastBackup, obstacle: Obstacle, now: Timestamp) -> HoldfastBackupStatus {
    let started = backup.status.as_ref().and_then(|status| status.started.as_ref());
    let is_stalled =
        started.is_some_and(|started| obstacle.is_stall_after(now.duration_since(started.0).as_secs()));
    let said = Said { truth: Truth::False, message: obstacle.to_string(), reason: obstacle.reason.into() };
    at(backup, BackupPhase::Pending, said, is_stalled, now)
}

/// Whether a backup has begun and not ended. A blocked one is `Pending`, but its Job can start at any time.
pub(super) fn is_active(status: &HoldfastBackupStatus) -> bool {
    status.phase == BackupPhase::Running || (status.phase == BackupPhase::Pending && status.started.is_some())
}

/// It is there.
pub(super) fn completed(backup: &HoldfastBackup, report: Report, now: Timestamp) -> HoldfastBackupStatus {
    let Report { file, revision, bytes, cluster_id } = report;
    let message = "the backup was written and verified".to_owned();
    let said = Said { truth: Truth::True, reason: "Completed".into(), message };
    HoldfastBackupStatus {
        file: Some(file),
        revision: i64::try_from(revision).ok(),
        bytes: i64::try_from(bytes).ok(),
        cluster_id: Some(cluster_id),
        ended: Some(Time(now)),
        ..at(backup, BackupPhase::Completed, said, false, now)
    }
}

/// There is none, and there will be none.
pub(super) fn given_up(backup: &HoldfastBackup, told: Told, now: Timestamp) -> HoldfastBackupStatus {
    let Told { reason, mut message } = told;
    // The Job of a blocked backup reports only that its deadline has passed.
    let blocked = backup.status.iter().filter(|status| status.phase == BackupPhase::Pending);
    if let Some(cause) = blocked.flat_map(|status| &status.conditions).find(|one| one.type_ == READY) {
        message = format!("{message}; it was blocked by {}", cause.message);
    }
    let said = Said { truth: Truth::False, reason: reason.into(), message };
    HoldfastBackupStatus { ended: Some(Time(now)), ..at(backup, BackupPhase::Failed, said, true, now) }
}

fn at(
    backup: &HoldfastBackup,
    phase: BackupPhase,
    said: Said,
    is_stalled: bool,
    now: Timestamp,
) -> HoldfastBackupStatus {
    let mut status = backup.status.clone().unwrap_or_default();
    let generation = backup.metadata.generation;
    say(&mut status.conditions, READY, said.clone(), generation, now);
    say_stalled(&mut status.conditions, is_stalled.then_some(said), generation, now);
    HoldfastBackupStatus { observed_generation: generation, phase, ..status }
}

#[cfg(test)]
mod tests {
    use super::{begun, completed, given_up, waiting};
    use crate::backup::decide::{Report, Told};
    use holdfast_crds::backup::BackupPhase;
    use holdfast_crds::{HoldfastBackup, HoldfastBackupSpec, HoldfastBackupStatus};
    use jiff::Timestamp;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    fn backup() -> HoldfastBackup {
        let (cluster_ref, claim_name) = ("prod".to_owned(), "nightly".to_owned());
        HoldfastBackup::new("monday", HoldfastBackupSpec { cluster_ref, claim_name, deadline_seconds: 600 })
    }

    fn conditions(status: &HoldfastBackupStatus) -> Vec<(&str, &str, &str)> {
        status.conditions.iter().map(|c| (&*c.type_, &*c.status, &*c.reason)).collect()
    }

    #[test]
    fn a_backup_tells_when_it_began_and_what_came_of_it() {
        let mut backup = backup();
        let told = Told { reason: "ClaimBusy", message: "sunday is being written".to_owned() };
        backup.status = Some(waiting(&backup, told, at(1)));
        backup.status = Some(begun(&backup, at(2)));
        let report =
            Report { file: "c1-812".to_owned(), revision: 812, bytes: 4096, cluster_id: "c1".to_owned() };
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
    fn a_backup_that_failed_says_that_nobody_should_wait_for_it() {
        let told = Told { reason: "JobFailed", message: "no leader".to_owned() };
        let status = given_up(&backup(), told, at(1));
        assert_eq!(status.phase, BackupPhase::Failed);
        assert_eq!(conditions(&status), [("Ready", "False", "JobFailed"), ("Stalled", "True", "JobFailed")]);
    }
}
