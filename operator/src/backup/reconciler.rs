//! Reconciles one `HoldfastBackup`: observes its stage and its Job, and executes the decided action.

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

use crate::backup::decide::{
    BackupAction, BackupJob, BackupPrerequisites, BackupStage, ClusterAvailability, decide,
};
use crate::backup::job::{self, LABEL_BACKUP};
use crate::backup::{GuardedBackup, status};
use crate::cluster::build::{Overrides, customize_job, image_reference};
use crate::cluster::last_valid;
use crate::cluster::observe::{job_obstacle, job_state};
use crate::cluster::observed::Obstacle;
use crate::controller::{ControllerContext, publish_event};
use crate::kubernetes::{CallError, failed, is_not_found, post_params};
use crate::members::{cluster_urls, member_url, service_url};

/// How often a pending backup checks its prerequisites.
const PENDING_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How often a Job is polled. Its watch does not report a pod that is rejected or fails to start.
const JOB_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Time that a backup may take beyond its Job's deadline, because the Job may have to be recreated to report
/// its result.
const DEADLINE_SLACK: SignedDuration = SignedDuration::from_secs(600);

/// State that the reconciles of all backups share.
pub(super) struct BackupReconciler {
    kube: kube::Client,
    recorder: Recorder,
    image: ImageSpec,
}

/// Advances a backup by one step.
pub(super) async fn reconcile(
    object: Arc<GuardedBackup>,
    reconciler: Arc<BackupReconciler>,
) -> Result<Action, CallError> {
    let backups: Api<GuardedBackup> = reconciler.api_for(&*object);
    let object = backups.get_opt(&object.name_any()).await.map_err(failed("read the HoldfastBackup"))?;
    let Some(object) = object else { return Ok(Action::await_change()) };
    let about = object.object_ref(&());
    match object.0 {
        // Garbage collection deletes its Job.
        Ok(backup) if backup.metadata.deletion_timestamp.is_some() => Ok(Action::await_change()),
        Ok(backup) => reconciler.step(&backup).await,
        Err(invalid) => {
            publish_event(
                &reconciler.recorder,
                &about,
                EventType::Warning,
                "InvalidSpec",
                &invalid.to_string(),
            )
            .await;
            Ok(Action::await_change())
        }
    }
}

impl BackupReconciler {
    pub(super) fn new(context: &ControllerContext) -> Self {
        Self { kube: context.kube.clone(), recorder: context.recorder(), image: context.image.clone() }
    }

    /// Observes the backup and executes one action.
    async fn step(&self, backup: &HoldfastBackup) -> Result<Action, CallError> {
        let stage = self.stage(backup).await?;
        let job = self.job(backup).await?;
        let now = Timestamp::now();
        match decide(&stage, job.as_ref()) {
            BackupAction::None => return Ok(Action::await_change()),
            BackupAction::WaitForJob => return Ok(Action::requeue(JOB_POLL_INTERVAL)),
            BackupAction::Follow(obstacle) => {
                let status = match obstacle {
                    Some(obstacle) => status::blocked(backup, obstacle, now),
                    None => status::running(backup, now),
                };
                self.write(backup, status).await?;
                return Ok(Action::requeue(JOB_POLL_INTERVAL));
            }
            BackupAction::Retry(why) => {
                self.write(backup, status::retrying(backup, why, now)).await?;
                return Ok(Action::requeue(JOB_POLL_INTERVAL));
            }
            BackupAction::Wait(why) => {
                self.write(backup, status::waiting(backup, why, now)).await?;
                return Ok(Action::requeue(PENDING_POLL_INTERVAL));
            }
            BackupAction::Begin => self.write(backup, status::running(backup, now)).await?,
            BackupAction::CreateJob => self.create_job(backup).await?,
            BackupAction::Complete(report) => {
                let note = format!(
                    "wrote backup {} at revision {}, {} bytes",
                    report.file, report.revision, report.bytes
                );
                self.write(backup, status::completed(backup, report, now)).await?;
                self.publish_event(backup, EventType::Normal, "Completed", &note).await;
            }
            BackupAction::Fail(why) => {
                self.write(backup, status::failed(backup, why.clone(), now)).await?;
                self.publish_event(backup, EventType::Warning, why.reason, &why.message).await;
            }
            BackupAction::DeleteJob { uid } => self.delete_job(backup, uid).await?,
        }
        Ok(Action::requeue(Duration::ZERO))
    }

    /// Reads the stage of a backup from its status.
    async fn stage(&self, backup: &HoldfastBackup) -> Result<BackupStage, CallError> {
        let status = backup.status.clone().unwrap_or_default();
        match status.phase {
            BackupPhase::Pending if !status::is_active(&status) => {
                Ok(BackupStage::Pending(self.prerequisites(backup).await?))
            }
            BackupPhase::Pending | BackupPhase::Running => {
                let allowed = SignedDuration::from_secs(backup.spec.deadline_seconds.into()) + DEADLINE_SLACK;
                let is_overdue = status
                    .started
                    .is_some_and(|started| allowed < Timestamp::now().duration_since(started.0));
                Ok(BackupStage::Running { is_overdue })
            }
            BackupPhase::Completed | BackupPhase::Failed => Ok(BackupStage::Finished),
        }
    }

    /// Observes the prerequisites of a backup.
    async fn prerequisites(&self, backup: &HoldfastBackup) -> Result<BackupPrerequisites, CallError> {
        let HoldfastBackupSpec { cluster_ref, claim_name, s3, recipients, plaintext, .. } = &backup.spec;
        let clusters: Api<HoldfastCluster> = self.api_for(backup);
        let cluster = clusters.get_opt(cluster_ref).await.map_err(failed("read the HoldfastCluster"))?;
        let is_encrypted = cluster.as_ref().is_some_and(|cluster| cluster.spec.encryption.is_some());
        let exposes_data = is_encrypted && recipients.is_empty() && !plaintext;
        let cluster = match cluster {
            Some(cluster) if cluster.metadata.deletion_timestamp.is_some() => ClusterAvailability::Missing,
            Some(cluster)
                if last_valid::recorded(&cluster).map_or(cluster.spec.hibernate, |spec| spec.hibernate) =>
            {
                ClusterAvailability::Hibernating
            }
            Some(_) => ClusterAvailability::Available,
            None => ClusterAvailability::Missing,
        };
        let has_image = image_reference(&self.image).is_some();
        if s3.is_some() {
            return Ok(BackupPrerequisites { cluster, exposes_data, has_image, has_pvc: true, busy: None });
        }
        let pvcs: Api<PersistentVolumeClaim> = self.api_for(backup);
        let claim = pvcs.get_opt(claim_name).await.map_err(failed("read the backup PVC"))?;
        let backups: Api<GuardedBackup> = self.api_for(backup);
        let others =
            backups.list(&ListParams::default()).await.map_err(failed("list the HoldfastBackups"))?;
        let is_written = |other: &&HoldfastBackup| {
            other.spec.claim_name == *claim_name && other.status.as_ref().is_some_and(status::is_active)
        };
        let busy = others.items.iter().filter_map(|other| other.0.as_ref().ok()).find(is_written);
        Ok(BackupPrerequisites {
            cluster,
            exposes_data,
            has_image,
            has_pvc: claim.is_some(),
            busy: busy.map(ResourceExt::name_any),
        })
    }

    /// Reads the Job of a backup and the termination message of its pods.
    async fn job(&self, backup: &HoldfastBackup) -> Result<Option<BackupJob>, CallError> {
        let uid = backup.uid().unwrap_or_default();
        let jobs: Api<Job> = self.api_for(backup);
        let job = jobs.get_opt(&job::name(&uid)).await.map_err(failed("read the backup Job"))?;
        let Some(job) = job else { return Ok(None) };
        let pods: Api<Pod> = self.api_for(backup);
        let own = ListParams::default().labels(&format!("{LABEL_BACKUP}={uid}"));
        let pods = pods.list(&own).await.map_err(failed("list the pods of the backup Job"))?;
        Ok(Some(BackupJob {
            uid: job.uid().unwrap_or_default(),
            is_deleting: job.metadata.deletion_timestamp.is_some(),
            state: job_state(&job, &pods.items),
            termination_message: termination_message(&pods.items),
            obstacle: Box::pin(job_obstacle(&self.kube, &job, &pods.items)).await,
        }))
    }

    async fn create_job(&self, backup: &HoldfastBackup) -> Result<(), CallError> {
        let name = &backup.spec.cluster_ref;
        let clusters = self.api_for::<HoldfastCluster>(backup);
        let cluster = clusters.get_opt(name).await.map_err(failed("read the HoldfastCluster"))?;
        let urls = match &cluster {
            Some(cluster) => match backup.spec.stale_slot {
                Some(slot) => vec![Box::pin(member_url(&self.kube, cluster, slot.unsigned_abs())).await?],
                None => Box::pin(cluster_urls(&self.kube, cluster)).await?,
            },
            // The Job fails, and the backup with it.
            None => vec![service_url(name, &backup.namespace().unwrap_or_default(), false)],
        };
        let mut job = job::job(backup, &self.image, &urls);
        customize_job(&mut job, &cluster.as_ref().map(Overrides::of).unwrap_or_default());
        let jobs: Api<Job> = self.api_for(backup);
        match jobs.create(&post_params(), &job).await {
            Ok(_) => Ok(()),
            // A concurrent reconcile created it.
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            Err(error) => {
                let error = failed("create the backup Job")(error);
                let reason = "JobRefused".to_owned();
                let message = error.to_string();
                self.publish_event(backup, EventType::Warning, &reason, &message).await;
                let obstacle = Obstacle { reason, message, may_clear: !error.is_rejected() };
                self.write(backup, status::blocked(backup, obstacle, Timestamp::now())).await?;
                Err(error)
            }
        }
    }

    async fn delete_job(&self, backup: &HoldfastBackup, uid: String) -> Result<(), CallError> {
        let name = job::name(&backup.uid().unwrap_or_default());
        let preconditions = Some(Preconditions { uid: Some(uid), resource_version: None });
        let params = DeleteParams { preconditions, ..DeleteParams::background() };
        let jobs: Api<Job> = self.api_for(backup);
        match jobs.delete(&name, &params).await {
            Ok(_) => Ok(()),
            Err(error) if is_not_found(&error) => Ok(()),
            Err(error) => Err(failed("delete the backup Job")(error)),
        }
    }

    /// Writes the status if it has changed.
    async fn write(&self, backup: &HoldfastBackup, status: HoldfastBackupStatus) -> Result<(), CallError> {
        if backup.status.as_ref() == Some(&status) {
            return Ok(());
        }
        let updated = HoldfastBackup { status: Some(status), ..backup.clone() };
        let backups: Api<HoldfastBackup> = self.api_for(backup);
        let written = backups.replace_status(&backup.name_any(), &post_params(), &updated).await;
        written.map(|_| ()).map_err(failed("update the status"))
    }

    async fn publish_event(&self, backup: &HoldfastBackup, type_: EventType, reason: &str, note: &str) {
        publish_event(&self.recorder, &backup.object_ref(&()), type_, reason, note).await;
    }

    /// Returns the API for a kind of object in the namespace of `object`.
    fn api_for<K>(&self, object: &impl Resource) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.kube.clone(), &object.namespace().unwrap_or_default())
    }
}

/// The termination message of the pod that succeeded, or else of the last one.
fn termination_message(pods: &[Pod]) -> Option<String> {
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

    use super::{BackupReconciler, ControllerContext, termination_message};
    use crate::fixtures::api_server::ApiServer;
    use crate::fixtures::image;

    const BACKUP: &str = "holdfastbackups/monday";

    /// Reconciles once, and returns the phase and each condition.
    async fn step(server: &ApiServer) -> Vec<String> {
        let reconciler = BackupReconciler::new(&ControllerContext {
            kube: server.client(),
            namespaces: Vec::new(),
            image: image(),
        });
        let read = || from_value::<HoldfastBackup>(server.object(BACKUP).unwrap()).unwrap();
        let _ = Box::pin(reconciler.step(&read())).await.unwrap();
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

    #[tokio::test]
    async fn a_backup_of_an_encrypted_cluster_needs_recipients_or_the_intent() {
        for (field, value, phase) in [
            ("plaintext", json!(false), "Failed"),
            ("plaintext", json!(true), "Running"),
            ("recipients", json!(["age1a"]), "Running"),
        ] {
            let metadata = |name: &str| json!({"name": name, "namespace": "apps", "uid": name});
            let mut spec = json!({"clusterRef": "prod", "s3": {"url": "s3://b/"}});
            spec[field] = value;
            let cluster = json!({"encryption": {"keyFile": "/keys"}, "storage": {"size": "1Gi"}});
            let server = ApiServer::with([
                (BACKUP, json!({"metadata": metadata("monday"), "spec": spec})),
                ("holdfastclusters/prod", json!({"metadata": metadata("prod"), "spec": cluster})),
            ]);
            let status = step(&server).await;
            assert_eq!(status[0], phase, "{spec}");
            assert_eq!(status[1].contains("spec.plaintext"), phase == "Failed", "{status:?}");
        }
    }

    #[test]
    fn the_termination_message_of_a_successful_pod_wins() {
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
        assert_eq!(termination_message(&[first.clone(), second, late.clone()]).as_deref(), Some("done"));
        assert_eq!(termination_message(&[late, first]).as_deref(), Some("the volume is full"));
        assert_eq!(termination_message(&[Pod::default()]), None);
    }
}
