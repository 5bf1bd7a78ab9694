//! Labels, annotations and names of the objects that the operator creates.

/// Label on every object of a cluster: the cluster's name.
pub const LABEL_CLUSTER: &str = "holdfast.dev/cluster";
/// Label on pods: the member's role in the Raft membership, such as `voter`, `learner`, `observer` or `none`. It is
/// informational: a restarted pod lacks it until the operator sets it, so no selector uses it.
pub const LABEL_ROLE: &str = "holdfast.dev/role";
/// Annotation on data PVCs and the StatefulSet: the ID of the Holdfast cluster whose data they hold.
pub const ANNOTATION_CLUSTER_ID: &str = "holdfast.dev/cluster-id";
/// Annotation on data PVCs and the StatefulSet: the UID of the `HoldfastCluster` that created them.
pub const ANNOTATION_CLUSTER_UID: &str = "holdfast.dev/cluster-uid";
/// Annotation on the pod template, and so on each pod: a hash of the rest of the template.
pub const ANNOTATION_SPEC_HASH: &str = "holdfast.dev/spec-hash";
/// Annotation on the StatefulSet: the operator installation that owns it.
pub const ANNOTATION_OPERATOR: &str = "holdfast.dev/operator";
/// Annotation on the `HoldfastCluster`: the last valid spec, which stays in effect while the spec is invalid.
pub const ANNOTATION_LAST_VALID_SPEC: &str = "holdfast.dev/last-valid-spec";
/// Annotation on objects that have labels from `spec.labels`: their keys, so that the operator can remove them again.
pub const ANNOTATION_LABELS: &str = "holdfast.dev/labels";
/// Annotation on the Job of a recovery: the UID of the PVC that it prepares.
pub const ANNOTATION_CLAIM_UID: &str = "holdfast.dev/claim-uid";
/// Annotation on the CA Secret: its presence makes the operator replace the CA.
pub const ANNOTATION_ROTATE_CA: &str = "holdfast.dev/rotate-ca";
/// Annotation on a Kubernetes namespace: the only clusters whose tenant it may be, as `NAMESPACE/NAME` with commas.
pub const ANNOTATION_CLUSTERS: &str = "holdfast.dev/clusters";

/// Name of the container that runs the member.
pub const CONTAINER: &str = "holdfast";
/// Name of a member's data volume and of its PVC template.
pub const DATA_VOLUME: &str = "data";

/// Entry of the cluster's Secret that holds the peer key.
pub const SECRET_PEER_KEY: &str = "peer-key";
/// Entry of the cluster's Secret that holds the gossip key.
pub const SECRET_GOSSIP_KEY: &str = "gossip-key";
/// Entry of the cluster's Secret that holds the admin token.
pub const SECRET_ADMIN_TOKEN: &str = "admin-token";
/// Entry of a TLS Secret that holds the certificate chain.
pub const SECRET_CERTIFICATE: &str = "tls.crt";
/// Entry of a TLS Secret that holds the private key.
pub const SECRET_PRIVATE_KEY: &str = "tls.key";
/// Entry of a TLS Secret that holds the CA bundle.
pub const SECRET_CA: &str = "ca.crt";

/// Name of the StatefulSet. Like the client Service and the PodDisruptionBudget, it has the cluster's name.
#[must_use]
pub fn stateful_set(cluster: &str) -> String {
    cluster.to_owned()
}

/// Name of the Service through which clients reach Ready members.
#[must_use]
pub fn client_service(cluster: &str) -> String {
    cluster.to_owned()
}

/// Name of the headless Service that gives each member a DNS name, whether it is Ready or not.
#[must_use]
pub fn nodes_service(cluster: &str) -> String {
    format!("{cluster}-nodes")
}

/// Name of the Service that gives the member in a slot an address that outlasts its pod.
#[must_use]
pub fn member_service(cluster: &str, slot: u32) -> String {
    pod(cluster, slot)
}

/// Name of the Secret with the keys and the admin token.
#[must_use]
pub fn keys_secret(cluster: &str) -> String {
    format!("{cluster}-keys")
}

/// Name of the Secret with the certificate and the CA bundle that the members mount.
#[must_use]
pub fn tls_secret(cluster: &str) -> String {
    format!("{cluster}-tls")
}

/// Name of the Secret with the operator's CA and its key. No pod mounts it.
#[must_use]
pub fn ca_secret(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// Name of the Secret with the CA of the client certificates that the operator issues. Members mount only its bundle.
#[must_use]
pub fn client_ca_secret(cluster: &str) -> String {
    format!("{cluster}-clients.ca")
}

/// Name of the cert-manager Certificate, and of the Secret that cert-manager writes for it.
#[must_use]
pub fn issued_certificate(cluster: &str) -> String {
    format!("{cluster}-issued")
}

/// The DNS name of the client Service. Members, the operator and the plugin require it of the members'
/// certificate, whatever address they dial.
#[must_use]
pub fn tls_name(cluster: &str, namespace: &str) -> String {
    format!("{}.{namespace}.svc", client_service(cluster))
}

/// Name of the ConfigMap that records that a cluster has had a standby. It outlives the resource.
#[must_use]
pub fn succession_marker(cluster: &str) -> String {
    format!("{cluster}-succession")
}

/// Name of the Job that restores a backup into the first member's volume.
#[must_use]
pub fn restore_job(cluster: &str) -> String {
    format!("{cluster}-restore")
}

/// Name of the pod in a slot (StatefulSet ordinal), which is also the member's name.
#[must_use]
pub fn pod(cluster: &str, slot: u32) -> String {
    format!("{cluster}-{slot}")
}

/// Name of a slot's data PVC.
#[must_use]
pub fn claim(cluster: &str, slot: u32) -> String {
    format!("{DATA_VOLUME}-{cluster}-{slot}")
}

/// Returns the slot of a pod, if the pod belongs to this cluster.
#[must_use]
pub fn slot_of_pod(cluster: &str, pod: &str) -> Option<u32> {
    let ordinal = pod.strip_prefix(cluster)?.strip_prefix('-')?;
    let slot = ordinal.parse().ok()?;
    // Reject non-canonical ordinals such as `prod-01`.
    (self::pod(cluster, slot) == pod).then_some(slot)
}

/// Returns the slot of a data PVC, if the PVC belongs to this cluster.
#[must_use]
pub fn slot_of_claim(cluster: &str, claim: &str) -> Option<u32> {
    slot_of_pod(cluster, claim.strip_prefix(DATA_VOLUME)?.strip_prefix('-')?)
}

#[cfg(test)]
mod tests {
    use super::{claim, pod, slot_of_claim, slot_of_pod};

    #[test]
    fn a_slot_is_parsed_from_its_pod_and_pvc_names() {
        assert_eq!(slot_of_pod("prod", &pod("prod", 12)), Some(12));
        assert_eq!(slot_of_claim("prod", &claim("prod", 12)), Some(12));
        for foreign in ["prod", "prod-", "prod-01", "prod-x", "other-1", "prod-1-2", "prod-+1"] {
            assert_eq!(slot_of_pod("prod", foreign), None, "{foreign}");
        }
    }
}
