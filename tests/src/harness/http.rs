//! The HTTP clients of tests.

use holdfast_api::client::TlsOptions;

/// A builder without a proxy. Unlike that of `reqwest`, it has a TLS provider and does not read the system's CAs.
pub fn http_builder() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().tls_backend_preconfigured(TlsOptions::default().rustls_config())
}

/// A client from [`http_builder`], without a timeout.
pub fn http_client() -> reqwest::Client {
    http_builder().build().expect("the default settings are valid")
}
