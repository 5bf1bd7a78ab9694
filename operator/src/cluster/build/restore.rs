//! The pods that run one command on a member's volume: to restore a backup as the first member, or for a recovery.
//!
//! They are made from the members' template, so they have the same keys, init containers, labels and Kubernetes nodes.

use holdfast_crds::cluster::{FromBackup, RecoveryStatus};
use holdfast_crds::names::{self, ANNOTATION_CLAIM_UID, ANNOTATION_SPEC_HASH, DATA_VOLUME};
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    EmptyDirVolumeSource, EnvVar, PersistentVolumeClaimVolumeSource, Pod, PodSpec, PodTemplateSpec, Volume,
    VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::backup::store;
use crate::cluster::build::pod::{DATA_DIR, KEY_FILE};
use crate::cluster::build::{LABEL_NAME, owned, pod_template, set_labels};
use crate::cluster::desired::Desired;
use crate::cluster::observed::Slot;
use crate::cluster::plan::recovery::{quiet_seconds, source_slot};

/// Mount path and name of the backup volume.
const BACKUP_PATH: &str = "/backup";
const BACKUP_VOLUME: &str = "backup";
const TEMPORARY_PATH: &str = "/etc/holdfast/temporary";
/// Retries of the Job. They help after a Kubernetes node fails, but never with a bad backup.
const RETRIES: i32 = 3;
/// The time that sidecars get to end. The command itself can be interrupted at any point.
const GRACE_SECONDS: i64 = 2;

/// Builds the Job that mounts the first PVC, and restores the backup into it. It is idempotent:
/// it keeps a data directory that has this backup and whose member never started, and replaces a partial one.
#[must_use]
pub fn restore_job(desired: &Desired, backup: &FromBackup) -> Job {
    let mut task = DataTask::new(desired, Slot(0));
    let source = add_source(&mut task.pod, backup);
    task.begin(&["restore", &source]);
    task.add_backup_options(backup);
    task.command.extend(backup.copy.then(|| "--copy".to_owned()));
    task.ignore(&backup.ignore);
    task.add_encryption(backup.plaintext);
    // Kubernetes repeats a Job only after all of its containers have ended.
    task.pod.containers.truncate(1);
    let mut template = task.finish(backup.quiet_seconds.or((backup.is_move || backup.copy).then_some(0)));

    let mut metadata = owned(&desired.identity, names::restore_job(&desired.identity.name));
    set_labels(&mut metadata, &desired.pods.overrides.labels);
    for labeled in [&mut metadata, template.metadata.get_or_insert_default()] {
        // No Service or disruption budget may select it as a member.
        labeled.labels.get_or_insert_default().insert(LABEL_NAME.to_owned(), "holdfast-restore".to_owned());
    }
    let spec = JobSpec { backoff_limit: Some(RETRIES), template, ..JobSpec::default() };
    Job { metadata, spec: Some(spec), ..Job::default() }
}

/// Builds the pod that makes the new cluster of a recovery in the source's PVC, or moves the old data in another one aside. It has the
/// name of the member's pod, so the two never run together.
#[must_use]
pub(crate) fn recovery_pod(desired: &Desired, recovery: &RecoveryStatus, slot: Slot, claim_uid: &str) -> Pod {
    let spec = &desired.recovery;
    let mut task = DataTask::new(desired, slot);
    task.begin(&["recover", &format!("--cluster-id={}", store::literal(&recovery.cluster_id))]);
    if slot != source_slot(&desired.identity.name, recovery) {
        task.command.push("--set-aside".to_owned());
    } else if let Some(backup) = &recovery.backup {
        let source = add_source(&mut task.pod, backup);
        task.command.push(format!("--from-backup={source}"));
        let identity_secret_ref =
            spec.identity_secret_ref.clone().or_else(|| backup.identity_secret_ref.clone());
        task.add_backup_options(&FromBackup { identity_secret_ref, ..backup.clone() });
        task.add_encryption(backup.plaintext);
        // They may have been revoked since the backup. Images after 0.4.0 suspend them unasked.
        task.add_variable("HOLDFAST_RECOVER_DROP_TOKENS", "true".to_owned());
    } else {
        task.add_encryption(false);
    }
    let of_backup = recovery.backup.iter().flat_map(|backup| &backup.ignore);
    task.ignore(&Vec::from_iter(spec.ignore.iter().chain(of_backup).cloned()));
    let template = task.finish(quiet_seconds(desired, recovery));
    let ObjectMeta { labels, mut annotations, .. } = template.metadata.unwrap_or_default();
    annotations.get_or_insert_default().insert(ANNOTATION_CLAIM_UID.to_owned(), claim_uid.to_owned());
    let name = names::pod(&desired.identity.name, slot.0);
    // Its owner keeps the StatefulSet from adopting it.
    let metadata = ObjectMeta { labels, annotations, ..owned(&desired.identity, name) };
    Pod { metadata, spec: template.spec, status: None }
}

/// A member's pod with another command.
struct DataTask<'a> {
    desired: &'a Desired,
    slot: Slot,
    metadata: ObjectMeta,
    pod: PodSpec,
    command: Vec<String>,
}

impl<'a> DataTask<'a> {
    fn new(desired: &'a Desired, slot: Slot) -> Self {
        let template = pod_template(&desired.identity, &desired.pods);
        let mut metadata = template.metadata.unwrap_or_default();
        metadata.annotations.get_or_insert_default().remove(ANNOTATION_SPEC_HASH);
        let mut pod = template.spec.unwrap_or_default();
        // Keep a failed pod for its log.
        pod.restart_policy = Some("Never".to_owned());
        pod.termination_grace_period_seconds = Some(GRACE_SECONDS);
        let claim = names::claim(&desired.identity.name, slot.0);
        pod.volumes.get_or_insert_default().push(pvc_volume(DATA_VOLUME, claim));
        // The readiness probe stays, and its failure keeps the pod out of the Service.
        let container = &mut pod.containers[0];
        container.args = None;
        container.liveness_probe = None;
        container.startup_probe = None;
        Self { desired, slot, metadata, pod, command: vec!["holdfast".to_owned()] }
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
        let mut variables = self.pod.containers[0].env.iter().flatten();
        if let Some(file) =
            variables.find(|variable| variable.name == KEY_FILE).and_then(|it| it.value.clone())
        {
            self.command.push(format!("--encryption-key-file={file}"));
            add_temporary_volume(&mut self.pod);
        } else if allows_plaintext {
            self.command.push("--plaintext".to_owned());
        }
    }

    /// An image of 0.4.0 would refuse the flag.
    fn ignore(&mut self, checks: &[String]) {
        if !checks.is_empty() {
            self.add_variable("HOLDFAST_RESTORE_IGNORE", checks.join(","));
        }
    }

    fn add_variable(&mut self, name: &str, value: String) {
        let variable = EnvVar { name: name.to_owned(), value: Some(value), value_from: None };
        self.pod.containers[0].env.get_or_insert_default().push(variable);
    }

    fn finish(mut self, quiet_seconds: Option<i32>) -> PodTemplateSpec {
        let period = quiet_seconds.map_or_else(|| "auto".to_owned(), |seconds| format!("{seconds}s"));
        self.add_variable("HOLDFAST_QUIET_PERIOD", period);
        let Self { metadata, mut pod, command, .. } = self;
        pod.containers[0].command = Some(command);
        PodTemplateSpec { metadata: Some(metadata), spec: Some(pod) }
    }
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
