//! Looks after one backup: reads how far it is, and does what was decided.

use std::sync::Arc;
use std::time::Duration;

use holdfast_crds::backup::BackupPhase;
use holdfast_crds::cluster::ImageSpec;
use holdfast_crds::{HoldfastBackup, HoldfastBackupSpec, HoldfastBackupStatus, HoldfastCluster};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::core::NamespaceResourceScope;
use kube::runtime::controller::Action;
use kube::runtime::events::{EventType, Recorder};
use kube::{Api, Resource, ResourceExt};

use crate::backup::decide::{ClusterSeen, Deed, JobFound, Stage, Start, decide};
use crate::backup::job::{self, LABEL_BACKUP};
use crate::backup::{Guarded, standing};
use crate::cluster::build::image_reference;
use crate::cluster::last_valid;
use crate::cluster::observe::{job_obstacle, job_state};
use crate::cluster::observed::Obstacle;
use crate::entries::{EntriesContext, tell};
use crate::kubernetes::{CallError, failed, is_not_found, making};

/// How often a backup that waits looks whether it still has to.
const WAITING: Duration = Duration::from_secs(10);
/// How often a Job is polled. Its watch does not report a pod that is rejected or fails to start.
const RUNNING: Duration = Duration::from_secs(5);
/// How much longer than its Job a backup may take: the Job may have to be made again for what it said.
const OVERTIME: SignedDuration = SignedDuration::from_secs(600);

/// What all backups share.
pub(super) struct Keeper {
    kube: kube::Client,
    recorder: Recorder,
    image: ImageSpec,
}

/// Brings one backup on by one step.
///
/// # Errors
/// [`CallError`] when the API server did not do what it was asked.
pub(super) async fn look_after(object: Arc<Guarded>, keeper: Arc<Keeper>) -> Result<Action, CallError> {
    let backups: Api<Guarded> = keeper.beside(&*object);
    let object = backups.get_opt(&object.name_any()).await.map_err(failed("read the HoldfastBackup"))?;
    let Some(object) = object else { return Ok(Action::await_change()) };
    let about = object.object_ref(&());
    match object.0 {
        // Its Job goes with it.
        Ok(backup) if backup.metadata.deletion_timestamp.is_some() => Ok(Action::await_change()),
        Ok(backup) => keeper.step(&backup).await,
        Err(invalid) => {
            tell(&keeper.recorder, &about, EventType::Warning, "InvalidSpec", &invalid.to_string()).await;
            Ok(Action::await_change())
        }
    }
}

impl Keeper {
    pub(super) fn new(context: &EntriesContext) -> Self {
        Self { kube: context.kube.clone(), recorder: context.recorder(), image: context.image.clone() }
    }

    /// Looks, decides and does one thing.
    async fn step(&self, backup: &HoldfastBackup) -> Result<Action, CallError> {
        let (stage, job) = (self.stage(backup).await?, self.job(backup).await?);
        let now = Timestamp::now();
        match decide(&stage, job.as_ref()) {
            Deed::Rest => return Ok(Action::await_change()),
            Deed::LetRun => return Ok(Action::requeue(RUNNING)),
            Deed::Follow(obstacle) => {
                let status = match obstacle {
                    Some(obstacle) => standing::blocked(backup, obstacle, now),
                    None => standing::begun(backup, now),
                };
                self.write(backup, status).await?;
                return Ok(Action::requeue(RUNNING));
            }
            Deed::Wait(told) => {
                self.write(backup, standing::waiting(backup, told, now)).await?;
                return Ok(Action::requeue(WAITING));
            }
            Deed::Begin => self.write(backup, standing::begun(backup, now)).await?,
            Deed::MakeJob => self.make_job(backup).await?,
            Deed::Complete(report) => {
                let note = format!(
                    "wrote backup {} at revision {}, {} bytes",
                    report.file, report.revision, report.bytes
                );
                self.write(backup, standing::completed(backup, report, now)).await?;
                self.tell(backup, EventType::Normal, "Completed", &note).await;
            }
            Deed::Fail(told) => {
                self.write(backup, standing::given_up(backup, told.clone(), now)).await?;
                self.tell(backup, EventType::Warning, told.reason, &told.message).await;
            }
            Deed::DeleteJob { uid } => self.delete_job(backup, uid).await?,
        }
        Ok(Action::requeue(Duration::ZERO))
    }

    /// How far a backup is.
    async fn stage(&self, backup: &HoldfastBackup) -> Result<Stage, CallError> {
        let status = backup.status.clone().unwrap_or_default();
        match status.phase {
            BackupPhase::Pending if !standing::is_active(&status) => {
                Ok(Stage::Pending(self.start(backup).await?))
            }
            BackupPhase::Pending | BackupPhase::Running => {
                let allowed = SignedDuration::from_secs(backup.spec.deadline_seconds.into()) + OVERTIME;
                let is_overdue = status
                    .started
                    .is_some_and(|started| allowed < Timestamp::now().duration_since(started.0));
                Ok(Stage::Running { is_overdue })
            }
            BackupPhase::Completed | BackupPhase::Failed => Ok(Stage::Over),
        }
    }

    /// What a backup needs to begin.
    async fn start(&self, backup: &HoldfastBackup) -> Result<Start, CallError> {
        let HoldfastBackupSpec { cluster_ref, claim_name, deadline_seconds: _ } = &backup.spec;
        let clusters: Api<HoldfastCluster> = self.beside(backup);
        let cluster = match clusters.get_opt(cluster_ref).await.map_err(failed("read the HoldfastCluster"))? {
            Some(cluster) if cluster.metadata.deletion_timestamp.is_some() => ClusterSeen::Missing,
            Some(cluster)
                if last_valid::recorded(&cluster).map_or(cluster.spec.hibernate, |spec| spec.hibernate) =>
            {
                ClusterSeen::Hibernating
            }
            Some(_) => ClusterSeen::There,
            None => ClusterSeen::Missing,
        };
        let claims: Api<PersistentVolumeClaim> = self.beside(backup);
        let claim = claims.get_opt(claim_name).await.map_err(failed("read the backup PVC"))?;
        let backups: Api<Guarded> = self.beside(backup);
        let others =
            backups.list(&ListParams::default()).await.map_err(failed("list the HoldfastBackups"))?;
        let is_written = |other: &&HoldfastBackup| {
            other.spec.claim_name == *claim_name && other.status.as_ref().is_some_and(standing::is_active)
        };
        let busy = others.items.iter().filter_map(|other| other.0.as_ref().ok()).find(is_written);
        Ok(Start {
            cluster,
            has_image: image_reference(&self.image).is_some(),
            has_claim: claim.is_some(),
            busy: busy.map(ResourceExt::name_any),
        })
    }

    /// The Job of a backup, with what its pods said.
    async fn job(&self, backup: &HoldfastBackup) -> Result<Option<JobFound>, CallError> {
        let uid = backup.uid().unwrap_or_default();
        let jobs: Api<Job> = self.beside(backup);
        let job = jobs.get_opt(&job::name(&uid)).await.map_err(failed("read the backup Job"))?;
        let Some(job) = job else { return Ok(None) };
        let pods: Api<Pod> = self.beside(backup);
        let own = ListParams::default().labels(&format!("{LABEL_BACKUP}={uid}"));
        let pods = pods.list(&own).await.map_err(failed("list the pods of the backup Job"))?;
        Ok(Some(JobFound {
            uid: job.uid().unwrap_or_default(),
            is_deleting: job.metadata.deletion_timestamp.is_some(),
            state: job_state(&job),
            last_words: last_words(&pods.items),
            obstacle: Box::pin(job_obstacle(&self.kube, &job, &pods.items)).await,
        }))
    }

    async fn make_job(&self, backup: &HoldfastBackup) -> Result<(), CallError> {
        let jobs: Api<Job> = self.beside(backup);
        match jobs.create(&making(), &job::job(backup, &self.image)).await {
            Ok(_) => Ok(()),
            // Another look was quicker.
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            Err(error) => {
                let error = failed("create the backup Job")(error);
                let (reason, message) = ("JobRefused".to_owned(), error.to_string());
                self.tell(backup, EventType::Warning, &reason, &message).await;
                let obstacle = Obstacle { reason, message, may_clear: !error.is_rejected() };
                self.write(backup, standing::blocked(backup, obstacle, Timestamp::now())).await?;
                Err(error)
            }
        }
    }

    async fn delete_job(&self, backup: &HoldfastBackup, uid: String) -> Result<(), CallError> {
        let name = job::name(&backup.uid().unwrap_or_default());
        let preconditions = Some(Preconditions { uid: Some(uid), resource_version: None });
        let params = DeleteParams { preconditions, ..DeleteParams::background() };
        let jobs: Api<Job> = self.beside(backup);
        match jobs.delete(&name, &params).await {
            Ok(_) => Ok(()),
            Err(error) if is_not_found(&error) => Ok(()),
            Err(error) => Err(failed("delete the backup Job")(error)),
        }
    }

    /// Writes the status, where it changed.
    async fn write(&self, backup: &HoldfastBackup, status: HoldfastBackupStatus) -> Result<(), CallError> {
        if backup.status.as_ref() == Some(&status) {
            return Ok(());
        }
        let told = HoldfastBackup { status: Some(status), ..backup.clone() };
        let backups: Api<HoldfastBackup> = self.beside(backup);
        let written = backups.replace_status(&backup.name_any(), &making(), &told).await;
        written.map(|_| ()).map_err(failed("update the status"))
    }

    async fn tell(&self, backup: &HoldfastBackup, type_: EventType, reason: &str, note: &str) {
        tell(&self.recorder, &backup.object_ref(&()), type_, reason, note).await;
    }

    /// Objects of a kind in the namespace of a resource.
    fn beside<K>(&self, object: &impl Resource) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.kube.clone(), &object.namespace().unwrap_or_default())
    }
}

/// The termination message of the pod that succeeded, or else of the last one.
fn last_words(pods: &[Pod]) -> Option<String> {
    let containers =
        pods.iter().filter_map(|pod| pod.status.as_ref()?.container_statuses.as_deref()).flatten();
    let ended = containers.filter_map(|container| container.state.as_ref()?.terminated.as_ref());
    ended.max_by_key(|ended| (ended.exit_code == 0, ended.finished_at.clone()))?.message.clone()
}

#[cfg(test)]
mod tests {
    use holdfast_crds::HoldfastBackup;
    use jiff::{SignedDuration, Timestamp};
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{from_value, json};

    use super::{EntriesContext, Keeper, last_words};
    use crate::fixtures::api_server::ApiServer;
    use crate::fixtures::image;

    const BACKUP: &str = "holdfastbackups/monday";

    /// Reconciles once, and returns the phase and each condition.
    async fn step(server: &ApiServer) -> Vec<String> {
        let keeper =
            Keeper::new(&EntriesContext { kube: server.client(), namespaces: Vec::new(), image: image() });
        let read = || from_value::<HoldfastBackup>(server.object(BACKUP).unwrap()).unwrap();
        let _ = Box::pin(keeper.step(&read())).await.unwrap();
        let status = read().status.unwrap();
        let conditions =
            status.conditions.iter().map(|one| format!("{}={} {}", one.type_, one.status, one.message));
        std::iter::once(format!("{:?}", status.phase)).chain(conditions).collect()
    }

    /// A backup that began a minute ago, and whose Job has failed to create a pod.
    fn with_forbidden_pod() -> ApiServer {
        let metadata = |name: &str, uid: &str| json!({"name": name, "namespace": "apps", "uid": uid});
        let started = (Timestamp::now() - SignedDuration::from_secs(60)).to_string();
        let backup = json!({
            "metadata": metadata("monday", "b1"),
            "spec": {"clusterRef": "prod", "claimName": "nightly"},
            "status": {"phase": "Running", "started": started},
        });
        ApiServer::with([
            (BACKUP, backup),
            ("jobs/backup-b1", json!({"metadata": metadata("backup-b1", "j1")})),
            ("events/e1", json!({"metadata": {}, "reason": "FailedCreate", "message": "forbidden"})),
        ])
    }

    #[tokio::test]
    async fn a_backup_whose_pod_is_forbidden_is_stalled_until_the_pod_exists() {
        let server = with_forbidden_pod();
        for _ in 0..2 {
            let expected =
                ["Pending", "Ready=False FailedCreate: forbidden", "Stalled=True FailedCreate: forbidden"];
            assert_eq!(step(&server).await, expected);
        }
        let pod = json!({"metadata": {"ownerReferences": [{"uid": "j1"}]}});
        server.edit(|objects| drop(objects.insert("pods/p1".to_owned(), pod)));
        assert_eq!(step(&server).await, ["Running", "Ready=False a Job is writing the backup"]);
    }

    #[tokio::test]
    async fn a_blocked_backup_that_times_out_keeps_the_cause() {
        let server = with_forbidden_pod();
        step(&server).await;
        let failed =
            json!({"conditions": [{"type": "Failed", "status": "True", "reason": "DeadlineExceeded"}]});
        server.edit(|objects| objects.get_mut("jobs/backup-b1").unwrap()["status"] = failed);
        let expected = ["Failed", "Ready=False DeadlineExceeded; it was blocked by FailedCreate: forbidden"];
        assert_eq!(step(&server).await[..2], expected);
    }

    #[test]
    fn the_pod_that_succeeded_has_the_last_word() {
        let pod = |exit_code: i32, finished_at: &str, message: &str| {
            let terminated = json!({ "exitCode": exit_code, "finishedAt": finished_at, "message": message });
            let container = json!({
                "name": "backup", "image": "", "imageID": "", "ready": false, "restartCount": 0,
                "state": { "terminated": terminated },
            });
            from_value::<Pod>(json!({ "metadata": {}, "status": { "containerStatuses": [container] } }))
                .unwrap()
        };
        let first = pod(1, "2025-01-01T00:00:00Z", "no leader");
        let second = pod(0, "2025-01-01T00:01:00Z", "done");
        let late = pod(1, "2025-01-01T00:02:00Z", "the volume is full");
        assert_eq!(last_words(&[first.clone(), second, late.clone()]).as_deref(), Some("done"));
        assert_eq!(last_words(&[late, first]).as_deref(), Some("the volume is full"));
        assert_eq!(last_words(&[Pod::default()]), None);
    }
}
