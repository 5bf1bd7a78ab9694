//! The Job that restores a backup as the first member's data.

use holdfast_crds::cluster::FromBackup;
use holdfast_crds::names::{self, DATA_VOLUME};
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
    let identity = &desired.identity;
    let mut own_labels = labels(identity);
    // No Service or disruption budget may select it as a member.
    own_labels.insert(LABEL_NAME.to_owned(), "holdfast-restore".to_owned());
    let mut pod = PodSpec {
        containers: vec![Container { volume_mounts: Some(vec![data_mount()]), ..container(&desired.pods) }],
        // Keep a failed pod for its log.
        restart_policy: Some("Never".to_owned()),
        volumes: Some(vec![pvc_volume(DATA_VOLUME, names::claim(&identity.name, 0))]),
        ..pod(&desired.pods)
    };
    let source = add_source(&mut pod, backup);
    let node = names::pod(&identity.name, 0);
    let mut command =
        ["holdfast", "restore", &source, "--data-dir", DATA_DIR, "--name", &node].map(str::to_owned).to_vec();
    if let Some(secret) = &backup.identity_secret_ref {
        command.push(format!("--identity-file={}", store::mount_secret(&mut pod, "identity", secret)));
    }
    command.extend(backup.sha256.iter().map(|sha256| format!("--sha256={sha256}")));
    command.extend(backup.is_move.then(|| "--move".to_owned()));
    if let Some(file) = provide_encryption_keys(&mut pod, &desired.pods) {
        // Not a variable: an older image would ignore that, and write plaintext.
        command.push(format!("--encryption-key-file={file}"));
        add_temporary_volume(&mut pod);
    } else if backup.plaintext {
        command.push("--plaintext".to_owned());
    }
    pod.containers[0].command = Some(command);
    // Older images would reject these as flags.
    let quiet_seconds = backup.quiet_seconds.or(backup.is_move.then_some(0));
    let variables = [
        ("HOLDFAST_ETCD_NAMESPACE", desired.pods.etcd_namespace.clone()),
        ("HOLDFAST_QUIET_PERIOD", Some(quiet_period(quiet_seconds))),
    ];
    for (name, value) in variables.into_iter().filter(|(_, value)| value.is_some()) {
        pod.containers[0].env.get_or_insert_default().push(EnvVar {
            name: name.to_owned(),
            value,
            value_from: None,
        });
    }
    let template = PodTemplateSpec {
        metadata: Some(ObjectMeta { labels: Some(own_labels.clone()), ..ObjectMeta::default() }),
        spec: Some(pod),
    };
    let mut job = Job {
        metadata: ObjectMeta {
            labels: Some(own_labels),
            ..owned(identity, names::restore_job(&identity.name))
        },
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
