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
pub(super) struct Report {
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
pub(super) struct Complaint {
    /// What is wrong.
    pub(super) error: String,
}

/// How the cluster is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterSeen {
    /// There is none, or not for long.
    Missing,
    /// All of its nodes are stopped.
    Hibernating,
    /// It is there.
    There,
}

/// The Job of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JobFound {
    pub(super) uid: String,
    pub(super) is_deleting: bool,
    pub(super) state: JobState,
    /// What the last of its pods left as a termination message.
    pub(super) last_words: Option<String>,
    /// Why its pod cannot be created or started.
    pub(super) obstacle: Option<Obstacle>,
}

/// What a backup that has not begun waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) cluster: ClusterSeen,
    /// Whether the operator knows its own image.
    pub(super) has_image: bool,
    /// Whether the claim is there.
    pub(super) has_claim: bool,
    /// The backup that is being written to that claim.
    pub(super) busy: Option<String>,
}

/// How far a backup is, as its status says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// It has not begun.
    Pending(Start),
    /// It has.
    Running {
        /// Whether it began longer ago than it may take.
        is_overdue: bool,
    },
    /// It is there, or was given up.
    Over,
}

/// What to do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub(super) enum Deed {
    /// Nothing more, ever.
    Rest,
    /// Tell what it waits for.
    Wait(Told),
    /// Write down that it begins.
    Begin,
    /// Make the Job.
    MakeJob,
    /// Leave the Job alone.
    LetRun,
    /// Report whether the Job's pod runs, or why it does not.
    Follow(Option<Obstacle>),
    /// Write down what the Job reports.
    Complete(Report),
    /// Write down why there is no backup.
    Fail(Told),
    /// Delete the Job.
    DeleteJob { uid: String },
}

/// A reason with what is wrong, and what helps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Told {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Told {
    fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// What to do about a backup, by how far it is and its Job.
pub(super) fn decide(stage: &Stage, job: Option<&JobFound>) -> Deed {
    match (stage, job) {
        (Stage::Pending(start), _) => begin(start),
        (Stage::Running { .. } | Stage::Over, Some(job)) if job.is_deleting => Deed::LetRun,
        (Stage::Running { .. }, Some(job)) => follow(job),
        (Stage::Running { is_overdue: false }, None) => Deed::MakeJob,
        (Stage::Running { is_overdue: true }, None) => {
            let message = "the backup Job is gone and left no result; create a new HoldfastBackup";
            Deed::Fail(Told::new("JobGone", message))
        }
        (Stage::Over, Some(job)) => Deed::DeleteJob { uid: job.uid.clone() },
        (Stage::Over, None) => Deed::Rest,
    }
}

fn begin(start: &Start) -> Deed {
    let wait = |reason, message: &str| Deed::Wait(Told::new(reason, message));
    match start.cluster {
        ClusterSeen::Missing => {
            wait("ClusterNotFound", "the HoldfastCluster in spec.clusterRef does not exist in this namespace")
        }
        ClusterSeen::Hibernating => {
            wait("ClusterHibernating", "the cluster is hibernated; unset its spec.hibernate first")
        }
        ClusterSeen::There if !start.has_image => {
            wait("ImageUnknown", "the operator was started without HOLDFAST_IMAGE_REPOSITORY")
        }
        ClusterSeen::There if !start.has_claim => {
            wait("ClaimNotFound", "the PVC in spec.claimName does not exist in this namespace")
        }
        ClusterSeen::There => match &start.busy {
            Some(other) => {
                wait("ClaimBusy", &format!("waiting for backup {other}, which is writing to the same PVC"))
            }
            None => Deed::Begin,
        },
    }
}

fn follow(job: &JobFound) -> Deed {
    let last_words = job.last_words.as_deref().unwrap_or_default();
    match &job.state {
        JobState::Running => Deed::Follow(job.obstacle.clone()),
        JobState::Succeeded => match serde_json::from_str(last_words) {
            Ok(report) => Deed::Complete(report),
            // The pod went with its machine before anybody read what it said. Another one says it again.
            Err(_) => Deed::DeleteJob { uid: job.uid.clone() },
        },
        JobState::Failed(why) => {
            let complaint = serde_json::from_str(last_words).map(|Complaint { error }| error);
            let complaint = complaint.unwrap_or_else(|_| last_words.trim().to_owned());
            let message = if complaint.is_empty() { why.clone() } else { format!("{complaint} ({why})") };
            Deed::Fail(Told { reason: "JobFailed", message })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterSeen, Deed, JobFound, JobState, Report, Stage, Start, decide};

    const RUNNING: Stage = Stage::Running { is_overdue: false };

    fn start() -> Start {
        Start { cluster: ClusterSeen::There, has_image: true, has_claim: true, busy: None }
    }

    fn job(state: JobState, last_words: &str) -> JobFound {
        let last_words = Some(last_words.to_owned());
        JobFound { uid: "j1".to_owned(), is_deleting: false, state, last_words, obstacle: None }
    }

    #[test]
    fn a_backup_begins_when_there_is_a_cluster_a_claim_and_nobody_else() {
        let waits = |start| {
            let Deed::Wait(told) = decide(&Stage::Pending(start), None) else { panic!("it does not wait") };
            told.reason
        };
        assert_eq!(waits(Start { cluster: ClusterSeen::Missing, ..start() }), "ClusterNotFound");
        assert_eq!(waits(Start { cluster: ClusterSeen::Hibernating, ..start() }), "ClusterHibernating");
        assert_eq!(waits(Start { has_image: false, ..start() }), "ImageUnknown");
        assert_eq!(waits(Start { has_claim: false, ..start() }), "ClaimNotFound");
        assert_eq!(waits(Start { busy: Some("nightly".to_owned()), ..start() }), "ClaimBusy");
        assert_eq!(decide(&Stage::Pending(start()), None), Deed::Begin);
        assert_eq!(decide(&RUNNING, None), Deed::MakeJob);
    }

    #[test]
    fn the_status_has_the_report_before_the_job_goes() {
        let file = "c1-812".to_owned();
        let report = Report { file, revision: 812, bytes: 4096, cluster_id: "c1".to_owned() };
        let done = job(JobState::Succeeded, &serde_json::to_string(&report).unwrap());
        assert_eq!(decide(&RUNNING, Some(&done)), Deed::Complete(report));
        let delete = Deed::DeleteJob { uid: "j1".to_owned() };
        assert_eq!(decide(&Stage::Over, Some(&done)), delete);
        assert_eq!(decide(&Stage::Over, None), Deed::Rest);
        let mute = job(JobState::Succeeded, "");
        assert_eq!(decide(&RUNNING, Some(&mute)), delete, "another one says it again");
        let going = JobFound { is_deleting: true, ..mute };
        assert_eq!(decide(&RUNNING, Some(&going)), Deed::LetRun);
    }

    #[test]
    fn a_failure_says_what_the_job_said() {
        let failed = |stage, job: Option<JobFound>| {
            let Deed::Fail(told) = decide(&stage, job.as_ref()) else { panic!("it does not fail") };
            (told.reason, told.message)
        };
        let said = |last_words| {
            let state = JobState::Failed("BackoffLimitExceeded".to_owned());
            failed(RUNNING, Some(job(state, last_words))).1
        };
        assert_eq!(said(r#"{"error":"the volume is full"}"#), "the volume is full (BackoffLimitExceeded)");
        assert_eq!(said("killed\n"), "killed (BackoffLimitExceeded)");
        assert_eq!(said(""), "BackoffLimitExceeded");
        assert_eq!(failed(Stage::Running { is_overdue: true }, None).0, "JobGone");
    }
}
