//! The Job that restores a backup as the first member's data.

use holdfast_crds::cluster::FromBackup;
use holdfast_crds::names::{self, DATA_VOLUME};
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaimVolumeSource, PodSpec, PodTemplateSpec, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::cluster::build::pod::{DATA_DIR, container, data_mount, pod};
use crate::cluster::build::{LABEL_NAME, labels, owned};
use crate::cluster::desired::Desired;

/// Mount path and name of the backup volume.
const BACKUP_PATH: &str = "/backup";
const BACKUP_VOLUME: &str = "backup";
/// Retries of the Job. They help after a Kubernetes node fails, but never with a bad backup.
const RETRIES: i32 = 3;

/// Builds the Job that mounts the first PVC and the backup's PVC, and restores the backup. It is idempotent:
/// it keeps a data directory that has this backup and whose member never started, and replaces a partial one.
#[must_use]
pub fn restore_job(desired: &Desired, backup: &FromBackup) -> Job {
    let identity = &desired.identity;
    let mut own_labels = labels(identity);
    // No Service or disruption budget may select it as a member.
    own_labels.insert(LABEL_NAME.to_owned(), "holdfast-restore".to_owned());
    let (file, node) = (format!("{BACKUP_PATH}/{}", backup.file), names::pod(&identity.name, 0));
    let command = ["holdfast", "restore", &file, "--data-dir", DATA_DIR, "--name", &node];
    let container = Container {
        command: Some(Vec::from(command.map(str::to_owned))),
        volume_mounts: Some(vec![
            data_mount(),
            VolumeMount {
                name: BACKUP_VOLUME.to_owned(),
                mount_path: BACKUP_PATH.to_owned(),
                read_only: Some(true),
                ..VolumeMount::default()
            },
        ]),
        ..container(&desired.pods)
    };
    let template = PodTemplateSpec {
        metadata: Some(ObjectMeta { labels: Some(own_labels.clone()), ..ObjectMeta::default() }),
        spec: Some(PodSpec {
            containers: vec![container],
            // Keep a failed pod for its log.
            restart_policy: Some("Never".to_owned()),
            volumes: Some(vec![
                pvc_volume(DATA_VOLUME, names::claim(&identity.name, 0)),
                pvc_volume(BACKUP_VOLUME, backup.claim_name.clone()),
            ]),
            ..pod(&desired.pods)
        }),
    };
    Job {
        metadata: ObjectMeta {
            labels: Some(own_labels),
            ..owned(identity, names::restore_job(&identity.name))
        },
        spec: Some(JobSpec { backoff_limit: Some(RETRIES), template, ..JobSpec::default() }),
        ..Job::default()
    }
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
