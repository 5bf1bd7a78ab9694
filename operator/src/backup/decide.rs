//! Decides the next action for a backup, as a pure function of its stage and its Job.
//!
//! ```text
//!   Pending ── cluster exists, PVC is free ──▶ Running ── Job reports a result ──▶ Completed ─┬─▶ delete Job
//!                                              │ ▲   └─── Job fails ─────────────▶ Failed ────┘
//!                                              └─┘ Job is gone or left no result: create it again
//! ```
//!
//! The status is written before the Job is created and before it is deleted, so a restarted operator knows
//! what the Job was for. A recreated Job finds the backup of the first one and reports it.

use holdfast_backup::{STORE_REJECTED, STORE_UNREACHABLE};
use serde::{Deserialize, Serialize};

use crate::cluster::observed::{JobState, Obstacle};

/// The reasons for failures of the object store, each with the text that identifies it in an error.
pub(super) const STORE_REASONS: [(&str, &str); 2] =
    [("StoreUnreachable", STORE_UNREACHABLE), ("StoreRejected", STORE_REJECTED)];
/// The reason of a completed backup that could not delete old ones.
pub(super) const RETENTION_FAILED: &str = "RetentionFailed";

/// The result of a backup Job, passed in its termination message and copied to the status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BackupReport {
    /// Name of the backup file in the volume, or URL of the object.
    pub(super) file: String,
    /// Store revision that the backup contains.
    pub(super) revision: u64,
    /// Size of the file.
    pub(super) bytes: u64,
    /// ID of the cluster that was backed up.
    pub(super) cluster_id: String,
    /// SHA-256 of the stored backup, unless a later one may replace it.
    pub(super) sha256: Option<String>,
    /// Why old backups were not deleted.
    pub(super) retention_error: Option<String>,
}

/// The termination message of a failed backup Job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BackupFailure {
    pub(super) error: String,
}

/// State of the cluster to back up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterAvailability {
    /// It does not exist or is being deleted.
    Missing,
    /// All of its members are stopped.
    Hibernating,
    /// It exists and is not hibernating.
    Available,
}

/// The observed Job of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BackupJob {
    pub(super) uid: String,
    pub(super) is_deleting: bool,
    pub(super) state: JobState,
    /// The termination message of its successful pod, or else of its last one.
    pub(super) termination_message: Option<String>,
    /// Why its pod cannot be created or started.
    pub(super) obstacle: Option<Obstacle>,
}

/// The prerequisites for starting a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BackupPrerequisites {
    pub(super) cluster: ClusterAvailability,
    /// Whether the backup would hold an encrypted cluster's data in plaintext, without being allowed to.
    pub(super) exposes_data: bool,
    /// Whether the operator knows its own image.
    pub(super) has_image: bool,
    /// Whether the target PVC exists, or none is needed.
    pub(super) has_pvc: bool,
    /// The name of another backup that is being written to the same PVC.
    pub(super) busy: Option<String>,
}

/// Stage of a backup, according to its status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BackupStage {
    /// Not started.
    Pending(BackupPrerequisites),
    /// Started, and not finished.
    Running {
        /// Whether its deadline has passed.
        is_overdue: bool,
    },
    /// Completed or failed.
    Finished,
}

/// The next action for a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub(super) enum BackupAction {
    /// Nothing is left to do.
    None,
    /// Report the missing prerequisite.
    Wait(BackupReason),
    /// Record that the backup has started.
    Begin,
    CreateJob,
    /// Wait until the Job is deleted.
    WaitForJob,
    /// Report whether the Job's pod runs, or why it does not.
    Follow(Option<Obstacle>),
    /// Report a failure of the object store while the Job retries.
    Retry(BackupReason),
    /// Record the Job's result.
    Complete(BackupReport),
    /// Record the failure.
    Fail(BackupReason),
    DeleteJob {
        uid: String,
    },
}

/// The reason of a condition, with a message that gives the cause and the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BackupReason {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl BackupReason {
    fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// Returns the next action for a backup.
pub(super) fn decide(stage: &BackupStage, job: Option<&BackupJob>) -> BackupAction {
    match (stage, job) {
        (BackupStage::Pending(prerequisites), _) => begin(prerequisites),
        (BackupStage::Running { .. } | BackupStage::Finished, Some(job)) if job.is_deleting => {
            BackupAction::WaitForJob
        }
        (BackupStage::Running { .. }, Some(job)) => follow(job),
        (BackupStage::Running { is_overdue: false }, None) => BackupAction::CreateJob,
        (BackupStage::Running { is_overdue: true }, None) => {
            let message = "the backup Job is gone and left no result; create a new HoldfastBackup";
            BackupAction::Fail(BackupReason::new("JobGone", message))
        }
        (BackupStage::Finished, Some(job)) => BackupAction::DeleteJob { uid: job.uid.clone() },
        (BackupStage::Finished, None) => BackupAction::None,
    }
}

fn begin(prerequisites: &BackupPrerequisites) -> BackupAction {
    let wait = |reason, message: &str| BackupAction::Wait(BackupReason::new(reason, message));
    match prerequisites.cluster {
        ClusterAvailability::Missing => {
            wait("ClusterNotFound", "the HoldfastCluster in spec.clusterRef does not exist in this namespace")
        }
        ClusterAvailability::Hibernating | ClusterAvailability::Available if prerequisites.exposes_data => {
            let message = "the cluster encrypts its data, but this backup would be plaintext; create one with \
                           spec.recipients, or with spec.plaintext: true";
            BackupAction::Fail(BackupReason::new("PlaintextRefused", message))
        }
        ClusterAvailability::Hibernating => {
            wait("ClusterHibernating", "the cluster is hibernated; unset its spec.hibernate first")
        }
        ClusterAvailability::Available if !prerequisites.has_image => {
            wait("ImageUnknown", "the operator was started without HOLDFAST_IMAGE_REPOSITORY")
        }
        ClusterAvailability::Available if !prerequisites.has_pvc => {
            wait("ClaimNotFound", "the PVC in spec.claimName does not exist in this namespace")
        }
        ClusterAvailability::Available => match &prerequisites.busy {
            Some(other) => {
                wait("ClaimBusy", &format!("waiting for backup {other}, which is writing to the same PVC"))
            }
            None => BackupAction::Begin,
        },
    }
}

fn follow(job: &BackupJob) -> BackupAction {
    let termination_message = job.termination_message.as_deref().unwrap_or_default();
    let error = serde_json::from_str(termination_message).map(|BackupFailure { error }| error);
    let error = error.unwrap_or_else(|_| termination_message.trim().to_owned());
    let store = STORE_REASONS.into_iter().find(|(_, text)| error.contains(text)).map(|(reason, _)| reason);
    match &job.state {
        // The report of a pod that has just succeeded can quote the store too.
        JobState::Running => {
            match store.filter(|_| serde_json::from_str::<BackupReport>(termination_message).is_err()) {
                Some(reason) => BackupAction::Retry(BackupReason::new(reason, format!("{error} (retrying)"))),
                None => BackupAction::Follow(job.obstacle.clone()),
            }
        }
        JobState::Succeeded => match serde_json::from_str(termination_message) {
            Ok(report) => BackupAction::Complete(report),
            // The pod vanished with its Kubernetes node before its result was read. A new Job reports it
            // again.
            Err(_) => BackupAction::DeleteJob { uid: job.uid.clone() },
        },
        JobState::Failed(why) => {
            let message = if error.is_empty() { why.clone() } else { format!("{error} ({why})") };
            BackupAction::Fail(BackupReason { reason: store.unwrap_or("JobFailed"), message })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        BackupAction, BackupJob, BackupPrerequisites, BackupReport, BackupStage, ClusterAvailability,
        JobState, decide,
    };

    const RUNNING: BackupStage = BackupStage::Running { is_overdue: false };

    fn prerequisites() -> BackupPrerequisites {
        BackupPrerequisites {
            cluster: ClusterAvailability::Available,
            exposes_data: false,
            has_image: true,
            has_pvc: true,
            busy: None,
        }
    }

    fn job(state: JobState, termination_message: &str) -> BackupJob {
        let termination_message = Some(termination_message.to_owned());
        BackupJob { uid: "j1".to_owned(), is_deleting: false, state, termination_message, obstacle: None }
    }

    #[test]
    fn a_backup_starts_when_the_cluster_exists_and_its_pvc_is_free() {
        let waits = |prerequisites| {
            let BackupAction::Wait(why) = decide(&BackupStage::Pending(prerequisites), None) else {
                panic!("it does not wait")
            };
            why.reason
        };
        assert_eq!(
            waits(BackupPrerequisites { cluster: ClusterAvailability::Missing, ..prerequisites() }),
            "ClusterNotFound"
        );
        assert_eq!(
            waits(BackupPrerequisites { cluster: ClusterAvailability::Hibernating, ..prerequisites() }),
            "ClusterHibernating"
        );
        assert_eq!(waits(BackupPrerequisites { has_image: false, ..prerequisites() }), "ImageUnknown");
        assert_eq!(waits(BackupPrerequisites { has_pvc: false, ..prerequisites() }), "ClaimNotFound");
        assert_eq!(
            waits(BackupPrerequisites { busy: Some("nightly".to_owned()), ..prerequisites() }),
            "ClaimBusy"
        );
        assert_eq!(decide(&BackupStage::Pending(prerequisites()), None), BackupAction::Begin);
        assert_eq!(decide(&RUNNING, None), BackupAction::CreateJob);
    }

    #[test]
    fn the_result_is_recorded_before_the_job_is_deleted() {
        let file = "c1-812".to_owned();
        let report = BackupReport {
            file,
            revision: 812,
            bytes: 4096,
            cluster_id: "c1".to_owned(),
            ..BackupReport::default()
        };
        let done = job(JobState::Succeeded, &serde_json::to_string(&report).unwrap());
        assert_eq!(decide(&RUNNING, Some(&done)), BackupAction::Complete(report));
        let delete = BackupAction::DeleteJob { uid: "j1".to_owned() };
        assert_eq!(decide(&BackupStage::Finished, Some(&done)), delete);
        assert_eq!(decide(&BackupStage::Finished, None), BackupAction::None);
        let mute = job(JobState::Succeeded, "");
        assert_eq!(decide(&RUNNING, Some(&mute)), delete, "another one says it again");
        let going = BackupJob { is_deleting: true, ..mute };
        assert_eq!(decide(&RUNNING, Some(&going)), BackupAction::WaitForJob);
    }

    #[test]
    fn an_unreachable_store_is_reported_from_the_first_attempt() {
        let error = r#"{"error":"cannot write s3://b/: the object store is unreachable: timed out"}"#;
        let retried = decide(&RUNNING, Some(&job(JobState::Running, error)));
        assert!(matches!(retried, BackupAction::Retry(why) if why.reason == "StoreUnreachable"));
        let failed = decide(&RUNNING, Some(&job(JobState::Failed(String::new()), error)));
        assert!(matches!(failed, BackupAction::Fail(why) if why.reason == "StoreUnreachable"));
    }

    #[test]
    fn a_failure_quotes_the_termination_message() {
        let failed = |stage, job: Option<BackupJob>| {
            let BackupAction::Fail(why) = decide(&stage, job.as_ref()) else { panic!("it does not fail") };
            (why.reason, why.message)
        };
        let message = |termination_message| {
            let state = JobState::Failed("BackoffLimitExceeded".to_owned());
            failed(RUNNING, Some(job(state, termination_message))).1
        };
        assert_eq!(message(r#"{"error":"the volume is full"}"#), "the volume is full (BackoffLimitExceeded)");
        assert_eq!(message("killed\n"), "killed (BackoffLimitExceeded)");
        assert_eq!(message(""), "BackoffLimitExceeded");
        assert_eq!(failed(BackupStage::Running { is_overdue: true }, None).0, "JobGone");
    }
}
