//! Clients of a cluster's members: by pod address, or through the client Service.
//!
//! A secured pod is always reached over TLS. Without the cluster's CA bundle it is not reached at all.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_api::client::{BuildError, Client, ClientBuilder, TlsOptions};
use holdfast_api::text;
use holdfast_crds::cluster::SecurityStatus;
use holdfast_crds::config::KeyRef;
use holdfast_crds::{HoldfastCluster, names};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use crate::cluster::build::mode_of;
use crate::cluster::security::goal;
use crate::kubernetes::{CallError, failed};

/// The members' REST port.
pub const API_PORT: u16 = 7700;

/// Timeout of a status request. A slower member is not healthy enough for a voluntary disruption anyway.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The size limit of a Secret.
const SECRET_BYTES_MAX: u64 = 1 << 20;

/// Creates clients of single members, with their cluster's admin token.
#[derive(Clone)]
pub struct Members {
    token: Option<String>,
    tls: Option<TlsOptions>,
    /// The IP addresses of the secured pods.
    secured: BTreeSet<String>,
}

impl std::fmt::Debug for Members {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Members").field("has_token", &self.token.is_some()).finish()
    }
}

impl Members {
    /// Creates the factory for an open cluster with this admin token.
    #[must_use]
    pub const fn new(token: Option<String>) -> Self {
        Self { token, tls: None, secured: BTreeSet::new() }
    }

    /// Trusts a CA bundle, and requires the cluster's name of every certificate.
    pub(crate) fn with_ca(self, bundle: Option<&str>, cluster: &str, namespace: &str) -> Self {
        let tls = bundle.and_then(|bundle| {
            let options = TlsOptions::default().ca_pem(bundle.as_bytes()).ok()?;
            options.server_name(&names::tls_name(cluster, namespace)).ok()
        });
        Self { tls, ..self }
    }

    /// Notes which of these pods are secured.
    pub(crate) fn with_pods<'a>(self, pods: impl IntoIterator<Item = &'a Pod>) -> Self {
        let secured = pods.into_iter().filter(|pod| is_secured(pod)).filter_map(ip_of);
        Self { secured: secured.map(str::to_owned).collect(), ..self }
    }

    /// Returns a factory whose clients send another token.
    pub(crate) fn with_token(&self, token: &str) -> Self {
        Self { token: Some(token.to_owned()), ..self.clone() }
    }

    /// Creates a client of the member at `address`, an IP address or `host:port`. Its calls time out after 2
    /// seconds, so a membership change needs [`Client::with_deadline`].
    ///
    /// # Errors
    /// [`BuildError`] if the address or the token is invalid, or if the pod is secured and the CA is unknown.
    pub fn client(&self, address: &str) -> Result<Client, BuildError> {
        let client = self.builder([url(address, self.secured.contains(address))]);
        client.attempt_timeout(STATUS_TIMEOUT).deadline(STATUS_TIMEOUT).build()
    }

    /// Starts a client of these URLs. Without a CA it omits those that need one.
    pub(crate) fn builder(&self, urls: impl IntoIterator<Item = String>) -> ClientBuilder {
        let client = Client::builder(urls.into_iter().filter(|url| self.tls.is_some() || !is_tls(url)));
        let client = self.tls.clone().into_iter().fold(client, ClientBuilder::tls);
        self.token.as_deref().into_iter().fold(client, ClientBuilder::admin_token)
    }
}

/// Whether a member's pod serves TLS.
pub(crate) fn is_secured(pod: &Pod) -> bool {
    mode_of(pod.spec.as_ref()).is_some()
}

fn ip_of(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.pod_ip.as_deref().filter(|ip| !ip.is_empty())
}

/// Returns the URL of an IP address or `host:port`. A URL stays as it is.
pub(crate) fn url(address: &str, is_secured: bool) -> String {
    if address.contains("://") {
        return address.to_owned();
    }
    format!("{}://{}", if is_secured { "https" } else { "http" }, endpoint(address))
}

/// Whether a URL needs the cluster's CA.
pub(crate) fn is_tls(url: &str) -> bool {
    url.starts_with("https://")
}

/// Adds the REST port to a bare IP address.
fn endpoint(address: &str) -> String {
    match address.parse::<std::net::IpAddr>() {
        Ok(ip) => std::net::SocketAddr::new(ip, API_PORT).to_string(),
        Err(_) => address.to_owned(),
    }
}

/// Failure to create a client of a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ServiceClientError {
    /// The admin token, the CA bundle or the pods could not be read.
    #[error(transparent)]
    Token(#[from] CallError),
    /// The token or the address is invalid, or the cluster has no CA bundle yet.
    #[error("create a client for the cluster: {0}")]
    Build(#[from] BuildError),
}

/// Creates a client that reaches a cluster from inside Kubernetes. It is valid until `status.security` or the keys
/// Secret changes, and only briefly while the cluster has both open and secured pods.
///
/// # Errors
/// [`ServiceClientError`] if the admin token or the CA bundle cannot be read or is invalid.
pub async fn service_client(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
) -> Result<Client, ServiceClientError> {
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), &namespace);
    let keys = secrets.get_opt(&names::keys_secret(&name)).await.map_err(failed("read the admin token"))?;
    let urls = Box::pin(cluster_urls(kube, cluster)).await?;
    let bundle =
        if urls.iter().any(|url| is_tls(url)) { Box::pin(ca_bundle(kube, cluster)).await? } else { None };
    let members =
        Members::new(keys.as_ref().and_then(admin_token)).with_ca(bundle.as_deref(), &name, &namespace);
    Ok(members.builder(urls).build()?)
}

/// Returns the URL of a cluster's client Service.
pub(crate) fn service_url(cluster: &str, namespace: &str, is_secured: bool) -> String {
    url(&format!("{}:{API_PORT}", names::tls_name(cluster, namespace)), is_secured)
}

/// Returns the URL of the member in a slot, which need not be Ready.
pub(crate) async fn member_url(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
    slot: u32,
) -> Result<String, CallError> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = names::pod(&cluster.name_any(), slot);
    let pod = Api::<Pod>::namespaced(kube.clone(), &namespace)
        .get_opt(&name)
        .await
        .map_err(failed("read a pod"))?;
    let address = format!("{name}.{}.{namespace}.svc:{API_PORT}", names::nodes_service(&cluster.name_any()));
    Ok(url(&address, pod.as_ref().map_or(security_status(cluster).is_some(), is_secured)))
}

/// Returns the URLs of a cluster: that of its Service, or those of its pods while some are open and others are not. An
/// open pod is named by its IP address, because its DNS name passes to a secured successor.
pub(crate) async fn cluster_urls(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
) -> Result<Vec<String>, CallError> {
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let security = security_status(cluster);
    // The status may be lost, or older than the spec.
    if serves_tls(cluster) || (security.is_none() && goal::is_open(cluster)) {
        return Ok(vec![service_url(&name, &namespace, serves_tls(cluster))]);
    }
    let pods: Api<Pod> = Api::namespaced(kube.clone(), &namespace);
    let of_cluster = ListParams::default().labels(&format!("{}={name}", names::LABEL_CLUSTER));
    let mut pods = pods.list(&of_cluster).await.map_err(failed("list the pods"))?.items;
    pods.retain(|pod| names::slot_of_pod(&name, &pod.name_any()).is_some());
    pods.retain(|pod| pod.metadata.deletion_timestamp.is_none());
    pods.sort_by_key(|pod| !is_secured(pod));
    let mut urls: Vec<String> =
        pods.iter().filter_map(|pod| Some(url(ip_of(pod)?, is_secured(pod)))).collect();
    // This one still works when all those pods have been replaced.
    if security.is_some_and(|security| security.mode.is_some()) || urls.is_empty() {
        urls.push(service_url(&name, &namespace, true));
    }
    Ok(urls)
}

/// Reads the CAs that a cluster's clients must trust now, as PEM. Returns `None` if the cluster has none.
pub(crate) async fn ca_bundle(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
) -> Result<Option<String>, CallError> {
    Ok(tls_secret(kube, cluster).await?.and_then(|secret| bundle_of(&secret, &cluster.name_any())))
}

/// Reads the Secret that a cluster's members mount for TLS.
pub(crate) async fn tls_secret(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
) -> Result<Option<Secret>, CallError> {
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), &cluster.namespace().unwrap_or_default());
    secrets.get_opt(&names::tls_secret(&cluster.name_any())).await.map_err(failed("read the TLS Secret"))
}

/// Returns the CA bundle in a cluster's TLS Secret, unless that is an unrelated Secret of the same name.
pub(crate) fn bundle_of(tls: &Secret, cluster: &str) -> Option<String> {
    let is_own = tls.labels().get(names::LABEL_CLUSTER).is_some_and(|label| label == cluster);
    secret_text(tls, names::SECRET_CA).filter(|_| is_own)
}

/// Returns `status.security`.
pub(crate) fn security_status(cluster: &HoldfastCluster) -> Option<&SecurityStatus> {
    cluster.status.as_ref()?.security.as_ref()
}

/// Whether every member of a cluster serves TLS.
pub(crate) fn serves_tls(cluster: &HoldfastCluster) -> bool {
    security_status(cluster).is_some_and(|security| security.serves_tls)
}

/// Whether a secured cluster was bootstrapped open.
pub(crate) fn began_open(cluster: &HoldfastCluster) -> bool {
    security_status(cluster).is_some_and(|security| security.began_open)
}

/// Returns an entry of a Secret, unless it is missing or not text.
pub(crate) fn secret_text(secret: &Secret, key: &str) -> Option<String> {
    text::read(secret.data.as_ref()?.get(key)?.0.as_slice(), SECRET_BYTES_MAX).ok()
}

/// Reads the text of one key of a Secret. Returns `None` if either is missing.
pub(crate) async fn referenced_text(
    kube: &kube::Client,
    namespace: &str,
    reference: &KeyRef,
) -> Result<Option<String>, CallError> {
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), namespace);
    let secret = secrets.get_opt(&reference.name).await.map_err(failed("read a Secret of spec.standby"))?;
    Ok(secret.and_then(|secret| secret_text(&secret, &reference.key)))
}

/// Returns the first admin token in a Secret, parsed as the members parse it.
#[must_use]
pub(crate) fn admin_token(keys: &Secret) -> Option<String> {
    let bytes = &keys.data.as_ref()?.get(names::SECRET_ADMIN_TOKEN)?.0;
    text::first_entry(bytes.as_slice()).ok()?
}

#[cfg(test)]
mod tests {
    use holdfast_crds::names;
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::Secret;

    use super::{Members, admin_token, endpoint};

    #[test]
    fn an_address_of_either_family_gets_the_port() {
        assert_eq!(endpoint("10.0.0.7"), "10.0.0.7:7700");
        assert_eq!(endpoint("fd00::7"), "[fd00::7]:7700");
        assert_eq!(endpoint("127.0.0.1:4711"), "127.0.0.1:4711");
        assert!(Members::new(None).client("fd00::7").is_ok());
    }

    #[test]
    fn the_token_is_the_first_line_and_is_never_printed() {
        let secret = |token: &str| {
            let data = [(names::SECRET_ADMIN_TOKEN.to_owned(), ByteString(token.as_bytes().to_vec()))];
            Secret { data: Some(data.into()), ..Secret::default() }
        };
        assert_eq!(admin_token(&secret("secret-one\nsecret-two\n")), Some("secret-one".to_owned()));
        assert_eq!(admin_token(&secret("\u{feff}# team\r\n\r\nsecret\r\n")), Some("secret".to_owned()));
        assert_eq!(admin_token(&secret("\n")), None);
        assert_eq!(admin_token(&Secret::default()), None);
        let members = Members::new(admin_token(&secret("secret-one")));
        assert!(!format!("{members:?}").contains("secret"));
    }
}
