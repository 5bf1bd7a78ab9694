//! The connection pool, which is replaced as a whole after a failure.
//!
//! Behind a load balancer, the connections to one endpoint lead to different nodes, and the client cannot
//! tell which. Only a new connection has a chance of avoiding the node that failed.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use crate::client::{POOL_IDLE, TCP_USER_TIMEOUT};

/// The settings of every connection.
#[derive(Debug)]
pub(crate) struct PoolSettings {
    pub(crate) connect_timeout: Duration,
    #[cfg(feature = "tls")]
    pub(crate) tls: crate::client::TlsOptions,
}

/// The connections that the clones of a client share.
#[derive(Debug)]
pub(crate) struct Pool {
    settings: PoolSettings,
    shared: Mutex<reqwest::Client>,
}

impl Pool {
    /// Creates an empty pool.
    pub(crate) fn new(settings: PoolSettings) -> reqwest::Result<Self> {
        let shared = Mutex::new(build(&settings)?);
        Ok(Self { settings, shared })
    }

    /// Returns the HTTP client that reuses the shared connections.
    pub(crate) fn shared(&self) -> reqwest::Client {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns an HTTP client without any connection.
    pub(crate) fn fresh(&self) -> reqwest::Client {
        // The same settings have been built once already.
        build(&self.settings).unwrap_or_else(|_| self.shared())
    }

    /// Returns whether a new connection may present another client certificate.
    pub(crate) fn identity_can_change(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.settings.tls.identity_can_change();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Shares the connections of `http` from here on. Requests in flight are not affected.
    pub(crate) fn replace(&self, http: reqwest::Client) {
        *self.shared.lock().unwrap_or_else(PoisonError::into_inner) = http;
    }
}

fn build(settings: &PoolSettings) -> reqwest::Result<reqwest::Client> {
    let builder = reqwest::Client::builder();
    #[cfg(feature = "tls")]
    let builder = builder.tls_backend_preconfigured(settings.tls.rustls_config());
    #[cfg(target_os = "linux")]
    let builder = builder.tcp_user_timeout(TCP_USER_TIMEOUT);
    builder
        .http1_only()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        // Only the transport retries, because only it knows which requests are idempotent.
        .retry(reqwest::retry::never())
        .connect_timeout(settings.connect_timeout)
        .pool_idle_timeout(POOL_IDLE)
        .tcp_nodelay(true)
        .tcp_keepalive(TCP_USER_TIMEOUT / 2)
        .build()
}
