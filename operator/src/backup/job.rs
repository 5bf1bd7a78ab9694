//! Builds the Job that takes a backup. It runs the operator's own image, with no more privileges than a
//! member.

use holdfast_crds::cluster::ImageSpec;
use holdfast_crds::{HoldfastBackup, names};
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, EnvVar, KeyToPath, PersistentVolumeClaimVolumeSource, PodSpec,
    PodTemplateSpec, ResourceRequirements, SecretVolumeSource, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};

use crate::backup::store::{connect, folder, literal};
use crate::cluster::build::{
    KEYS_PATH, TLS_PATH, container_security, image_reference, pod_security, pull_policy,
};
use crate::members::is_tls;

/// Label of a backup's Job and pods: the UID of the `HoldfastBackup`. They lack the cluster label, which
/// selects members.
pub(super) const LABEL_BACKUP: &str = "holdfast.dev/backup";

/// Pod failures that the Job tolerates. Kubernetes waits 10 s before the first retry and doubles the delay
/// for each further one.
const RETRIES: i32 = 4;
/// Mount path of the backup volume.
const FOLDER: &str = "/backup";

/// Returns the name of a backup's Job. It is deterministic, so a repeated create cannot start a second Job.
pub(super) fn name(uid: &str) -> String {
    format!("backup-{uid}")
}

/// Builds the Job of a backup, which reaches the cluster at `urls`.
pub(super) fn job(backup: &HoldfastBackup, image: &ImageSpec, urls: &[String]) -> Job {
    let uid = backup.uid().unwrap_or_default();
    let labels = [
        ("app.kubernetes.io/name".to_owned(), "holdfast-backup".to_owned()),
        ("app.kubernetes.io/managed-by".to_owned(), "holdfast-operator".to_owned()),
        (LABEL_BACKUP.to_owned(), uid.clone()),
    ];
    let metadata = ObjectMeta {
        name: Some(name(&uid)),
        namespace: backup.namespace(),
        labels: Some(labels.clone().into()),
        owner_references: backup.controller_owner_ref(&()).map(|owner| vec![owner]),
        ..ObjectMeta::default()
    };
    let spec = JobSpec {
        active_deadline_seconds: Some(backup.spec.deadline_seconds.into()),
        backoff_limit: Some(RETRIES),
        template: PodTemplateSpec {
            metadata: Some(ObjectMeta { labels: Some(labels.into()), ..ObjectMeta::default() }),
            spec: Some(pod(backup, &uid, image, urls)),
        },
        ..JobSpec::default()
    };
    Job { metadata, spec: Some(spec), status: None }
}

/// The image is pulled with the ServiceAccount's pull secrets, because the operator is configured with none.
fn pod(backup: &HoldfastBackup, uid: &str, image: &ImageSpec, urls: &[String]) -> PodSpec {
    let mut pod = PodSpec {
        automount_service_account_token: Some(false),
        containers: vec![container(command(backup, uid), image, urls)],
        enable_service_links: Some(false),
        // Each failed pod keeps its termination message.
        restart_policy: Some("Never".to_owned()),
        // Members that restore the backup must be able to read its file.
        security_context: Some(pod_security()),
        // No graceful shutdown is needed: the next run overwrites a partial file.
        termination_grace_period_seconds: Some(1),
        volumes: Some(vec![secret_entry(
            "keys",
            names::keys_secret(&backup.spec.cluster_ref),
            names::SECRET_ADMIN_TOKEN,
        )]),
        ..PodSpec::default()
    };
    match &backup.spec.s3 {
        Some(s3) => {
            connect(&mut pod, s3);
            mount_temporary_folder(&mut pod);
        }
        None => mount_pvc(&mut pod, &backup.spec.claim_name),
    }
    if urls.iter().any(|url| is_tls(url)) {
        let cluster = &backup.spec.cluster_ref;
        let container = &mut pod.containers[0];
        container.env.get_or_insert_default().extend([
            variable("HOLDFAST_CA_FILE", format!("{TLS_PATH}/{}", names::SECRET_CA)),
            variable(
                "HOLDFAST_TLS_SERVER_NAME",
                names::tls_name(cluster, &backup.namespace().unwrap_or_default()),
            ),
        ]);
        container.volume_mounts.get_or_insert_default().push(mount("tls", TLS_PATH, true));
        pod.volumes.get_or_insert_default().push(secret_entry(
            "tls",
            names::tls_secret(cluster),
            names::SECRET_CA,
        ));
    }
    pod
}

pub(super) fn variable(name: &str, value: String) -> EnvVar {
    EnvVar { name: name.to_owned(), value: Some(value), ..EnvVar::default() }
}

pub(super) fn mount(name: &str, path: &str, is_read_only: bool) -> VolumeMount {
    VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: Some(is_read_only),
        ..VolumeMount::default()
    }
}

fn command(backup: &HoldfastBackup, uid: &str) -> Vec<String> {
    let mut command = ["holdfast-operator", "take-backup", "--id", uid].map(str::to_owned).to_vec();
    command.extend(match &backup.spec.s3 {
        Some(s3) => ["--url".to_owned(), literal(&folder(&s3.url))],
        None => ["--folder", FOLDER].map(str::to_owned),
    });
    command.extend(backup.spec.recipients.iter().map(|key| format!("--recipient={key}")));
    let is_plaintext = backup.spec.plaintext && backup.spec.recipients.is_empty();
    command.extend(is_plaintext.then(|| "--plaintext".to_owned()));
    command.extend(backup.spec.retention.map(|retention| format!("--keep={}", retention.keep)));
    command.extend(backup.spec.stale_slot.map(|_| "--stale".to_owned()));
    command
}

fn container(command: Vec<String>, image: &ImageSpec, urls: &[String]) -> Container {
    let quantities = |of: &[(&str, &str)]| {
        of.iter().map(|&(name, amount)| (name.to_owned(), Quantity(amount.to_owned()))).collect()
    };
    Container {
        name: "backup".to_owned(),
        command: Some(command),
        env: Some(vec![
            variable("HOLDFAST_ENDPOINT", urls.join(",")),
            variable("HOLDFAST_TOKEN_FILE", format!("{KEYS_PATH}/{}", names::SECRET_ADMIN_TOKEN)),
        ]),
        image: image_reference(image),
        image_pull_policy: image.pull_policy.map(|policy| pull_policy(policy).to_owned()),
        resources: Some(ResourceRequirements {
            requests: Some(quantities(&[("cpu", "100m"), ("memory", "128Mi")])),
            limits: Some(quantities(&[("memory", "512Mi")])),
            ..ResourceRequirements::default()
        }),
        security_context: Some(container_security()),
        // A killed container writes no message, but its log may give the cause.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        volume_mounts: Some(vec![mount("keys", KEYS_PATH, true)]),
        ..Container::default()
    }
}

/// Gives an upload room for the data that waits for a slow store. The root file system is read-only.
fn mount_temporary_folder(pod: &mut PodSpec) {
    let name = "holdfast-tmp";
    let volume = Volume {
        name: name.to_owned(),
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Volume::default()
    };
    pod.volumes.get_or_insert_default().push(volume);
    pod.containers[0].volume_mounts.get_or_insert_default().push(mount(name, "/tmp", false));
}

fn mount_pvc(pod: &mut PodSpec, name: &str) {
    let claim = PersistentVolumeClaimVolumeSource {
        claim_name: name.to_owned(),
        ..PersistentVolumeClaimVolumeSource::default()
    };
    let volume =
        Volume { name: "backup".to_owned(), persistent_volume_claim: Some(claim), ..Volume::default() };
    pod.volumes.get_or_insert_default().insert(0, volume);
    pod.containers[0].volume_mounts.get_or_insert_default().insert(0, mount("backup", FOLDER, false));
}

/// Builds a volume with one entry of a Secret.
pub(super) fn secret_entry(volume: &str, secret: String, key: &str) -> Volume {
    let source = SecretVolumeSource {
        secret_name: Some(secret),
        // Readable only by the owner and the container's group.
        default_mode: Some(0o440),
        items: Some(vec![KeyToPath { key: key.to_owned(), path: key.to_owned(), ..KeyToPath::default() }]),
        ..SecretVolumeSource::default()
    };
    Volume { name: volume.to_owned(), secret: Some(source), ..Volume::default() }
}

#[cfg(test)]
mod tests {
    use super::{LABEL_BACKUP, job};
    use crate::members::service_url;
    use holdfast_crds::cluster::ImageSpec;
    use holdfast_crds::{HoldfastBackup, HoldfastBackupSpec};
    use serde_json::{Value, json};

    fn image() -> ImageSpec {
        let repository = Some("registry.example/holdfast".to_owned());
        ImageSpec { repository, tag: Some("1.2.3".to_owned()), ..ImageSpec::default() }
    }

    /// The Job of a backup of the cluster `prod`, as JSON.
    fn made() -> Value {
        made_for(&[service_url("prod", "apps", false)])
    }

    fn made_for(urls: &[String]) -> Value {
        let spec = HoldfastBackupSpec {
            cluster_ref: "prod".to_owned(),
            claim_name: "nightly".to_owned(),
            deadline_seconds: 600,
            ..HoldfastBackupSpec::default()
        };
        let mut backup = HoldfastBackup::new("monday", spec);
        backup.metadata.namespace = Some("apps".to_owned());
        backup.metadata.uid = Some("0f8b7a52".to_owned());
        serde_json::to_value(job(&backup, &image(), urls)).unwrap()
    }

    #[test]
    fn the_job_has_a_deadline_and_is_owned_by_the_backup() {
        let job = made();
        assert_eq!(job["metadata"]["name"], "backup-0f8b7a52");
        let owner = &job["metadata"]["ownerReferences"];
        assert_eq!(owner.as_array().map(Vec::len), Some(1));
        assert_eq!((&owner[0]["kind"], &owner[0]["name"]), (&json!("HoldfastBackup"), &json!("monday")));
        assert_eq!(job["spec"]["activeDeadlineSeconds"], 600);
        assert_eq!(job["spec"]["backoffLimit"], 4);
    }

    #[test]
    fn the_pod_has_no_cluster_label_and_is_unprivileged() {
        let job = made();
        let labels = &job["spec"]["template"]["metadata"]["labels"];
        let pod = &job["spec"]["template"]["spec"];
        assert_eq!(labels[LABEL_BACKUP], "0f8b7a52");
        assert_eq!(labels[holdfast_crds::names::LABEL_CLUSTER], Value::Null);
        assert_eq!(pod["automountServiceAccountToken"], false);
        let expected = json!({
            "fsGroup": 65532, "fsGroupChangePolicy": "OnRootMismatch", "runAsGroup": 65532, "runAsNonRoot": true,
            "runAsUser": 65532, "seccompProfile": { "type": "RuntimeDefault" },
        });
        assert_eq!(pod["securityContext"], expected);
        let expected = json!({
            "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] }, "readOnlyRootFilesystem": true,
        });
        assert_eq!(pod["containers"][0]["securityContext"], expected);
    }

    #[test]
    fn the_pod_mounts_the_pvc_and_only_the_admin_token() {
        let job = made();
        let pod = &job["spec"]["template"]["spec"];
        let container = &pod["containers"][0];
        assert_eq!(container["image"], "registry.example/holdfast:1.2.3");
        let command = ["holdfast-operator", "take-backup", "--id", "0f8b7a52", "--folder", "/backup"];
        assert_eq!(container["command"], json!(command));
        let expected = json!([
            { "name": "HOLDFAST_ENDPOINT", "value": "http://prod.apps.svc:7700" },
            { "name": "HOLDFAST_TOKEN_FILE", "value": "/etc/holdfast/keys/admin-token" },
        ]);
        assert_eq!(container["env"], expected);
        assert_eq!(pod["volumes"][0]["persistentVolumeClaim"]["claimName"], "nightly");
        let expected = json!([{ "key": "admin-token", "path": "admin-token" }]);
        assert_eq!(pod["volumes"][1]["secret"]["items"], expected, "no other key leaves the Secret");
    }

    #[test]
    fn the_pod_of_a_backup_to_a_bucket_gets_its_secrets_by_reference() {
        let s3 = json!({
            "url": "s3://b/$(AWS_SECRET_ACCESS_KEY)", "endpoint": "https://s3.example", "region": "eu-west-1",
            "credentialsSecretRef": {"name": "s3"}, "caSecretRef": {"name": "ca", "key": "ca.crt"},
        });
        let spec = json!({"clusterRef": "prod", "s3": s3, "recipients": ["age1a"], "retention": {"keep": 3}});
        let backup = HoldfastBackup::new("monday", serde_json::from_value(spec).unwrap());
        let pod = &serde_json::to_value(job(&backup, &image(), &[])).unwrap()["spec"]["template"]["spec"];
        let container = &pod["containers"][0];
        let expected = ["--url", "s3://b/$$(AWS_SECRET_ACCESS_KEY)/", "--recipient=age1a", "--keep=3"];
        assert_eq!(container["command"].as_array().unwrap()[4..], expected);
        let secret = |key: &str, optional: bool| json!({"name": key, "valueFrom": {"secretKeyRef": {"name": "s3", "key": key, "optional": optional}}});
        let expected = [
            json!({"name": "AWS_ENDPOINT_URL_S3", "value": "https://s3.example"}),
            json!({"name": "AWS_REGION", "value": "eu-west-1"}),
            json!({"name": "AWS_CA_BUNDLE", "value": "/etc/holdfast/s3-ca/ca.crt"}),
            secret("AWS_ACCESS_KEY_ID", false),
            secret("AWS_SECRET_ACCESS_KEY", false),
            secret("AWS_SESSION_TOKEN", true),
            json!({"name": "AWS_EC2_METADATA_DISABLED", "value": "true"}),
        ];
        assert_eq!(container["env"].as_array().unwrap()[2..], expected);
        assert_eq!(pod["volumes"][1]["secret"]["secretName"], "ca");
        assert_eq!(container["volumeMounts"][1]["mountPath"], "/etc/holdfast/s3-ca");
        assert_eq!(pod["volumes"][2], json!({"name": "holdfast-tmp", "emptyDir": {}}));
        assert_eq!(
            container["volumeMounts"][2],
            json!({"name": "holdfast-tmp", "mountPath": "/tmp", "readOnly": false})
        );
    }

    #[test]
    fn plaintext_is_passed_on_unless_there_are_recipients() {
        for (recipients, last) in [(json!([]), "--plaintext"), (json!(["age1a"]), "--recipient=age1a")] {
            let spec =
                json!({"clusterRef": "prod", "claimName": "a", "plaintext": true, "recipients": recipients});
            let backup = HoldfastBackup::new("monday", serde_json::from_value(spec).unwrap());
            assert_eq!(super::command(&backup, "id")[6..], [last]);
        }
    }

    #[test]
    fn the_pod_of_a_secured_cluster_gets_the_ca_but_not_the_members_key() {
        let job = made_for(&["http://10.0.0.1:7700".to_owned(), service_url("prod", "apps", true)]);
        let pod = &job["spec"]["template"]["spec"];
        let expected = json!([
            { "name": "HOLDFAST_ENDPOINT", "value": "http://10.0.0.1:7700,https://prod.apps.svc:7700" },
            { "name": "HOLDFAST_TOKEN_FILE", "value": "/etc/holdfast/keys/admin-token" },
            { "name": "HOLDFAST_CA_FILE", "value": "/etc/holdfast/tls/ca.crt" },
            { "name": "HOLDFAST_TLS_SERVER_NAME", "value": "prod.apps.svc" },
        ]);
        assert_eq!(pod["containers"][0]["env"], expected);
        assert_eq!(pod["containers"][0]["volumeMounts"][2]["mountPath"], "/etc/holdfast/tls");
        let secret = &pod["volumes"][2]["secret"];
        assert_eq!(secret["secretName"], "prod-tls");
        assert_eq!(secret["items"], json!([{ "key": "ca.crt", "path": "ca.crt" }]));
    }
}
