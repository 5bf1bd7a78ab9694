//! The additions to the pods of a cluster with `spec.standby`.

use holdfast_crds::cluster::{RegionIssuer, StandbySpec};
use k8s_openapi::api::core::v1::{EnvVar, PodSpec};

use crate::backup::store::{literal, mount_secret};

/// Makes a member's pod that of a standby.
pub(super) fn follow(pod: &mut PodSpec, standby: &StandbySpec) {
    let token = standby.token_secret_ref.as_ref().map(|secret| mount_secret(pod, "primary-token", secret));
    let ca = standby.ca_secret_ref.as_ref().map(|secret| mount_secret(pod, "primary-ca", secret));
    let values = [
        ("standby-of", Some(standby.endpoints.join(","))),
        ("standby-token-file", token),
        ("standby-ca-file", ca),
        ("standby-tls-name", standby.tls_name.clone()),
    ];
    let command = pod.containers[0].command.get_or_insert_default();
    command.extend(
        values.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", literal(&value?)))),
    );
    command.extend(standby.plaintext.then(|| "--standby-plaintext".to_owned()));
}

/// Makes a secured pod accept the ServiceAccount tokens of the other region.
pub(super) fn trust(pod: &mut PodSpec, issuer: &RegionIssuer) {
    let (name, value) = match &issuer.keys_secret_ref {
        Some(secret) => {
            let file = mount_secret(pod, "region-keys", secret);
            ("HOLDFAST_KUBERNETES_ISSUER_KEYS", format!("{}={file}", issuer.url))
        }
        None => ("HOLDFAST_KUBERNETES_ISSUERS", issuer.url.clone()),
    };
    let variable = EnvVar { name: name.to_owned(), value: Some(literal(&value)), value_from: None };
    pod.containers[0].env.get_or_insert_default().push(variable);
}
