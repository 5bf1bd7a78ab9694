//! The connection pool, which is replaced as a whole after a failure.
//!
//! Behind a load balancer, the connections to one endpoint lead to different nodes, and the client cannot
//! tell which. Only a new connection has a chance of avoiding the node that failed.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use crate::client::{
    POOL_IDLE, TCP_USER_TIMEOUT,
    proxy::{HttpsProxy, Route},
};

/// The settings of every connection.
#[derive(Debug)]
pub(crate) struct PoolSettings {
    pub(crate) connect_timeout: Duration,
    /// The proxy, if any route leads through it.
    pub(crate) proxy: Option<HttpsProxy>,
    #[cfg(feature = "tls")]
    pub(crate) tls: crate::client::TlsOptions,
}

/// One generation of connections.
#[derive(Debug, Clone)]
pub(crate) struct Connections {
    direct: reqwest::Client,
    proxied: Option<reqwest::Client>,
}

impl Connections {
    fn new(settings: &PoolSettings) -> reqwest::Result<Self> {
        let proxied = settings.proxy.as_ref().map(|proxy| builder(settings).proxy(proxy.setting()).build());
        Ok(Self { direct: builder(settings).build()?, proxied: proxied.transpose()? })
    }

    pub(crate) fn for_route(self, route: &Route) -> reqwest::Client {
        self.proxied.filter(|_| route.is_proxied).unwrap_or(self.direct)
    }
}

/// The connections that the clones of a client share.
#[derive(Debug)]
pub(crate) struct Pool {
    settings: PoolSettings,
    shared: Mutex<Connections>,
}

impl Pool {
    /// Creates an empty pool.
    pub(crate) fn new(settings: PoolSettings) -> reqwest::Result<Self> {
        let shared = Mutex::new(Connections::new(&settings)?);
        Ok(Self { settings, shared })
    }

    /// Returns the shared connections.
    pub(crate) fn shared(&self) -> Connections {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns a new generation, which has no connection yet.
    pub(crate) fn fresh(&self) -> Connections {
        // The same settings have been built once already.
        Connections::new(&self.settings).unwrap_or_else(|_| self.shared())
    }

    /// Returns whether a new connection may present another client certificate.
    pub(crate) fn identity_can_change(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.settings.tls.identity_can_change();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Shares these connections from here on. Requests in flight are not affected.
    pub(crate) fn replace(&self, connections: Connections) {
        *self.shared.lock().unwrap_or_else(PoisonError::into_inner) = connections;
    }
}

fn builder(settings: &PoolSettings) -> reqwest::ClientBuilder {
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
}
