//! The builder of a client.

use std::{path::PathBuf, sync::Arc, time::Duration};

use reqwest::Url;

#[cfg(feature = "tls")]
use crate::client::TlsOptions;
use crate::client::{
    ATTEMPT_TIMEOUT_DEFAULT, AttemptError, BootClock, BuildError, CONNECT_TIMEOUT_MAX, Client,
    DEADLINE_DEFAULT, HEDGE_DELAY, LeaseClock, OVERDUE_AFTER, SILENCE_DEFAULT, SetupError,
    compat::ResponseDecoder,
    credentials::BearerToken,
    pool::{Pool, PoolSettings},
    proxy::{HttpsProxy, routes},
    transport::{ClientTimeouts, OnRetry, Transport},
};

/// A builder for a [`Client`].
#[derive(Debug, Clone)]
#[must_use]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    /// `Some(None)` if the token is invalid, which `build` reports.
    pub(super) token: Option<Option<BearerToken>>,
    #[cfg(feature = "tls")]
    tls: TlsOptions,
    prefers_tls: bool,
    pub(super) proxy: Option<HttpsProxy>,
    pub(super) namespace: String,
    clock: Arc<dyn LeaseClock>,
    pub(super) timeouts: ClientTimeouts,
    on_retry: Option<OnRetry>,
    decoder: ResponseDecoder,
}

impl ClientBuilder {
    /// Sets the timeout of one attempt, after which the call is retried. The default is 5 s. A request that
    /// waits for a lock gets its wait time in addition.
    pub const fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.attempt = timeout;
        self
    }

    /// Sets the timeout of a whole call, including retries. The default is 30 s. During a wait for a
    /// lock, it counts from the limit of the wait.
    pub const fn deadline(mut self, deadline: Duration) -> Self {
        self.timeouts.overall = deadline;
        self
    }

    /// Sets how long a watch may receive no events before it reconnects. The default is 2.5 s; the server
    /// sends a progress event every second.
    pub const fn silence_limit(mut self, silence: Duration) -> Self {
        self.timeouts.silence = silence;
        self
    }

    /// Replaces the endpoints. A clone of the builder can thus address one node with the same credentials.
    pub fn endpoints(mut self, endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.endpoints = endpoints.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the bearer token: a static token, a JWT or an admin token. It is sent with every request, and
    /// makes `https` the scheme of endpoints that have none.
    pub fn token(mut self, token: &str) -> Self {
        self.token = Some(BearerToken::fixed(token));
        self
    }

    /// The same as [`token`](Self::token).
    pub fn admin_token(self, token: &str) -> Self {
        self.token(token)
    }

    /// Takes the [token](Self::token) from the first line of this file that is neither blank nor a comment. The
    /// file is read again for every request; while it is unusable, the last token stays in effect.
    ///
    /// # Errors
    /// [`SetupError`] if the file cannot be read or has no token.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Result<Self, SetupError> {
        self.token = Some(Some(BearerToken::from_file(path.into())?));
        Ok(self)
    }

    /// Sets the TLS options, and makes `https` the scheme of endpoints that have none.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, options: TlsOptions) -> Self {
        self.tls = options;
        self.prefers_tls = true;
        self
    }

    /// Sets a callback that receives the endpoint and the error of every attempt that fails without a
    /// definite result, and of every watch connection that breaks. It runs before the retry, if there is one,
    /// and must not block.
    pub fn on_retry(mut self, callback: impl Fn(&str, &AttemptError) + Send + Sync + 'static) -> Self {
        self.on_retry = Some(OnRetry(Arc::new(callback)));
        self
    }

    /// Sets a callback that receives the name and value of each field of a successful response or an event
    /// that the client replaced or skipped because it does not know the value. This happens only with a newer
    /// server. The callback must not block.
    pub fn on_unknown(mut self, callback: impl Fn(&str, &str) + Send + Sync + 'static) -> Self {
        self.decoder = ResponseDecoder(Some(Arc::new(callback)));
        self
    }

    /// Sets the clock on which leases are measured. The default is [`BootClock`].
    pub fn clock(mut self, clock: Arc<dyn LeaseClock>) -> Self {
        self.clock = clock;
        self
    }

    /// Builds the client without sending any request.
    ///
    /// # Errors
    /// [`BuildError`] if there is no endpoint, an endpoint is malformed, or the token is invalid.
    pub fn build(self) -> Result<Client, BuildError> {
        let prefers_tls = self.prefers_tls || self.token.is_some();
        let token = self.token.map(|token| token.ok_or(BuildError::Token)).transpose()?;
        let endpoints = self.endpoints.iter().map(|text| parse_endpoint(text, prefers_tls));
        let endpoints = endpoints.collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(BuildError::NoEndpoint);
        }
        let routes = routes(endpoints, self.proxy.as_ref());
        let pool = Pool::new(PoolSettings {
            proxy: self.proxy.filter(|_| routes.iter().any(|route| route.is_proxied)),
            connect_timeout: self.timeouts.attempt.min(CONNECT_TIMEOUT_MAX),
            #[cfg(feature = "tls")]
            tls: self.tls,
        })?;
        let transport = Arc::new(Transport::new(pool, routes, token, self.on_retry, self.decoder));
        Ok(Client {
            transport,
            clock: self.clock,
            timeouts: self.timeouts,
            namespace: self.namespace.into(),
            message: None,
            any_key: false,
            is_stale: false,
        })
    }
}

pub(super) fn parse_endpoint(text: &str, prefers_tls: bool) -> Result<Url, BuildError> {
    let invalid = || BuildError::Endpoint(text.to_owned());
    let scheme = if prefers_tls { "https" } else { "http" };
    let with_scheme = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
    let url = Url::parse(&with_scheme).map_err(|_| invalid())?;
    let bare = (url.scheme() == "http" || cfg!(feature = "tls") && url.scheme() == "https")
        && url.query().is_none()
        && url.fragment().is_none()
        && url.username().is_empty()
        && url.password().is_none();
    if bare { Ok(url) } else { Err(invalid()) }
}

impl Client {
    /// Returns a builder for a client of these endpoints, each `http://host:port`, `https://host:port` or
    /// `host:port`, followed by a path if a reverse proxy serves the API below one. The client starts with the first
    /// endpoint. With a token or TLS options, `host:port` means `https://`, which requires the feature `tls`. Such an endpoint is
    /// also tried through the proxy in `HTTPS_PROXY`.
    pub fn builder(endpoints: impl IntoIterator<Item = impl Into<String>>) -> ClientBuilder {
        ClientBuilder {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            token: None,
            #[cfg(feature = "tls")]
            tls: TlsOptions::default(),
            prefers_tls: false,
            proxy: HttpsProxy::from_environment(),
            namespace: "default".to_owned(),
            clock: Arc::new(BootClock),
            timeouts: ClientTimeouts {
                attempt: ATTEMPT_TIMEOUT_DEFAULT,
                overall: DEADLINE_DEFAULT,
                silence: SILENCE_DEFAULT,
                hedge: HEDGE_DELAY,
                overdue: OVERDUE_AFTER,
                renewal: Duration::MAX,
                is_persistent: false,
                wait_limit: None,
            },
            on_retry: None,
            decoder: ResponseDecoder::default(),
        }
    }
}
