//! An async client for Holdfast, with failover, safe retries, automatic keepalives and resumable watches.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use holdfast_api::client::{Client, WriteOptions};
//! use holdfast_api::config::WriteGuard;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let client = Client::new(["127.0.0.1:7700"])?;
//!     let lock = client.lock("default", "nightly").wait(Duration::from_secs(60)).acquire().await?;
//!
//!     // The write is applied only if the lock is still held with this fencing token.
//!     let guard = Some(WriteGuard::lock("nightly", lock.fencing_token()));
//!     let options = WriteOptions { guard, ..WriteOptions::default() };
//!     client.put_config("default", "report/status", "ready", "text/plain", &options).await?;
//!
//!     lock.release().await?;
//!     Ok(())
//! }
//! ```
//!
//! - [`Client::lock`] acquires a [`LockGuard`], which provides the fencing token and reports a lost lock.
//! - [`Client::session`] starts a [`Session`], which a background task keeps alive. Its lease is measured on
//!   a clock that keeps running during a system suspend.
//! - [`Client::watch_config`] returns a [`Watch`], an event stream that resumes on any endpoint.
//! - [`Client::back_up`] downloads a [`Backup`] of the whole store.
//! - [`testing::TestNode`] starts a real node for a test.
//! - With the feature `tls`, `Client::from_environment` connects a Kubernetes pod to a secure cluster.
//!
//! The client retries a request only if the retry cannot apply it twice. Every write that is not idempotent
//! by id carries an `Idempotency-Key`, by default a new one per call. If a call fails,
//! [`ClientError::applied`] reports whether it took effect, did not, or has an unknown outcome.
//!
//! A lock guard reflects only what the holder knows locally. To make a side effect safe, the protected
//! resource must check the fencing token.
//!
//! See `docs/guides/rust-client.md` in the repository for a guide with more examples.

mod access;
mod acquire;
mod attempt;
mod backup;
mod builder;
mod claims;
mod clean_up;
mod clock;
mod cluster;
mod compat;
mod config;
mod credentials;
mod error;
mod grants;
mod guard;
mod hedge;
mod holds;
mod keepalives;
mod lease;
mod level;
mod live;
mod locks;
mod operating;
mod pool;
mod prefix;
mod proxy;
mod releases;
mod replaced;
mod request;
mod retention;
mod session;
#[cfg(feature = "tls")]
mod settings;
mod sse;
pub mod testing;
#[cfg(feature = "tls")]
mod tls;
mod transport;
mod turns;
mod wait;
mod watch;

#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use reqwest::{
    Method,
    header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    client::{
        attempt::WireRequest,
        hedge::Hedge,
        proxy::Route,
        transport::{CallResponse, ClientTimeouts, Transport},
    },
    header,
};

pub use backup::Backup;
pub use builder::ClientBuilder;
pub use clock::{BootClock, LeaseClock, LeaseTime, ManualClock, Sleep};
pub use config::{ConfigValue, ConfigWritten, IdempotencyKey, TxnOptions, WriteCondition, WriteOptions};
pub use error::{AttemptError, BuildError, ClientError, InvalidRequest, ProtocolError, SetupError, TlsFault};
pub use guard::LockGuard;
pub use lease::Lost;
pub use live::{ConfigError, ConfigFollower, ConfigSnapshot, ConfigSource, LiveConfig};
pub use prefix::PrefixOptions;
pub use request::LockRequest;
pub use session::{Session, SessionBuilder};
#[cfg(feature = "tls")]
pub use settings::{ClientSettings, POD_DIR};
pub use sse::StreamFault;
#[cfg(feature = "tls")]
pub use tls::TlsOptions;
pub use watch::{Watch, WatchError, WatchItem, Watched};

pub(crate) use transport::Replay;

/// The default timeout of one attempt.
const ATTEMPT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// The default timeout of a call, long enough for several leader changes.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(30);
/// The default idle timeout of a watch. The server sends a progress event every second.
const SILENCE_DEFAULT: Duration = Duration::from_millis(2_500);
/// The delay before a keepalive or the opening of a watch is hedged.
const HEDGE_DELAY: Duration = Duration::from_millis(250);
/// The delay before a write to a session or claim is hedged, in addition to its wait for a lock.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);
/// The longest connect timeout.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(2);
/// The idle timeout of pooled connections, shorter than those that servers and proxies commonly use.
const POOL_IDLE: Duration = Duration::from_secs(30);
/// The time for which sent data may stay unacknowledged before a connection, such as one that waits for a
/// lock, counts as dead.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(10);

/// A successful response: the result of a call, with its metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer<T> {
    /// The result of the call.
    pub value: T,
    /// The store revision that the response reflects.
    pub revision: Option<u64>,
    /// The node that executed the request.
    pub served_by: Option<String>,
    /// The id of the cluster that responded.
    pub cluster_id: Option<String>,
    /// The HTTP status.
    pub status: u16,
}

impl<T> Answer<T> {
    fn map<U>(self, f: impl FnOnce(T) -> U) -> Answer<U> {
        let Self { value, revision, served_by, cluster_id, status } = self;
        Answer { value: f(value), revision, served_by, cluster_id, status }
    }
}

/// A client for a Holdfast cluster that fails over between endpoints. Clones share one connection pool.
#[derive(Debug, Clone)]
pub struct Client {
    transport: Arc<Transport>,
    clock: Arc<dyn LeaseClock>,
    timeouts: ClientTimeouts,
    namespace: Arc<str>,
    message: Option<Arc<str>>,
    any_key: bool,
    /// Whether reads are stale.
    is_stale: bool,
}

impl Client {
    /// Creates a client for these endpoints with the default timeouts.
    ///
    /// # Errors
    /// See [`ClientBuilder::build`].
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, BuildError> {
        Self::builder(endpoints).build()
    }

    /// Returns a client with a different [deadline](ClientBuilder::deadline) that shares this client's
    /// connections.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { timeouts: ClientTimeouts { overall: deadline, ..self.timeouts }, ..self.clone() }
    }

    /// Returns a client with a different [attempt timeout](ClientBuilder::attempt_timeout) that shares this
    /// client's connections.
    #[must_use]
    pub fn with_attempt_timeout(&self, timeout: Duration) -> Self {
        Self { timeouts: ClientTimeouts { attempt: timeout, ..self.timeouts }, ..self.clone() }
    }

    /// Returns a client that records this message in the history with each of its config writes, and shares this
    /// client's connections. An empty message is no message.
    #[must_use]
    pub fn with_message(&self, message: &str) -> Self {
        Self { message: (!message.is_empty()).then(|| message.into()), ..self.clone() }
    }

    /// Returns a client that adds `consistency=stale` to its reads, for a command that makes several kinds of them.
    #[doc(hidden)]
    #[must_use]
    pub fn with_stale_reads(&self) -> Self {
        Self { is_stale: true, ..self.clone() }
    }

    /// Returns the [deadline](ClientBuilder::deadline) of a call.
    #[must_use]
    pub const fn deadline(&self) -> Duration {
        self.timeouts.overall
    }

    /// Returns the endpoints as URLs.
    pub fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.transport.routes.iter().filter(|route| !route.is_proxied).map(Route::endpoint)
    }

    /// Returns the namespace that the environment or the pod directory names, or else `default`. Calls do not use
    /// it implicitly: pass it as their namespace.
    #[must_use]
    pub fn default_namespace(&self) -> &str {
        &self.namespace
    }

    pub(crate) fn clock(&self) -> &Arc<dyn LeaseClock> {
        &self.clock
    }

    async fn send(&self, mut call: Call) -> Result<CallResponse, ClientError> {
        if self.is_stale && call.wire.method == Method::GET {
            let separator = if call.wire.path_and_query.contains('?') { '&' } else { '?' };
            call.wire.path_and_query = format!("{}{separator}consistency=stale", call.wire.path_and_query);
        }
        let hedge = if call.is_hedged { Hedge::After(self.timeouts.overdue) } else { Hedge::Never };
        self.send_hedged(call, hedge).await
    }

    async fn send_hedged(&self, call: Call, hedge: Hedge) -> Result<CallResponse, ClientError> {
        Box::pin(self.transport.call(self.clock.as_ref(), &call, self.timeouts, hedge)).await
    }

    /// Sends a call and decodes its JSON response.
    async fn json<T: DeserializeOwned>(&self, call: Call) -> Result<Answer<T>, ClientError> {
        read_json(&self.send(call).await?)
    }

    /// Sends a call whose response has no body.
    async fn empty(&self, call: Call) -> Result<Answer<()>, ClientError> {
        let reply = self.send(call).await?;
        Ok(read_headers(&reply))
    }

    /// Deletes a claim, a lock set or a session.
    async fn delete_path(&self, path: String) -> Result<Answer<()>, ClientError> {
        self.empty(Call::by_id(Method::DELETE, path)).await
    }
}

/// A request with its retry policy.
#[derive(Debug)]
struct Call {
    wire: WireRequest,
    replay: Replay,
    /// The time for which the server may delay the response on purpose, as in a lock wait.
    wait: Duration,
    /// Whether the request is small and urgent enough to be hedged.
    is_hedged: bool,
    /// Whether the request is repeated after a 429.
    outlasts_overload: bool,
}

impl Call {
    fn new(method: Method, path_and_query: String, replay: Replay) -> Self {
        let wire = WireRequest { method, path_and_query, headers: HeaderMap::new(), body: None };
        Self { wire, replay, wait: Duration::ZERO, is_hedged: false, outlasts_overload: true }
    }

    fn get(path_and_query: String) -> Self {
        Self::new(Method::GET, path_and_query, Replay::Read)
    }

    /// Creates a write that is idempotent because it names the id that it creates or ends.
    fn by_id(method: Method, path_and_query: String) -> Self {
        Self { is_hedged: true, ..Self::new(method, path_and_query, Replay::ById) }
    }

    /// Creates a write with a random idempotency key.
    fn keyed(method: Method, path_and_query: String) -> Self {
        Self::new(method, path_and_query, Replay::ByKey).with_key(&random_id())
    }

    fn with_key(mut self, key: &str) -> Self {
        let value = HeaderValue::from_str(key).expect("an idempotency key was checked or made of hex digits");
        self.wire.headers.insert(header_name(header::IDEMPOTENCY_KEY), value);
        self
    }

    fn with_header(mut self, name: &'static str, value: &str) -> Result<Self, ClientError> {
        let value = HeaderValue::from_str(value)
            .map_err(|_| ClientError::InvalidRequest(InvalidRequest::Header(name)))?;
        self.wire.headers.insert(header_name(name), value);
        Ok(self)
    }

    fn with_json(mut self, body: &impl Serialize) -> Self {
        let json = serde_json::to_vec(body).expect("a request body is plain data, which always is JSON");
        self.wire.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        self.wire.body = Some(Bytes::from(json));
        self
    }

    const fn with_wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Returns the wait of an attempt that starts `elapsed` into the call. A retry does not wait again for the whole seconds
    /// that have passed.
    const fn wait_at(&self, elapsed: Duration) -> Duration {
        self.wait.saturating_sub(Duration::from_secs(elapsed.as_secs()))
    }

    /// Returns the request and the wait of an attempt that starts `elapsed` into the call.
    fn attempt_at(&self, elapsed: Duration) -> (WireRequest, Duration) {
        let left = self.wait_at(elapsed);
        let mut wire = self.wire.clone();
        if left < self.wait
            && let Some(Ok(mut body)) = wire.body.as_deref().map(serde_json::from_slice::<serde_json::Value>)
        {
            // Zero would make it a try, which is rejected instead of timing out.
            body["wait_ms"] = millis(left).max(1).into();
            wire.body = Some(body.to_string().into());
        }
        (wire, left)
    }
}

fn header_name(name: &'static str) -> HeaderName {
    HeaderName::from_bytes(name.as_bytes()).expect("the header names of this crate are valid")
}

/// Returns the default name of this program's sessions, claims and consumers: `HOLDFAST_CLIENT_NAME`, or `host:program`.
fn client_name() -> &'static str {
    static NAME: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
        #[cfg(unix)]
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        #[cfg(not(unix))]
        let host = std::env::var("COMPUTERNAME").unwrap_or_default();
        let program = std::path::PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let given = std::env::var("HOLDFAST_CLIENT_NAME").ok().filter(|name| !name.is_empty());
        let name =
            given.unwrap_or_else(|| format!("{host}:{}", program.file_name().unwrap_or_default().display()));
        name.char_indices().filter(|(at, c)| *at < 250 && !c.is_control()).map(|(_, c)| c).collect()
    });
    &NAME
}

/// Returns a unique id: 128 random bits in hex.
fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn read_json<T: DeserializeOwned>(reply: &CallResponse) -> Result<Answer<T>, ClientError> {
    let value = reply.decoder.decode(&reply.wire.body).map_err(|error| ClientError::Protocol {
        status: reply.wire.status,
        detail: ProtocolError::Body(error),
    })?;
    Ok(read_headers(reply).map(|()| value))
}

fn read_headers(reply: &CallResponse) -> Answer<()> {
    answer_of(reply.wire.status, &reply.wire.headers)
}

fn answer_of(status: u16, headers: &HeaderMap) -> Answer<()> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).map(ToOwned::to_owned);
    Answer {
        value: (),
        revision: text(header::REVISION).and_then(|revision| revision.parse().ok()),
        served_by: text(header::SERVED_BY),
        cluster_id: text(header::CLUSTER_ID),
        status,
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
