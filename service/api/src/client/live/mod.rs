//! Config for applications: layered prefixes or their releases, read once or kept up to date in memory.

mod follower;
mod health;
mod snapshot;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::{Notify, oneshot, watch};

pub use self::follower::ConfigFollower;
use self::health::{HEALTH_FAILURES_DEFAULT, HealthCheck};
pub use self::snapshot::ConfigSnapshot;
use crate::client::{Client, ClientError, client_name, random_id};
use crate::error::ErrorCode;
use crate::query::{Consistency, ListQuery};
use crate::releases::ConsumerReport;

/// The reason why there is no new config.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A request failed.
    #[error(transparent)]
    Request(#[from] ClientError),
    /// This prefix has no keys, as after a typing mistake.
    #[error("no key starts with {0:?}")]
    Empty(String),
    /// This prefix has no release for the consumer.
    #[error("no release of {0:?} has been rolled out")]
    NoRelease(String),
    /// The program's callback rejected the config.
    #[error("the config was rejected: {0}")]
    Rejected(String),
    /// The last good copy cannot be written.
    #[error("cannot save the last good copy: {0}")]
    Cache(#[from] std::io::Error),
}

impl ConfigError {
    /// Returns whether a program may start from its last good copy after this error.
    fn allows_cache(&self) -> bool {
        matches!(self, Self::Request(error) if error.code() != Some(ErrorCode::Forbidden))
    }
}

/// A builder for reading or following config. Created by [`Client::config`].
#[derive(Debug, Clone)]
#[must_use]
pub struct ConfigSource {
    client: Client,
    namespace: String,
    report: ConsumerReport,
    is_stale: bool,
    allows_empty: bool,
    cache: Option<PathBuf>,
    health: Option<HealthCheck>,
    health_failures: u32,
}

impl Client {
    /// Selects the keys under some prefixes, of which a later one overrides an earlier one. A missing `/` is added to each.
    pub fn config(
        &self,
        namespace: impl Into<String>,
        prefixes: impl IntoIterator<Item = impl Into<String>>,
    ) -> ConfigSource {
        let folder =
            |prefix: String| if prefix.is_empty() || prefix.ends_with('/') { prefix } else { prefix + "/" };
        let mut prefixes: Vec<_> = prefixes.into_iter().map(Into::into).map(folder).collect();
        prefixes.extend(prefixes.is_empty().then(String::new));
        let report = ConsumerReport { prefixes, name: client_name().to_owned(), ..ConsumerReport::default() };
        ConfigSource {
            client: self.clone(),
            namespace: namespace.into(),
            report,
            is_stale: false,
            allows_empty: false,
            cache: None,
            health: None,
            health_failures: HEALTH_FAILURES_DEFAULT,
        }
    }
}

impl ConfigSource {
    /// Follows the releases of the last prefix instead of the keys.
    pub const fn released(mut self, released: bool) -> Self {
        self.report.released = released;
        self
    }

    /// Sets the name of this consumer. The default has the host and the program.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.report.name = name.into();
        self
    }

    /// Adds a label by which a rollout can select this consumer.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.report.labels.insert(key.into(), value.into());
        self
    }

    /// Uses the local state of a node, which works without a quorum and on a standby. Releases only start from it.
    pub const fn stale(mut self, stale: bool) -> Self {
        self.is_stale = stale;
        self
    }

    /// Accepts a prefix without keys.
    pub const fn allow_empty(mut self, allow: bool) -> Self {
        self.allows_empty = allow;
        self
    }

    /// Reports that this consumer applies only its first config, so that no rollout waits for it.
    pub const fn once(mut self, once: bool) -> Self {
        self.report.once = once;
        self
    }

    /// Keeps the last good config in a file, and starts from it if the cluster does not respond within 2 s, or refuses with
    /// another error than `forbidden`.
    pub fn cache(mut self, path: impl Into<PathBuf>) -> Self {
        self.cache = Some(path.into());
        self
    }

    /// Judges the running program once a second while a rollout tests its release. A check has 5 s. Each failure starts the
    /// pause again, and after five this consumer has failed. They are counted from the first pass on.
    pub fn health<F, E>(mut self, check: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: std::fmt::Display,
    {
        self.health = Some(HealthCheck(Arc::new(move || {
            let checking = check();
            Box::pin(async move { checking.await.map_err(|error| error.to_string()) })
        })));
        self
    }

    /// Changes the number of failed [health checks](Self::health) after which this consumer has failed.
    pub fn health_failures(mut self, count: u32) -> Self {
        self.health_failures = count.max(1);
        self
    }

    /// Reads the keys at one revision, by default the current one. It ignores releases, and reports nothing.
    ///
    /// # Errors
    /// `revision-compacted`, or any other [`ClientError`].
    pub async fn read(&self, mut revision: Option<u64>) -> Result<ConfigSnapshot, ClientError> {
        let mut items = BTreeMap::new();
        let consistency = self.is_stale.then_some(Consistency::Stale);
        for prefix in &self.report.prefixes {
            let prefix = Some(prefix.clone()).filter(|prefix| !prefix.is_empty());
            let mut query = ListQuery {
                prefix,
                values: true,
                at_revision: revision,
                consistency,
                ..ListQuery::default()
            };
            loop {
                let page = self.client.list_config(&self.namespace, &query).await?.value;
                items.extend(page.items.into_iter().map(|item| (item.key.clone(), item)));
                revision = revision.or(Some(page.revision));
                query.at_revision = None;
                query.cursor = page.next_cursor;
                if query.cursor.is_none() {
                    break;
                }
            }
        }
        Ok(ConfigSnapshot::merge(&self.report.prefixes, revision.unwrap_or_default(), items.into_values()))
    }

    /// Starts to follow the config. Use this instead of [`Self::live`] if applying it takes time.
    pub fn follow(mut self) -> ConfigFollower {
        self.report.id = random_id();
        ConfigFollower::start(self)
    }

    /// Returns the first config, and keeps it up to date in the background.
    ///
    /// `load` gets each new config, and returns the value that [`LiveConfig::get`] has from then on. It must not block. After an
    /// error the previous value stays, and a rollout of that config is aborted.
    ///
    /// # Errors
    /// The reason why there is no first config.
    pub async fn live<T, E>(
        self,
        mut load: impl FnMut(&ConfigSnapshot) -> Result<T, E> + Send + 'static,
    ) -> Result<LiveConfig<T>, ConfigError>
    where
        T: Send + Sync + 'static,
        E: std::fmt::Display,
    {
        let mut follower = self.follow();
        let (sender, first) = oneshot::channel();
        let mut load =
            move |snapshot: &ConfigSnapshot| load(snapshot).map(Arc::new).map_err(|error| error.to_string());
        tokio::spawn(async move {
            let value = match follower.first(&mut load).await {
                Ok(value) => watch::Sender::new(value),
                Err(error) => {
                    follower.close().await;
                    return drop(sender.send(Err(error)));
                }
            };
            let closing = Arc::new(Notify::new());
            drop(sender.send(Ok(LiveConfig {
                value: value.subscribe(),
                follow_error: follower.follow_errors(),
                closing: Arc::clone(&closing),
            })));
            loop {
                let next = tokio::select! {
                    next = follower.next() => next,
                    () = value.closed() => return follower.close().await,
                    () = closing.notified() => return follower.close().await,
                };
                let Ok(snapshot) = next else { continue };
                match load(&snapshot) {
                    Ok(new) => drop((value.send_replace(new), follower.applied(&snapshot).await)),
                    Err(error) => follower.failed(&snapshot, &error),
                }
            }
        });
        first.await.unwrap_or_else(|_| Err(ConfigError::Rejected("the callback panicked".to_owned())))
    }
}

/// Config that is replaced as a whole when it changes. It stops following when its last clone is dropped.
#[derive(Debug)]
pub struct LiveConfig<T> {
    value: watch::Receiver<Arc<T>>,
    follow_error: watch::Receiver<Option<String>>,
    closing: Arc<Notify>,
}

impl<T> Clone for LiveConfig<T> {
    fn clone(&self) -> Self {
        Self {
            value: self.value.clone(),
            follow_error: self.follow_error.clone(),
            closing: Arc::clone(&self.closing),
        }
    }
}

impl<T> LiveConfig<T> {
    /// Returns the current value without a request.
    #[must_use]
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.value.borrow())
    }

    /// Returns why changes do not arrive at present, such as a token that has expired. The value stays, and the client keeps
    /// trying. Each new reason is also a warning of `tracing`.
    #[must_use]
    pub fn follow_error(&self) -> Option<String> {
        self.follow_error.borrow().clone()
    }

    /// Stops following, for all clones. Without this call, the cluster notices the end of the program after 20 s.
    pub async fn close(mut self) {
        self.closing.notify_one();
        while self.value.changed().await.is_ok() {}
    }

    /// Waits for a value that this method has not returned yet, other than the first.
    pub async fn changed(&mut self) -> Arc<T> {
        if self.value.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        Arc::clone(&self.value.borrow_and_update())
    }
}
