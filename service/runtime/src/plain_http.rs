//! HTTP without TLS, credentials, proxies or retries, for probes.

use rustls::{ClientConfig, RootCertStore};

/// Returns a new client, which follows no redirect.
pub fn client() -> Result<reqwest::Client, String> {
    // The builder needs a TLS config even for plaintext.
    let tls = ClientConfig::builder_with_provider(crate::pki::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none());
    builder.build().map_err(|error| error.to_string())
}
