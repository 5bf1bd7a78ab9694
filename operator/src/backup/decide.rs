//! What to do about one backup, as a function of how far it is and what there is.
//!
//! ```text
//!   Pending ── cluster, claim, nobody else writes there ──▶ Running ──▶ the Job ──▶ its report ──▶ Completed ─┐
//!                                                              │           └─ gave up ──▶ Failed ─────────────┴▶ no Job
//!                                                              └─ the Job is gone, or says nothing: another one
//! ```
//!
//! The status is written before the Job is made and before it is deleted, so that whoever comes next knows what it was for. A Job
//! that is made again finds what the first one left, and reports that.

use serde::{Deserialize, Serialize};

use crate::cluster::observed::{JobState, Obstacle};

/// What a Job leaves, in its last words and in the status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BackupReport {
    /// The file in the volume.
    pub(super) file: String,
    /// The revision of the store that it has.
    pub(super) revision: u64,
    /// Its size.
    pub(super) bytes: u64,
    /// The Holdfast cluster that it is of.
    pub(super) cluster_id: String,
}

/// The last words of a Job that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BackupFailure {
    /// What is wrong.
    pub(super) error: String,
}

/// How the cluster is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterAvailability {
    /// There is none, or not for long.
    Missing,
    /// All of its nodes are stopped.
    Hibernating,
    /// It is there.
    Available,
}

/// The Job of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BackupJob {
    pub(super) uid: String,
    pub(super) is_deleting: bool,
    pub(super) state: JobState,
    /// What the last of its pods left as a termination message.
    pub(super) termination_message: Option<String>,
    /// Why its pod cannot be created or started.
    pub(super) obstacle: Option<Obstacle>,
}

/// What a backup that has not begun waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BackupPrerequisites {
    pub(super) cluster: ClusterAvailability,
    /// Whether the operator knows its own image.
    pub(super) has_image: bool,
    /// Whether the claim is there.
    pub(super) has_pvc: bool,
    /// The backup that is being written to that claim.
    pub(super) busy: Option<String>,
}

/// How far a backup is, as its status says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BackupStage {
    /// It has not begun.
    Pending(BackupPrerequisites),
    /// It has.
    Running {
        /// Whether it began longer ago than it may take.
        is_overdue: bool,
    },
    /// It is there, or was given up.
    Finished,
}

/// What to do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub(super) enum BackupAction {
    /// Nothing more, ever.
    None,
    /// Tell what it waits for.
    Wait(BackupReason),
    /// Write down that it begins.
    Begin,
    /// Make the Job.
    CreateJob,
    /// Leave the Job alone.
    WaitForJob,
    /// Report whether the Job's pod runs, or why it does not.
    Follow(Option<Obstacle>),
    /// Write down what the Job reports.
    Complete(BackupReport),
    /// Write down why there is no backup.
    Fail(BackupReason),
    /// Delete the Job.
    DeleteJob { uid: String },
}

/// A reason with what is wrong, and what helps.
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

/// What to do about a backup, by how far it is and its Job.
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
    match &job.state {
        JobState::Running => BackupAction::Follow(job.obstacle.clone()),
        JobState::Succeeded => match serde_json::from_str(termination_message) {
            Ok(report) => BackupAction::Complete(report),
            // The pod went with its machine before anybody read what it said. Another one says it again.
            Err(_) => BackupAction::DeleteJob { uid: job.uid.clone() },
        },
        JobState::Failed(why) => {
            let error = serde_json::from_str(termination_message).map(|BackupFailure { error }| error);
            let error = error.unwrap_or_else(|_| termination_message.trim().to_owned());
            let message = if error.is_empty() { why.clone() } else { format!("{error} ({why})") };
            BackupAction::Fail(BackupReason { reason: "JobFailed", message })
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
        let report = BackupReport { file, revision: 812, bytes: 4096, cluster_id: "c1".to_owned() };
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
    fn a_failure_quotes_the_termination_message() {
        let failed = |stage, job: Option<BackupJob>| {
            let BackupAction::Fail(why) = decide(&stage, job.as_ref()) else { panic!("it does not fail") };
            (why.reason, why.message)
        };
        let said = |termination_message| {
            let state = JobState::Failed("BackoffLimitExceeded".to_owned());
            failed(RUNNING, Some(job(state, termination_message))).1
        };
        assert_eq!(said(r#"{"error":"the volume is full"}"#), "the volume is full (BackoffLimitExceeded)");
        assert_eq!(said("killed\n"), "killed (BackoffLimitExceeded)");
        assert_eq!(said(""), "BackoffLimitExceeded");
        assert_eq!(failed(BackupStage::Running { is_overdue: true }, None).0, "JobGone");
    }
}
