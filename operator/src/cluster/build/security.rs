//! Builds the pod settings, Secrets and cert-manager Certificate for `spec.security`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_crds::access::trust_config_map;
use holdfast_crds::cluster::{ClientCaSpec, IssuerRef, SecurityMode};
use holdfast_crds::names::{self, SECRET_ADMIN_TOKEN, SECRET_CA, SECRET_CERTIFICATE, SECRET_PRIVATE_KEY};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{EnvVar, PodSpec, Secret, Volume, VolumeMount};
use serde_json::{Value, from_value, json};

use crate::cluster::build::{KEYS_PATH, owned};
use crate::cluster::desired::{ClusterSize, Desired, Identity, MemberSecurity};

/// Mount path of the TLS Secret.
pub(crate) const TLS_PATH: &str = "/etc/holdfast/tls";
/// Mount path of the token and the CA with which the leader reads the API server's signing keys.
const KUBERNETES_PATH: &str = "/etc/holdfast/kubernetes";
/// Mount path of the CA bundle for client certificates.
const CLIENT_CA_PATH: &str = "/etc/holdfast/client-ca";
/// The lifetime that Kubernetes gives an automounted token. The API server accepts such a token beyond that time, so
/// it still works after an outage.
const TOKEN_SECONDS: i64 = 3607;
/// The lifetime of a certificate from cert-manager: 180 days.
const ISSUED_DURATION: &str = "4320h";

/// The variables of an open member. The endpoint is for the client commands that an administrator runs with
/// `kubectl exec`, which would otherwise use TLS once they have a token.
///
/// They are not part of the template's hash. A running pod without them needs none, and so is not restarted for them.
pub(super) const OPEN_VARIABLES: [(&str, &str); 2] =
    [("HOLDFAST_ACCESS", "open"), ("HOLDFAST_ENDPOINT", "http://127.0.0.1:7700")];

/// The mode is a flag because an image without support for it then exits. It would ignore a variable, and run open.
const fn mode_flag(mode: SecurityMode) -> &'static str {
    match mode {
        SecurityMode::Permissive => "--access=permissive",
        SecurityMode::Enforced => "--access=enforced",
    }
}

/// Returns the mode of a member's pod or pod template, or `None` if it is open.
pub(crate) fn mode_of(pod: Option<&PodSpec>) -> Option<SecurityMode> {
    let command = pod?.containers.iter().find(|one| one.name == names::CONTAINER)?.command.as_ref()?;
    let modes = [SecurityMode::Permissive, SecurityMode::Enforced];
    modes.into_iter().find(|mode| command.iter().any(|argument| argument == mode_flag(*mode)))
}

/// Whether a member's pod or pod template is open only by the default of 0.4.0. Later images exit instead.
pub(crate) fn lacks_mode(pod: Option<&PodSpec>) -> bool {
    let mut containers = pod.iter().flat_map(|pod| &pod.containers);
    let member = containers.find(|one| one.name == names::CONTAINER);
    mode_of(pod).is_none() && member.is_some_and(|member| !member.env.iter().flatten().any(is_open_variable))
}

pub(super) fn is_open_variable(variable: &EnvVar) -> bool {
    OPEN_VARIABLES.iter().any(|(name, _)| variable.name == *name)
}

/// Adds the mode, the TLS files and the settings of authentication to the pod of a member.
pub(super) fn secure(pod: &mut PodSpec, identity: &Identity, security: &MemberSecurity) {
    let Identity { name, namespace, .. } = identity;
    let tls_name = names::tls_name(name, namespace);
    let mut variables = vec![
        ("HOLDFAST_TLS_CERT_FILE", format!("{TLS_PATH}/{SECRET_CERTIFICATE}")),
        ("HOLDFAST_TLS_KEY_FILE", format!("{TLS_PATH}/{SECRET_PRIVATE_KEY}")),
        ("HOLDFAST_TLS_CA_FILE", format!("{TLS_PATH}/{SECRET_CA}")),
        ("HOLDFAST_TLS_NAME", tls_name.clone()),
        ("HOLDFAST_KUBERNETES_AUDIENCE", trust_config_map(name, namespace)),
        ("HOLDFAST_KUBERNETES_TOKEN_FILE", format!("{KUBERNETES_PATH}/token")),
        ("HOLDFAST_KUBERNETES_CA_FILE", format!("{KUBERNETES_PATH}/{SECRET_CA}")),
        ("HOLDFAST_OUTAGE_GRACE_HOURS", security.outage_grace_hours.to_string()),
        // These are for the client commands that an administrator runs with `kubectl exec`.
        ("HOLDFAST_CA_FILE", format!("{TLS_PATH}/{SECRET_CA}")),
        ("HOLDFAST_TLS_SERVER_NAME", tls_name),
        ("HOLDFAST_TOKEN_FILE", format!("{KEYS_PATH}/{SECRET_ADMIN_TOKEN}")),
    ];
    let as_ca = |key: &str| json!([{"key": key, "path": SECRET_CA}]);
    let api_access = json!([
        {"serviceAccountToken": {"path": "token", "expirationSeconds": TOKEN_SECONDS}},
        {"configMap": {"name": "kube-root-ca.crt", "items": as_ca(SECRET_CA)}},
    ]);
    let mut volumes = vec![
        (
            TLS_PATH,
            json!({"name": "tls", "secret": {"secretName": names::tls_secret(name), "defaultMode": 0o440}}),
        ),
        (
            KUBERNETES_PATH,
            json!({"name": "kubernetes", "projected": {"sources": api_access, "defaultMode": 0o440}}),
        ),
    ];
    let own_ca = security.has_client_certificates.then(|| ClientCaSpec {
        config_map_name: None,
        secret_name: Some(names::client_ca_secret(name)),
        key: SECRET_CA.to_owned(),
    });
    if let Some(ClientCaSpec { config_map_name, secret_name, key }) =
        own_ca.as_ref().or(security.client_ca.as_ref())
    {
        variables.push(("HOLDFAST_CLIENT_CA_FILE", format!("{CLIENT_CA_PATH}/{SECRET_CA}")));
        let volume = match config_map_name {
            Some(name) => json!({"name": "client-ca", "configMap": {"name": name, "items": as_ca(key)}}),
            None => json!({"name": "client-ca", "secret": {"secretName": secret_name, "items": as_ca(key)}}),
        };
        volumes.push((CLIENT_CA_PATH, volume));
    }
    let container = &mut pod.containers[0];
    container.command.get_or_insert_default().push(mode_flag(security.mode).to_owned());
    container.env.get_or_insert_default().extend(variables.into_iter().map(|(name, value)| EnvVar {
        name: name.to_owned(),
        value: Some(value),
        ..EnvVar::default()
    }));
    for (path, volume) in volumes {
        let volume: Volume = from_value(volume).expect("these are the fields of a volume");
        container.volume_mounts.get_or_insert_default().push(VolumeMount {
            name: volume.name.clone(),
            mount_path: path.to_owned(),
            read_only: Some(true),
            ..VolumeMount::default()
        });
        pod.volumes.get_or_insert_default().push(volume);
    }
}

/// Returns the names of the members' certificate, with the one that members check first.
pub(crate) fn certificate_names(desired: &Desired, extra: &[String]) -> Vec<String> {
    let Identity { name, namespace, .. } = &desired.identity;
    let service = names::client_service(name);
    let qualified = names::tls_name(name, namespace);
    let pods = format!("*.{}.{namespace}.svc", names::nodes_service(name));
    let mut all = vec![
        qualified.clone(),
        format!("{qualified}.cluster.local"),
        format!("{service}.{namespace}"),
        service,
        format!("{pods}.cluster.local"),
        pods,
    ];
    // These are for the largest cluster, so that a new member never waits for a certificate.
    let slots = 0..ClusterSize::LARGEST.voters();
    for slot in slots.filter(|_| desired.pods.zookeeper_namespace.is_some()) {
        let member = format!("{}.{namespace}.svc", names::member_service(name, slot));
        all.extend([format!("{member}.cluster.local"), member]);
    }
    // A DNS name cannot end in a number, but the name of a namespace can be one.
    all.retain(|name| {
        !name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()))
    });
    for name in extra {
        let name = name.parse::<IpAddr>().map_or_else(|_| name.clone(), |address| address.to_string());
        if !all.contains(&name) {
            all.push(name);
        }
    }
    all
}

/// Builds the cert-manager Certificate of the members.
pub(crate) fn issued_certificate(desired: &Desired, issuer: &IssuerRef, extra_names: &[String]) -> Value {
    let identity = &desired.identity;
    let name = names::issued_certificate(&identity.name);
    let (addresses, dns_names): (Vec<String>, Vec<String>) =
        certificate_names(desired, extra_names).into_iter().partition(|name| name.parse::<IpAddr>().is_ok());
    json!({
        "apiVersion": "cert-manager.io/v1",
        "kind": "Certificate",
        "metadata": owned(identity, name.clone()),
        "spec": {
            "secretName": name,
            "issuerRef": issuer,
            // A certificate needs a subject to be self-signed, and some issuers require one of its names there.
            "commonName": names::client_service(&identity.name),
            "dnsNames": dns_names,
            "ipAddresses": addresses,
            "duration": ISSUED_DURATION,
            "usages": ["digital signature", "server auth", "client auth"],
            "privateKey": {"algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always"},
        },
    })
}

/// Builds a Secret with a certificate, its key and further entries.
pub(crate) fn tls_secret(
    identity: &Identity,
    name: String,
    entries: &[(&str, &str)],
    annotations: BTreeMap<String, String>,
) -> Secret {
    let data = entries.iter().map(|(key, text)| ((*key).to_owned(), ByteString(text.as_bytes().to_vec())));
    let mut metadata = owned(identity, name);
    metadata.annotations = Some(annotations);
    Secret {
        metadata,
        data: Some(data.collect()),
        type_: Some("kubernetes.io/tls".to_owned()),
        ..Secret::default()
    }
}
