//! The Jobs that restore a backup as the first member's data, or prepare a member's volume in a recovery.

use holdfast_crds::cluster::{FromBackup, RecoveryStatus};
use holdfast_crds::names::{self, ANNOTATION_CLAIM_UID, DATA_VOLUME};
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, EnvVar, PersistentVolumeClaimVolumeSource, PodSpec, PodTemplateSpec,
    Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::backup::store;
use crate::cluster::build::pod::{DATA_DIR, container, data_mount, pod, provide_encryption_keys};
use crate::cluster::build::{LABEL_NAME, customize_job, labels, owned};
use crate::cluster::desired::Desired;
use crate::cluster::observed::Slot;
use crate::cluster::plan::recovery::source_slot;

/// Mount path and name of the backup volume.
const BACKUP_PATH: &str = "/backup";
const BACKUP_VOLUME: &str = "backup";
const TEMPORARY_PATH: &str = "/etc/holdfast/temporary";
/// Retries of the Job. They help after a Kubernetes node fails, but never with a bad backup.
const RETRIES: i32 = 3;

/// Builds the Job that mounts the first PVC, and restores the backup into it. It is idempotent:
/// it keeps a data directory that has this backup and whose member never started, and replaces a partial one.
#[must_use]
pub fn restore_job(desired: &Desired, backup: &FromBackup) -> Job {
    let mut job = DataJob::new(desired, Slot(0));
    let source = add_source(&mut job.pod, backup);
    job.begin(&["restore", &source]);
    job.add_backup_options(backup);
    job.add_encryption(backup.plaintext);
    job.finish(Some(quiet_period(backup.quiet_seconds.or(backup.is_move.then_some(0)))))
}

/// Builds the Job that makes the new cluster of a recovery in the source's PVC, or moves the old data in another one aside.
#[must_use]
pub(crate) fn recovery_job(desired: &Desired, recovery: &RecoveryStatus, slot: Slot, claim_uid: &str) -> Job {
    let spec = &desired.recovery;
    let mut job = DataJob::new(desired, slot);
    job.begin(&["recover", &format!("--cluster-id={}", store::literal(&recovery.cluster_id))]);
    if slot != source_slot(&desired.identity.name, recovery) {
        job.command.push("--set-aside".to_owned());
    } else if let Some(backup) = &recovery.backup {
        let source = add_source(&mut job.pod, backup);
        job.command.push(format!("--from-backup={source}"));
        let identity_secret_ref =
            spec.identity_secret_ref.clone().or_else(|| backup.identity_secret_ref.clone());
        job.add_backup_options(&FromBackup { identity_secret_ref, ..backup.clone() });
        job.add_encryption(backup.plaintext);
    } else {
        job.command.extend(recovery.switchover.then(|| "--switchover".to_owned()));
        job.add_encryption(false);
        // A forced promotion does not wait for the primary.
        let is_forced = desired.promotion().is_some() && !recovery.switchover;
        job.set_variable("HOLDFAST_RECOVER_FORCE", is_forced.then(|| "true".to_owned()));
    }
    let of_backup = recovery.backup.as_ref().and_then(|backup| backup.quiet_seconds);
    let quiet_seconds =
        desired.promotion().map_or(spec.quiet_seconds.or(of_backup), |promote| promote.quiet_seconds);
    // A switchover needs no quiet period, but keeps the rest of the primary's.
    let mut job = job.finish((!recovery.switchover).then(|| quiet_period(quiet_seconds)));
    job.metadata
        .annotations
        .get_or_insert_default()
        .insert(ANNOTATION_CLAIM_UID.to_owned(), claim_uid.to_owned());
    job
}

/// A Job that runs one command on the data of a stopped member.
struct DataJob<'a> {
    desired: &'a Desired,
    slot: Slot,
    pod: PodSpec,
    command: Vec<String>,
}

impl<'a> DataJob<'a> {
    fn new(desired: &'a Desired, slot: Slot) -> Self {
        let pod = PodSpec {
            containers: vec![Container {
                volume_mounts: Some(vec![data_mount()]),
                ..container(&desired.pods)
            }],
            // Keep a failed pod for its log.
            restart_policy: Some("Never".to_owned()),
            volumes: Some(vec![pvc_volume(DATA_VOLUME, names::claim(&desired.identity.name, slot.0))]),
            ..pod(&desired.pods)
        };
        Self { desired, slot, pod, command: vec!["holdfast".to_owned()] }
    }

    fn begin(&mut self, words: &[&str]) {
        let node = names::pod(&self.desired.identity.name, self.slot.0);
        self.command
            .extend(words.iter().chain(&["--data-dir", DATA_DIR, "--name", &node]).map(ToString::to_string));
    }

    fn add_backup_options(&mut self, backup: &FromBackup) {
        if let Some(secret) = &backup.identity_secret_ref {
            let file = store::mount_secret(&mut self.pod, "identity", secret);
            self.command.push(format!("--identity-file={file}"));
        }
        self.command.extend(backup.sha256.iter().map(|sha256| format!("--sha256={sha256}")));
        self.command.extend(backup.is_move.then(|| "--move".to_owned()));
    }

    fn add_encryption(&mut self, allows_plaintext: bool) {
        if let Some(file) = provide_encryption_keys(&mut self.pod, &self.desired.pods) {
            // Not a variable: an older image would ignore that, and write plaintext.
            self.command.push(format!("--encryption-key-file={file}"));
            add_temporary_volume(&mut self.pod);
        } else if allows_plaintext {
            self.command.push("--plaintext".to_owned());
        }
    }

    /// Passes an option that older images would reject as a flag.
    fn set_variable(&mut self, name: &str, value: Option<String>) {
        if value.is_some() {
            let variable = EnvVar { name: name.to_owned(), value, value_from: None };
            self.pod.containers[0].env.get_or_insert_default().push(variable);
        }
    }

    fn finish(mut self, quiet_period: Option<String>) -> Job {
        self.set_variable("HOLDFAST_ETCD_NAMESPACE", self.desired.pods.etcd_namespace.clone());
        self.set_variable("HOLDFAST_QUIET_PERIOD", quiet_period);
        let Self { desired, mut pod, command, .. } = self;
        pod.containers[0].command = Some(command);
        job(desired, names::restore_job(&desired.identity.name), pod)
    }
}

/// Builds a Job of the cluster.
pub(super) fn job(desired: &Desired, name: String, pod: PodSpec) -> Job {
    let mut own_labels = labels(&desired.identity);
    // No Service or disruption budget may select it as a member.
    own_labels.insert(LABEL_NAME.to_owned(), "holdfast-restore".to_owned());
    let template = PodTemplateSpec {
        metadata: Some(ObjectMeta { labels: Some(own_labels.clone()), ..ObjectMeta::default() }),
        spec: Some(pod),
    };
    let mut job = Job {
        metadata: ObjectMeta { labels: Some(own_labels), ..owned(&desired.identity, name) },
        spec: Some(JobSpec { backoff_limit: Some(RETRIES), template, ..JobSpec::default() }),
        ..Job::default()
    };
    customize_job(&mut job, &desired.pods.overrides);
    job
}

/// Returns the value of `--quiet-period`.
fn quiet_period(seconds: Option<i32>) -> String {
    seconds.map_or_else(|| "auto".to_owned(), |seconds| format!("{seconds}s"))
}

/// Gives the pod access to the backup, and returns its path or URL.
fn add_source(pod: &mut PodSpec, backup: &FromBackup) -> String {
    if let Some(s3) = &backup.s3 {
        store::connect(pod, s3);
        return store::literal(&s3.url);
    }
    pod.volumes.get_or_insert_default().push(pvc_volume(BACKUP_VOLUME, backup.claim_name.clone()));
    pod.containers[0].volume_mounts.get_or_insert_default().push(VolumeMount {
        name: BACKUP_VOLUME.to_owned(),
        mount_path: BACKUP_PATH.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    });
    format!("{BACKUP_PATH}/{}", backup.file)
}

/// Adds the directory for the plaintext copy of an etcd snapshot, which must stay off the data volume.
fn add_temporary_volume(pod: &mut PodSpec) {
    let name = "holdfast-temporary".to_owned();
    let mount =
        VolumeMount { name: name.clone(), mount_path: TEMPORARY_PATH.to_owned(), ..VolumeMount::default() };
    let variable =
        EnvVar { name: "TMPDIR".to_owned(), value: Some(TEMPORARY_PATH.to_owned()), value_from: None };
    pod.volumes.get_or_insert_default().push(Volume {
        name,
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Volume::default()
    });
    pod.containers[0].volume_mounts.get_or_insert_default().push(mount);
    pod.containers[0].env.get_or_insert_default().push(variable);
}

fn pvc_volume(volume: &str, pvc: String) -> Volume {
    Volume {
        name: volume.to_owned(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: pvc,
            ..PersistentVolumeClaimVolumeSource::default()
        }),
        ..Volume::default()
    }
}
