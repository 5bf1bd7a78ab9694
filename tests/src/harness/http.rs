//! The HTTP clients of tests.

use holdfast_api::client::TlsOptions;

use crate::harness::deadline::WAIT_MAX;

/// A builder without a proxy. Unlike that of `reqwest`, it has a TLS provider and does not read the system's CAs.
pub fn http_builder() -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .no_proxy()
        .read_timeout(*WAIT_MAX)
        .tls_backend_preconfigured(TlsOptions::default().rustls_config())
}

/// A client from [`http_builder`]. A response may take any time, but must not stall.
pub fn http_client() -> reqwest::Client {
    http_builder().build().expect("the default settings are valid")
}
