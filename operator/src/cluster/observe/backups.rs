//! Finds the backup from which a cluster could be recovered.

use holdfast_crds::backup::{BackupPhase, S3Location};
use holdfast_crds::cluster::FromBackup;
use holdfast_crds::{HoldfastBackup, HoldfastCluster};
use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};

use crate::cluster::observed::{Observed, ObservedBackup};
use crate::kubernetes::{CallError, failed};

/// Adds the newest backup to the observation of a cluster that should have a leader, and has none.
pub(super) async fn add_newest(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
    observed: &mut Observed,
) -> Result<(), CallError> {
    if observed.led().is_some() || observed.status.cluster_id.is_none() || cluster.spec.hibernate {
        return Ok(());
    }
    let backups: Api<DeserializeGuard<HoldfastBackup>> =
        Api::namespaced(kube.clone(), &cluster.namespace().unwrap_or_default());
    let backups = backups.list(&ListParams::default()).await.map_err(failed("list the backups"))?;
    let own = backups.into_iter().filter_map(|backup| of_cluster(&backup.0.ok()?, cluster));
    observed.backup = own.max_by_key(|backup| (backup.revision, backup.started));
    Ok(())
}

/// Returns a completed backup, unless it is of another cluster or of an earlier resource with this name.
fn of_cluster(backup: &HoldfastBackup, cluster: &HoldfastCluster) -> Option<ObservedBackup> {
    let status = backup.status.as_ref().filter(|status| status.phase == BackupPhase::Completed)?;
    let started = status.started.as_ref()?.0;
    // A recovery changes the ID, and the backups from before it may be all that there is.
    let is_own = status.cluster_id == cluster.status.as_ref()?.cluster_id
        || cluster.creation_timestamp().is_some_and(|created| created.0 < started);
    if backup.spec.cluster_ref != cluster.name_any() || !is_own {
        return None;
    }
    let file = status.file.clone()?;
    let location = match &backup.spec.s3 {
        Some(s3) => FromBackup { s3: Some(S3Location { url: file, ..s3.clone() }), ..FromBackup::default() },
        None => FromBackup { claim_name: backup.spec.claim_name.clone(), file, ..FromBackup::default() },
    };
    Some(ObservedBackup {
        name: backup.name_any(),
        location: FromBackup { sha256: status.sha256.clone(), ..location },
        revision: status.revision?.unsigned_abs(),
        started,
        is_encrypted: !backup.spec.recipients.is_empty(),
    })
}
