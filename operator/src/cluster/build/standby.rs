//! The additions to the pod of a standby, and the Job that retires its primary.

use holdfast_crds::cluster::StandbySpec;
use holdfast_crds::config::KeyRef;
use holdfast_crds::names;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Container, PodSpec};

use crate::backup::store::{literal, mount_secret};
use crate::cluster::build::pod::{container, pod};
use crate::cluster::build::restore::job;
use crate::cluster::desired::Desired;

/// Makes a member's pod that of a standby. These are flags, because an older image would ignore variables and wait as a member.
pub(super) fn follow(pod: &mut PodSpec, standby: &StandbySpec) {
    let names = ["standby-of", "standby-token-file", "standby-ca-file", "standby-tls-name"];
    connect(pod, standby, standby.token_secret_ref.as_ref(), names);
    pod.containers[0]
        .command
        .get_or_insert_default()
        .extend(standby.plaintext.then(|| "--standby-plaintext".to_owned()));
}

/// Builds the Job that retires the primary. It waits for as long as that is unreachable.
pub(crate) fn retire_job(desired: &Desired, standby: &StandbySpec, token: &KeyRef, cluster_id: &str) -> Job {
    let mut command = ["holdfast", "cluster", "retire", "--wait"].map(str::to_owned).to_vec();
    command.push(format!("--cluster-id={}", literal(cluster_id)));
    let mut pod = PodSpec {
        containers: vec![Container { command: Some(command), ..container(&desired.pods) }],
        // Keep a failed pod for its log.
        restart_policy: Some("Never".to_owned()),
        ..pod(&desired.pods)
    };
    connect(&mut pod, standby, Some(token), ["endpoint", "token-file", "ca-file", "tls-server-name"]);
    job(desired, names::retire_job(&desired.identity.name), pod)
}

/// Adds the flags with these names for the primary's endpoints, the token, its CAs and its TLS name.
fn connect(pod: &mut PodSpec, standby: &StandbySpec, token: Option<&KeyRef>, names: [&str; 4]) {
    let values = [
        Some(standby.endpoints.join(",")),
        token.map(|secret| mount_secret(pod, "primary-token", secret)),
        standby.ca_secret_ref.as_ref().map(|secret| mount_secret(pod, "primary-ca", secret)),
        standby.tls_name.clone(),
    ];
    let flags = names
        .into_iter()
        .zip(values)
        .filter_map(|(name, value)| Some(format!("--{name}={}", literal(&value?))));
    pod.containers[0].command.get_or_insert_default().extend(flags);
}
