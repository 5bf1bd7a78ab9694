//! Reads the source of the members' certificate, and reads and writes the Secrets that hold certificates.

use std::collections::BTreeMap;

use holdfast_crds::cluster::{ClientCaSpec, IssuerRef, SecuritySpec, TlsSpec};
use holdfast_crds::names::{self, ANNOTATION_ROTATE_CA, SECRET_CA, SECRET_CERTIFICATE, SECRET_PRIVATE_KEY};
use holdfast_runtime::pki::{self, PemPair};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{ApiResource, DynamicObject};
use kube::core::GroupVersionKind;
use kube::{Api, ResourceExt};

use crate::cluster::build;
use crate::cluster::children::{self, ChildError};
use crate::cluster::desired::Desired;
use crate::cluster::plan::{Blocked, Guard};
use crate::cluster::security::authority::Authority;
use crate::cluster::security::client_ca::ClientCa;
use crate::cluster::security::rotation::{CertificateSet, Rotation, TlsState};
use crate::kubernetes::{CallError, failed, post_params};
use crate::members::secret_text;

/// Entry of the CA Secret that holds the CA's key.
const SECRET_CA_KEY: &str = "ca.key";
/// Annotation on the TLS Secret: the step of a CA rotation.
const ANNOTATION_ROTATION: &str = "holdfast.dev/ca-rotation";
/// Annotation on the TLS Secret: the time at which the overlap of a CA rotation began.
const ANNOTATION_OVERLAP_START: &str = "holdfast.dev/ca-overlap-start";
/// Annotation on the TLS Secret: the cluster was bootstrapped open.
const ANNOTATION_BEGAN_OPEN: &str = "holdfast.dev/began-open";

fn unavailable(reason: String) -> Blocked {
    Blocked { guard: Guard::CertificateUnavailable, reason }
}

/// Converts a failed request into a guard, which needs user action if a retry would fail too.
pub(super) fn not_applied(error: CallError) -> Blocked {
    let guard = if error.is_rejected() { Guard::ApplyFailed } else { Guard::Securing };
    Blocked { guard, reason: error.to_string() }
}

/// Whether the operator created a Secret for this cluster.
pub(super) fn is_own(secret: &Secret, desired: &Desired) -> bool {
    secret.labels().get(names::LABEL_CLUSTER) == Some(&desired.identity.name)
}

fn parse(secret: &Secret) -> Result<CertificateSet, String> {
    let entry = |key| secret_text(secret, key).ok_or_else(|| format!("{key} is missing or is not text"));
    let pair = PemPair { certificate: entry(SECRET_CERTIFICATE)?, key: entry(SECRET_PRIVATE_KEY)? };
    CertificateSet::parse(pair, &entry(SECRET_CA)?).map_err(|error| error.to_string())
}

/// Returns the state in the TLS Secret, unless its certificates are unreadable.
pub(super) fn state_of(secret: &Secret) -> Option<TlsState> {
    let annotation = |name| secret.annotations().get(name).map(String::as_str);
    let confirmed = annotation(ANNOTATION_OVERLAP_START).and_then(|start| start.parse().ok());
    let rotation = annotation(ANNOTATION_ROTATION).map(|step| match step {
        "ServeNew" => Rotation::ServeNew,
        "DropOld" => Rotation::DropOld,
        _ => Rotation::TrustBoth { confirmed },
    });
    Some(TlsState { set: parse(secret).ok()?, rotation })
}

/// Whether the TLS Secret records that the cluster was bootstrapped open.
pub(super) fn began_open(secret: &Secret) -> bool {
    secret.annotations().contains_key(ANNOTATION_BEGAN_OPEN)
}

/// Access to the certificates of one cluster.
#[derive(Clone, Copy)]
pub(super) struct Certificates<'a> {
    pub(super) kube: &'a kube::Client,
    pub(super) desired: &'a Desired,
    pub(super) now: Timestamp,
}

impl Certificates<'_> {
    /// Returns the verified certificate that the source offers.
    pub(super) async fn offered(self, tls: &TlsSpec) -> Result<CertificateSet, Blocked> {
        match (&tls.secret_name, &tls.issuer_ref) {
            (Some(name), _) => self.of_secret(name).await?.ok_or_else(|| {
                unavailable(format!("Secret {name} of spec.security.tls.secretName does not exist"))
            }),
            (None, Some(issuer)) => Box::pin(self.of_cert_manager(issuer, &tls.extra_names)).await,
            (None, None) => Box::pin(self.of_own_ca(&tls.extra_names)).await,
        }
    }

    /// Records in the TLS Secret that the cluster is bootstrapped open.
    pub(super) async fn mark_began_open(self, tls: &Secret) -> Result<(), Blocked> {
        let mut marked = tls.clone();
        marked.annotations_mut().insert(ANNOTATION_BEGAN_OPEN.to_owned(), "true".to_owned());
        let secrets: Api<Secret> = Api::namespaced(self.kube.clone(), &self.desired.identity.namespace);
        let written = secrets.replace(&tls.name_any(), &post_params(), &marked).await;
        written.map(drop).map_err(failed("update the TLS Secret")).map_err(not_applied)
    }

    /// Writes the TLS Secret, unless it has changed since it was read as `found`.
    pub(super) async fn store(
        self,
        found: Option<&Secret>,
        state: &TlsState,
        began_open: bool,
    ) -> Result<Secret, Blocked> {
        let (step, start) = match state.rotation {
            Some(Rotation::TrustBoth { confirmed }) => (Some("TrustBoth"), confirmed),
            Some(Rotation::ServeNew) => (Some("ServeNew"), None),
            Some(Rotation::DropOld) => (Some("DropOld"), None),
            None => (None, None),
        };
        let annotations = [
            (ANNOTATION_ROTATION, step.map(str::to_owned)),
            (ANNOTATION_OVERLAP_START, start.map(|start| start.to_string())),
            (ANNOTATION_BEGAN_OPEN, began_open.then(|| "true".to_owned())),
        ];
        let name = names::tls_secret(&self.desired.identity.name);
        self.write(found, name, &state.set, &[], &annotations).await
    }

    /// Deletes the cert-manager Certificate of an earlier source, if there is one.
    pub(super) async fn remove_issued(self) -> Result<(), ChildError> {
        let name = names::issued_certificate(&self.desired.identity.name);
        children::remove(self.kube, &certificate_kind(), self.desired, &name).await
    }

    async fn of_secret(self, name: &str) -> Result<Option<CertificateSet>, Blocked> {
        let Some(secret) = self.read(name).await? else { return Ok(None) };
        let tls_name = names::tls_name(&self.desired.identity.name, &self.desired.identity.namespace);
        let verified = parse(&secret).and_then(|set| match set.verify(&tls_name, self.now) {
            Ok(()) => Ok(Some(set)),
            Err(error) => Err(error.to_string()),
        });
        verified.map_err(|why| {
            unavailable(format!("Secret {name} has no usable certificate for {tls_name}: {why}"))
        })
    }

    async fn of_cert_manager(
        self,
        issuer: &IssuerRef,
        extra_names: &[String],
    ) -> Result<CertificateSet, Blocked> {
        let identity = &self.desired.identity;
        let name = names::issued_certificate(&identity.name);
        let api: Api<DynamicObject> =
            Api::namespaced_with(self.kube.clone(), &identity.namespace, &certificate_kind());
        let certificate = build::issued_certificate(self.desired, issuer, extra_names);
        match children::apply_owned(&api, self.desired, &certificate, "apply the Certificate").await {
            Ok(()) => {}
            // An apply creates a missing object, so it is the kind that was not found.
            Err(error) if error.is_stale() => {
                let reason = "spec.security.tls.issuerRef is set, but cert-manager is not installed";
                return Err(unavailable(reason.to_owned()));
            }
            Err(ChildError::Kubernetes(error)) => return Err(not_applied(error)),
            Err(error) => return Err(unavailable(error.to_string())),
        }
        self.of_secret(&name).await?.ok_or_else(|| Blocked {
            guard: Guard::Securing,
            reason: format!(
                "cert-manager has not issued the certificate yet; see: kubectl -n {} describe certificate {name}",
                identity.namespace
            ),
        })
    }

    async fn of_own_ca(self, extra_names: &[String]) -> Result<CertificateSet, Blocked> {
        let name = names::ca_secret(&self.desired.identity.name);
        let found = self.read(&name).await?;
        self.check_own(found.as_ref())?;
        let kept = found.as_ref().filter(|secret| !secret.annotations().contains_key(ANNOTATION_ROTATE_CA));
        let current = kept.and_then(|secret| {
            let ca = PemPair {
                certificate: secret_text(secret, SECRET_CA)?,
                key: secret_text(secret, SECRET_CA_KEY)?,
            };
            Some(Authority { ca, set: parse(secret).ok()? })
        });
        let all_names = build::certificate_names(self.desired, extra_names);
        let next = Authority::maintain(current.as_ref(), &all_names, self.now)
            .map_err(|error| unavailable(format!("issue the members' certificate: {error}")))?;
        if current.as_ref() != Some(&next) {
            let key = [(SECRET_CA_KEY, next.ca.key.as_str())];
            self.write(found.as_ref(), name, &next.set, &key, &[(ANNOTATION_ROTATE_CA, None)]).await?;
        }
        Ok(next.set)
    }

    /// Keeps the CA of the operator's client certificates, and the bundle that the members mount for it.
    pub(super) async fn advance_client_ca(
        self,
        spec: &SecuritySpec,
        members: &CertificateSet,
    ) -> Result<(), Blocked> {
        let name = names::client_ca_secret(&self.desired.identity.name);
        let found = self.read(&name).await?;
        self.check_own(found.as_ref())?;
        let foreign = match &spec.client_ca {
            Some(source) => self.client_bundle(source).await?,
            None => String::new(),
        };
        let overlap = SignedDuration::from_hours(spec.tls.ca_overlap_hours.into());
        let next = ClientCa::maintain(found.as_ref().and_then(ClientCa::read), members, overlap, self.now)
            .map_err(|error| unavailable(format!("create the CA for clients: {error}")))?;
        // The certificates outlast a deletion of the Secret in this ConfigMap.
        let maps: Api<ConfigMap> = Api::namespaced(self.kube.clone(), &self.desired.identity.namespace);
        let copy = maps
            .get_opt(&name)
            .await
            .map_err(failed("read the copy of the client CA"))
            .map_err(not_applied)?;
        let is_own = |map: &ConfigMap| {
            map.owner_references().iter().any(|owner| owner.uid == self.desired.identity.uid)
        };
        let copied = copy
            .as_ref()
            .filter(|map| is_own(map))
            .and_then(|map| map.data.as_ref()?.get(SECRET_CA).cloned());
        let next = if found.is_none() { next.replacing(copied.clone().unwrap_or_default()) } else { next };
        let certificates = next.certificates();
        let entries = next.entries(&foreign);
        let entries: Vec<_> = entries.iter().map(|(key, text)| (*key, text.as_str())).collect();
        let annotations = found.as_ref().map(|found| found.annotations().clone()).unwrap_or_default();
        let secret = build::tls_secret(&self.desired.identity, name.clone(), &entries, annotations);
        if found.as_ref().is_none_or(|found| found.data != secret.data) {
            self.put(found.as_ref(), secret).await?;
        }
        if copied.as_ref() == Some(&certificates) || copy.as_ref().is_some_and(|map| !is_own(map)) {
            return Ok(());
        }
        let mut wanted = copy.unwrap_or_else(|| build::empty_config_map(self.desired, &name));
        wanted.data = Some([(SECRET_CA.to_owned(), certificates)].into());
        let written = match wanted.resource_version() {
            Some(_) => maps.replace(&name, &post_params(), &wanted).await,
            None => maps.create(&post_params(), &wanted).await,
        };
        written.map(drop).map_err(failed("write the copy of the client CA")).map_err(not_applied)
    }

    /// Reads the certificates of `spec.security.clientCA`.
    async fn client_bundle(self, source: &ClientCaSpec) -> Result<String, Blocked> {
        let ClientCaSpec { config_map_name, secret_name, key } = source;
        let name = config_map_name.as_deref().or(secret_name.as_deref()).unwrap_or_default();
        let mut secret = None;
        if config_map_name.is_some() {
            let maps: Api<ConfigMap> = Api::namespaced(self.kube.clone(), &self.desired.identity.namespace);
            if let Some(map) =
                maps.get_opt(name).await.map_err(failed("read the client CA")).map_err(not_applied)?
            {
                let texts = map
                    .data
                    .into_iter()
                    .flatten()
                    .map(|(key, text)| (key, k8s_openapi::ByteString(text.into())));
                let data = texts.chain(map.binary_data.into_iter().flatten()).collect();
                secret = Some(Secret { data: Some(data), ..Secret::default() });
            }
        } else {
            secret = self.read(name).await?;
        }
        let unusable =
            |why: String| unavailable(format!("entry {key} of {name} in spec.security.clientCA: {why}"));
        let text = secret
            .and_then(|secret| secret_text(&secret, key))
            .ok_or_else(|| unusable("it does not exist".to_owned()))?;
        let all = pki::inspect(&text).map_err(|error| unusable(error.to_string()))?;
        Ok(all.iter().map(|ca| format!("{}\n", ca.pem.trim_end())).collect())
    }

    /// Fails if a Secret that the operator would write belongs to something else.
    pub(super) fn check_own(self, found: Option<&Secret>) -> Result<(), Blocked> {
        match found.filter(|secret| !is_own(secret, self.desired)) {
            None => Ok(()),
            Some(foreign) => Err(unavailable(format!(
                "Secret {} already exists and does not belong to this cluster; rename or delete it",
                foreign.name_any()
            ))),
        }
    }

    /// Creates or replaces a Secret. It sets or removes `annotations`, and keeps other metadata.
    async fn write(
        self,
        found: Option<&Secret>,
        name: String,
        set: &CertificateSet,
        more: &[(&str, &str)],
        annotations: &[(&str, Option<String>)],
    ) -> Result<Secret, Blocked> {
        let mut annotated: BTreeMap<String, String> =
            found.map(|found| found.annotations().clone()).unwrap_or_default();
        for (name, value) in annotations {
            annotated.remove(*name);
            annotated.extend(value.clone().map(|value| ((*name).to_owned(), value)));
        }
        let bundle = set.bundle();
        let entries = [
            (SECRET_CERTIFICATE, &*set.pair.certificate),
            (SECRET_PRIVATE_KEY, &set.pair.key),
            (SECRET_CA, &bundle),
        ];
        let secret =
            build::tls_secret(&self.desired.identity, name, &[&entries[..], more].concat(), annotated);
        self.put(found, secret).await
    }

    async fn put(self, found: Option<&Secret>, mut secret: Secret) -> Result<Secret, Blocked> {
        let written = match found {
            Some(found) => {
                secret.metadata.resource_version = found.resource_version();
                secret.metadata.labels.clone_from(&found.metadata.labels);
                secret.metadata.finalizers.clone_from(&found.metadata.finalizers);
                self.secrets().replace(&secret.name_any(), &post_params(), &secret).await
            }
            None => {
                build::set_labels(&mut secret.metadata, &self.desired.pods.overrides.labels);
                self.secrets().create(&post_params(), &secret).await
            }
        };
        written.map_err(failed("write a certificate Secret")).map_err(not_applied)
    }

    async fn read(self, name: &str) -> Result<Option<Secret>, Blocked> {
        self.secrets().get_opt(name).await.map_err(failed("read a certificate Secret")).map_err(not_applied)
    }

    fn secrets(self) -> Api<Secret> {
        Api::namespaced(self.kube.clone(), &self.desired.identity.namespace)
    }
}

fn certificate_kind() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("cert-manager.io", "v1", "Certificate"))
}
