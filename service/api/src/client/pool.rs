//! The connection pool, which is replaced as a whole after a failure.
//!
//! Behind a load balancer, the connections to one endpoint lead to different nodes, and the client cannot
//! tell which. Only a new connection has a chance of avoiding the node that failed.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use reqwest::header::HeaderMap;

use crate::client::{POOL_IDLE, TCP_USER_TIMEOUT};

/// The connections that the clones of a client share.
#[derive(Debug)]
pub(crate) struct Pool {
    headers: HeaderMap,
    connect_timeout: Duration,
    shared: Mutex<reqwest::Client>,
}

impl Pool {
    /// Creates an empty pool. Every request carries `headers`.
    pub(crate) fn new(headers: HeaderMap, connect_timeout: Duration) -> reqwest::Result<Self> {
        let shared = Mutex::new(build(&headers, connect_timeout)?);
        Ok(Self { headers, connect_timeout, shared })
    }

    /// Returns the HTTP client that reuses the shared connections.
    pub(crate) fn shared(&self) -> reqwest::Client {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns an HTTP client without any connection.
    pub(crate) fn fresh(&self) -> reqwest::Client {
        // The same settings have been built once already.
        build(&self.headers, self.connect_timeout).unwrap_or_else(|_| self.shared())
    }

    /// Shares the connections of `http` from here on. Requests in flight are not affected.
    pub(crate) fn replace(&self, http: reqwest::Client) {
        *self.shared.lock().unwrap_or_else(PoisonError::into_inner) = http;
    }
}

fn build(headers: &HeaderMap, connect_timeout: Duration) -> reqwest::Result<reqwest::Client> {
    reqwest::Client::builder()
        .http1_only()
        .no_proxy()
        .default_headers(headers.clone())
        .redirect(reqwest::redirect::Policy::none())
        // Only the transport retries, because only it knows which requests are idempotent.
        .retry(reqwest::retry::never())
        .connect_timeout(connect_timeout)
        .pool_idle_timeout(POOL_IDLE)
        .tcp_nodelay(true)
        .tcp_keepalive(TCP_USER_TIMEOUT / 2)
        .tcp_user_timeout(TCP_USER_TIMEOUT)
        .build()
}
