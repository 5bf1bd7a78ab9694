//! The pod settings by which backup and restore Jobs reach a bucket and read keys. The operator itself never reads
//! those Secrets and never contacts the object store.

use holdfast_crds::backup::S3Location;
use holdfast_crds::config::KeyRef;
use k8s_openapi::api::core::v1::{EnvVar, EnvVarSource, PodSpec, SecretKeySelector};

use crate::backup::job::{mount, secret_entry, variable};

/// Gives the pod's first container the `AWS_*` variables for a bucket.
pub(crate) fn connect(pod: &mut PodSpec, s3: &S3Location) {
    let mut env = Vec::new();
    // This variable takes precedence over the general one, which a pod template may set.
    env.extend(s3.endpoint.iter().map(|url| variable("AWS_ENDPOINT_URL_S3", literal(url))));
    env.extend(s3.region.iter().map(|region| variable("AWS_REGION", region.clone())));
    if let Some(ca) = &s3.ca_secret_ref {
        env.push(variable("AWS_CA_BUNDLE", mount_secret(pod, "s3-ca", ca)));
    }
    if let Some(secret) = &s3.credentials_secret_ref {
        let keys =
            [("AWS_ACCESS_KEY_ID", false), ("AWS_SECRET_ACCESS_KEY", false), ("AWS_SESSION_TOKEN", true)];
        env.extend(keys.map(|(key, is_optional)| {
            let selector = SecretKeySelector {
                name: secret.name.clone(),
                key: key.to_owned(),
                optional: Some(is_optional),
            };
            let value_from = Some(EnvVarSource { secret_key_ref: Some(selector), ..EnvVarSource::default() });
            EnvVar { name: key.to_owned(), value: None, value_from }
        }));
        // A Secret with empty values must not fall back to the identity of the Kubernetes node.
        env.push(variable("AWS_EC2_METADATA_DISABLED", "true".to_owned()));
    }
    pod.containers[0].env.get_or_insert_default().extend(env);
}

/// Mounts one key of a Secret in the pod's first container, and returns the path of its file.
pub(crate) fn mount_secret(pod: &mut PodSpec, purpose: &str, secret: &KeyRef) -> String {
    let volume = format!("holdfast-{purpose}");
    let folder = format!("/etc/holdfast/{purpose}");
    pod.volumes.get_or_insert_default().push(secret_entry(&volume, secret.name.clone(), &secret.key));
    pod.containers[0].volume_mounts.get_or_insert_default().push(mount(&volume, &folder, true));
    format!("{folder}/{}", secret.key)
}

/// Escapes a user's text for a command or a variable, where Kubernetes would replace `$(NAME)` by a credential.
pub(crate) fn literal(text: &str) -> String {
    text.replace('$', "$$")
}

/// Returns a URL as that of a folder.
pub(super) fn folder(url: &str) -> String {
    format!("{}/", url.trim_end_matches('/'))
}
