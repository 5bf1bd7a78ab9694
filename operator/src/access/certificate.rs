//! Issues and renews the client certificate of a `HoldfastAccess`.
//!
//! Its names come from the resource's metadata alone, and its key is always new, so nothing that a tenant writes is signed.
//! Its second URI names a binding, without which the members reject it.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_crds::access::{AccessCertificate, trust_config_map};
use holdfast_crds::names::{self, SECRET_CA, SECRET_CERTIFICATE, SECRET_PRIVATE_KEY};
use holdfast_crds::{HoldfastAccess, HoldfastCluster};
use holdfast_runtime::pki::{self, CertificateSpec, PemPair};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Resource, ResourceExt};
use sha2::{Digest as _, Sha256};

use crate::access::key_store;
use crate::cluster::build::{Overrides, set_labels};
use crate::cluster::security::client_ca::ClientCa;
use crate::cluster::security::goal::Goal;
use crate::kubernetes::{CallError, failed, post_params};
use crate::members::secret_text;

/// Label on these Secrets, and annotation with the name of their cluster's trust ConfigMap.
pub(super) const CLIENT_OF: &str = "holdfast.dev/client-of";
/// Annotation with a hash of the entries and of all that they were made from.
const ANNOTATION_HASH: &str = "holdfast.dev/certificate-hash";

/// The reason why a Secret has no current certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NotIssued {
    /// A retry may succeed.
    Pending(String),
    /// A user must act.
    Unavailable(String),
}

impl From<CallError> for NotIssued {
    fn from(error: CallError) -> Self {
        if error.is_rejected() {
            Self::Unavailable(error.to_string())
        } else {
            Self::Pending(error.to_string())
        }
    }
}

fn common_name(access: &HoldfastAccess) -> String {
    format!("{}/{}", access.namespace().unwrap_or_default(), access.name_any())
}

/// It has neither the UID nor the cluster, so that ACLs still match after a restore.
pub(super) fn subject(access: &HoldfastAccess) -> String {
    format!("cert:holdfast://{}", common_name(access))
}

/// Returns a number for the name of a new binding.
pub(super) fn nonce() -> u32 {
    rand::random()
}

fn uris(access: &HoldfastAccess, binding: &str) -> Vec<String> {
    vec![format!("holdfast://{}", common_name(access)), format!("holdfast-binding:{binding}")]
}

/// Writes the Secrets for the clients of one cluster.
pub(super) struct CertificateIssuer<'a> {
    kube: &'a kube::Client,
    cluster: &'a HoldfastCluster,
    ca: PemPair,
    /// The CAs of the members.
    trusted: &'a str,
}

impl<'a> CertificateIssuer<'a> {
    pub(super) async fn new(
        kube: &'a kube::Client,
        cluster: &'a HoldfastCluster,
        trusted: Option<&'a str>,
    ) -> Result<Self, NotIssued> {
        if !Goal::of(cluster).security().is_some_and(|security| security.client_certificates) {
            return Err(NotIssued::Unavailable(
                "the cluster lacks spec.security.clientCertificates: true".to_owned(),
            ));
        }
        let secrets: Api<Secret> = Api::namespaced(kube.clone(), &cluster.namespace().unwrap_or_default());
        let found = secrets.get_opt(&names::client_ca_secret(&cluster.name_any())).await;
        match (found.map_err(failed("read the client CA"))?.as_ref().and_then(ClientCa::read), trusted) {
            (Some(ca), Some(trusted)) if !ca.is_untrusted => {
                Ok(Self { kube, cluster, ca: ca.issuer, trusted })
            }
            _ => Err(NotIssued::Pending(
                "the cluster has no CA for clients yet; see its conditions".to_owned(),
            )),
        }
    }

    /// Brings the Secret up to date, and returns the expiry of its certificate.
    pub(super) async fn maintain(
        &self,
        access: &HoldfastAccess,
        wanted: &AccessCertificate,
        binding: &str,
        now: Timestamp,
    ) -> Result<Timestamp, NotIssued> {
        let name = &wanted.secret_name;
        let secrets: Api<Secret> =
            Api::namespaced(self.kube.clone(), &access.namespace().unwrap_or_default());
        let found = secrets.get_opt(name).await.map_err(failed("read the Secret"))?;
        if found.as_ref().is_some_and(|found| !is_owned(found, access)) {
            return Err(NotIssued::Unavailable(format!(
                "the Secret {name} exists, and does not belong to this resource; choose another secretName"
            )));
        }
        let lifetime = Duration::from_secs(60 * u64::from(wanted.lifetime_minutes.unsigned_abs()));
        let uris = uris(access, binding);
        let mut secret = found.clone().unwrap_or_default();
        let is_intact =
            secret.annotations().get(ANNOTATION_HASH) == Some(&self.hash(&secret, &uris, lifetime));
        if !is_intact || expiry(&secret) <= now + lifetime * 2 / 3 {
            let entries = self.issue(access, &uris, lifetime, now);
            secret.data =
                Some(entries.map_err(|error| NotIssued::Unavailable(format!("issue it: {error:#}")))?);
            let hash = self.hash(&secret, &uris, lifetime);
            secret.annotations_mut().insert(ANNOTATION_HASH.to_owned(), hash);
        }
        secret.type_.get_or_insert_with(|| "kubernetes.io/tls".to_owned());
        secret.metadata.name = Some(name.clone());
        secret.metadata.owner_references = access.owner_ref(&()).map(|owner| vec![owner]);
        let cluster =
            trust_config_map(&self.cluster.name_any(), &self.cluster.namespace().unwrap_or_default());
        secret.annotations_mut().insert(CLIENT_OF.to_owned(), cluster);
        secret.labels_mut().insert(CLIENT_OF.to_owned(), self.cluster.name_any());
        set_labels(&mut secret.metadata, &Overrides::of(self.cluster).labels);
        let written = match found {
            Some(found) if found == secret => Ok(found),
            Some(_) => secrets.replace(name, &post_params(), &secret).await,
            None => secrets.create(&post_params(), &secret).await,
        };
        Ok(expiry(&written.map_err(failed("write the Secret"))?))
    }

    fn issue(
        &self,
        access: &HoldfastAccess,
        uris: &[String],
        lifetime: Duration,
        now: Timestamp,
    ) -> anyhow::Result<BTreeMap<String, ByteString>> {
        let spec = CertificateSpec {
            uris: uris.to_vec(),
            ..CertificateSpec::client(&common_name(access), now, lifetime)
        };
        let pair = pki::issue(&self.ca, &spec)?;
        let entries = [
            ("keystore.p12", key_store::of_key(&pair)?),
            ("truststore.p12", key_store::of_trust(self.trusted)?),
            ("password", key_store::PASSWORD.into()),
            (SECRET_CERTIFICATE, pair.certificate.into()),
            (SECRET_PRIVATE_KEY, pair.key.into()),
            (SECRET_CA, self.trusted.into()),
        ];
        Ok(entries.into_iter().map(|(key, bytes)| (key.to_owned(), ByteString(bytes))).collect())
    }

    fn hash(&self, secret: &Secret, uris: &[String], lifetime: Duration) -> String {
        let all = serde_json::json!([secret.data, self.ca.certificate, self.trusted, uris, lifetime]);
        hex::encode(Sha256::digest(all.to_string()))
    }
}

/// That of an earlier resource of the same name counts, because garbage collection may lag. So does one of the operator's
/// without any owner, as Velero restores it.
fn is_owned(secret: &Secret, access: &HoldfastAccess) -> bool {
    let owners = secret.owner_references();
    let is_restored = owners.is_empty() && secret.annotations().contains_key(ANNOTATION_HASH);
    is_restored
        || owners
            .iter()
            .any(|owner| owner.kind == HoldfastAccess::kind(&()) && owner.name == access.name_any())
}

fn expiry(secret: &Secret) -> Timestamp {
    let chain = secret_text(secret, SECRET_CERTIFICATE).and_then(|pem| pki::inspect(&pem).ok());
    chain.iter().flatten().next().map_or(Timestamp::MIN, |certificate| certificate.not_after)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        AccessCertificate, CertificateIssuer, Duration, HoldfastAccess, NotIssued, pki, secret_text,
    };
    use crate::fixtures::api_server::ApiServer;
    use crate::fixtures::{at, cluster};

    const DAY: i64 = 86_400;

    fn access(uid: &str) -> HoldfastAccess {
        let spec = json!({ "clusterRef": "prod", "role": "user", "subjects": ["cert:holdfast://other/app"] });
        let metadata = json!({ "name": "orders", "namespace": "apps", "uid": uid });
        serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap()
    }

    #[tokio::test]
    async fn a_secret_changes_only_if_it_is_old_or_damaged_or_its_inputs_change() {
        let server = ApiServer::with([("secrets/foreign", json!({ "metadata": {} }))]);
        let kube = &server.client();
        let cluster = &cluster(|_| {});
        let cas = [(); 2].map(|()| pki::create_ca("CA", at(0), Duration::from_secs(1 << 30)).unwrap());
        let issued_on = async |day, secret: &str, uid, [ca, trusted]: [usize; 2]| {
            let issuer =
                CertificateIssuer { kube, cluster, ca: cas[ca].clone(), trusted: &cas[trusted].certificate };
            let expiry = issuer
                .maintain(
                    &access(uid),
                    &AccessCertificate::new(secret.to_owned()),
                    &format!("k8s-access-{uid}"),
                    at(day * DAY),
                )
                .await;
            expiry.map(|expiry| expiry.duration_since(at(0)).as_secs() / DAY - 180)
        };
        assert!(matches!(issued_on(0, "foreign", "a", [0, 0]).await, Err(NotIssued::Unavailable(_))));
        for (day, uid, cas, issued) in [
            (0, "a", [0, 0], 0),
            (59, "a", [0, 0], 0),
            (60, "a", [0, 0], 60),
            (61, "a", [0, 1], 61),
            (62, "a", [1, 1], 62),
            (63, "b", [1, 1], 63),
            (64, "b", [1, 1], 63),
        ] {
            assert_eq!(issued_on(day, "own", uid, cas).await, Ok(issued));
        }
        assert_eq!(server.changes().len(), 5);
        server.edit(|objects| objects.get_mut("secrets/own").unwrap()["data"]["keystore.p12"] = json!(""));
        assert_eq!(issued_on(65, "own", "b", [1, 1]).await, Ok(65));

        let secret = serde_json::from_value(server.object("secrets/own").unwrap()).unwrap();
        let certificate = pki::inspect(&secret_text(&secret, "tls.crt").unwrap()).unwrap().remove(0);
        assert_eq!(certificate.uris, ["holdfast://apps/orders", "holdfast-binding:k8s-access-b"]);
        assert!(certificate.names.is_empty(), "only members have DNS names");
    }
}
