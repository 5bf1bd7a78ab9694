//! The Job that makes the first node's data from a backup.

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

/// Where the backup's claim is mounted, and the name of that volume.
const BACKUP_PATH: &str = "/backup";
const BACKUP_VOLUME: &str = "backup";
/// How often it is tried again. What is wrong with a backup stays wrong; a machine that fails does not.
const RETRIES: i32 = 3;

/// The Job that mounts the first claim and that of a backup, and restores. It may run any number of times: a directory that has
/// this backup already, and whose node never started, is left as it is, and one that is half made is made again.
#[must_use]
pub fn restore_job(desired: &Desired, backup: &FromBackup) -> Job {
    let identity = &desired.identity;
    let mut own_labels = labels(identity);
    // No Service and no budget may take it for a node.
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
            // A failed pod stays, with its log.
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
