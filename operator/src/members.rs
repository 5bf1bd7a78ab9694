//! Clients of a cluster's members: by pod address, or through the client Service.

use std::time::Duration;

use holdfast_api::client::{BuildError, Client, ClientBuilder};
use holdfast_crds::{HoldfastCluster, names};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt};

use crate::kubernetes::{CallError, failed};

/// The members' REST port.
pub const API_PORT: u16 = 7700;

/// Timeout of a status request. A slower member is not healthy enough for a voluntary disruption anyway.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates clients of single members, with their cluster's admin token.
#[derive(Clone)]
pub struct Members {
    token: Option<String>,
}

impl std::fmt::Debug for Members {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Members").field("has_token", &self.token.is_some()).finish()
    }
}

impl Members {
    /// Creates the factory for a cluster with this admin token.
    #[must_use]
    pub const fn new(token: Option<String>) -> Self {
        Self { token }
    }

    /// Creates a client of the member at `address`, an IP address or `host:port`. Its calls time out after 2
    /// seconds, so a membership change needs [`Client::with_deadline`].
    ///
    /// # Errors
    /// [`BuildError`] if the address or the token is invalid.
    pub fn client(&self, address: &str) -> Result<Client, BuildError> {
        let client =
            Client::builder([endpoint(address)]).attempt_timeout(STATUS_TIMEOUT).deadline(STATUS_TIMEOUT);
        with_token(client, self.token.as_deref()).build()
    }
}

fn with_token(client: ClientBuilder, token: Option<&str>) -> ClientBuilder {
    token.into_iter().fold(client, ClientBuilder::admin_token)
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
    /// The admin token could not be read.
    #[error(transparent)]
    Token(#[from] CallError),
    /// The token or the address is invalid.
    #[error("create a client for the cluster: {0}")]
    Build(#[from] BuildError),
}

/// Creates a client that reaches a cluster through its Service, from inside Kubernetes.
///
/// # Errors
/// [`ServiceClientError`] if the admin token cannot be read or is invalid.
pub async fn service_client(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
) -> Result<Client, ServiceClientError> {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), &namespace);
    let keys = secrets.get_opt(&names::keys_secret(&name)).await.map_err(failed("read the admin token"))?;
    let address = format!("{}.{namespace}.svc:{API_PORT}", names::client_service(&name));
    Ok(with_token(Client::builder([address]), keys.as_ref().and_then(admin_token).as_deref()).build()?)
}

/// Returns the first admin token in a Secret, parsed as the members parse it.
#[must_use]
pub(crate) fn admin_token(keys: &Secret) -> Option<String> {
    let bytes = &keys.data.as_ref()?.get(names::SECRET_ADMIN_TOKEN)?.0;
    holdfast_api::text::first_entry(bytes.as_slice()).ok()?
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
