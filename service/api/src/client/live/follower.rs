//! Receives config and reports what became of it. Both run in the background, so a consumer that is busy is still listed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::health::Probation;
use super::{ConfigError, ConfigSnapshot, ConfigSource};
use crate::client::{ClientError, WatchError, WatchItem, millis};
use crate::query::{Consistency, Initial, WatchQuery};
use crate::releases::{Assignment, ConsumerReport};
use crate::watch::Change;

/// The time between two equal reports.
const REPORT_PERIOD: Duration = Duration::from_secs(10);
/// The pause after an error, the time between two health checks, and the time that a last report may take.
const PAUSE: Duration = Duration::from_secs(1);
/// The time after which the last good copy is used.
const CACHE_DELAY: Duration = Duration::from_secs(2);
/// The time for which further revisions are collected, so that a backlog is one change.
const COALESCE_TIME: Duration = Duration::from_millis(50);
/// The characters of an error that are reported.
const ERROR_CHARS_MAX: usize = 250;

/// A consumer of config. Created by [`ConfigSource::follow`].
#[derive(Debug)]
#[must_use]
pub struct ConfigFollower {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
    is_first: bool,
    is_cached: bool,
}

#[derive(Debug)]
struct Shared {
    source: ConfigSource,
    report: watch::Sender<ConsumerReport>,
    /// The newest config and the error after it, until they are taken.
    inbox: Mutex<(Option<ConfigSnapshot>, Option<ConfigError>)>,
    arrived: Notify,
    /// Unlike the error in the inbox, this stays until following works again.
    follow_error: watch::Sender<Option<String>>,
    last_good: tokio::sync::Mutex<LastGood>,
}

/// Decides when an applied config becomes the copy on disk.
#[derive(Debug, Default)]
struct LastGood {
    unsaved: Option<Arc<ConfigSnapshot>>,
    /// The revision of the assigned release, unless that is provisional.
    confirmed: Option<u64>,
}

impl ConfigFollower {
    pub(super) fn start(source: ConfigSource) -> Self {
        let report = watch::Sender::new(source.report.clone());
        let shared = Arc::new(Shared {
            source,
            report,
            inbox: Mutex::default(),
            arrived: Notify::new(),
            follow_error: watch::Sender::new(None),
            last_good: Default::default(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&shared).receive());
        if !shared.source.report.released && !shared.source.report.once {
            tasks.spawn(Arc::clone(&shared).report_keys());
        }
        Self { shared, tasks, is_first: true, is_cached: false }
    }

    /// Waits for the next config, and skips those that are outdated by then. Pass it to [`Self::applied`] or [`Self::failed`].
    /// This method is cancel-safe.
    ///
    /// # Errors
    /// The reason why there is none for now. The follower keeps trying, so call this method again.
    pub async fn next(&mut self) -> Result<Arc<ConfigSnapshot>, ConfigError> {
        let cached = if self.is_first { self.last_good().await } else { None };
        let next = match cached {
            Some(cached) => timeout(CACHE_DELAY, self.shared.take())
                .await
                .ok()
                .filter(|next| !next.as_ref().is_err_and(ConfigError::allows_cache))
                .ok_or(cached),
            None => Ok(self.shared.take().await),
        };
        self.is_first = false;
        self.is_cached = next.is_err();
        next.unwrap_or_else(Ok).map(Arc::new)
    }

    /// Returns whether the config that [`Self::next`] returned last is the copy on disk.
    #[must_use]
    pub const fn is_cached(&self) -> bool {
        self.is_cached
    }

    /// Returns why changes do not arrive at present, if that is known.
    #[must_use]
    pub fn follow_error(&self) -> Option<String> {
        self.shared.follow_error.borrow().clone()
    }

    pub(super) fn follow_errors(&self) -> watch::Receiver<Option<String>> {
        self.shared.follow_error.subscribe()
    }

    async fn last_good(&self) -> Option<ConfigSnapshot> {
        let path = self.shared.source.cache.clone()?;
        let source = self.shared.cache_id();
        spawn_blocking(move || ConfigSnapshot::load(&path, &source)).await.ok()?
    }

    /// Applies the first config. If that is rejected, it applies the last good copy, or else what the withdrawal of a provisional
    /// release brings.
    pub(super) async fn first<T>(
        &mut self,
        mut load: impl FnMut(&ConfigSnapshot) -> Result<T, String>,
    ) -> Result<T, ConfigError> {
        let mut snapshot = self.next().await?;
        loop {
            let error = match load(&snapshot) {
                Ok(value) => return self.applied(&snapshot).await.map(|()| value),
                Err(error) => error,
            };
            self.failed(&snapshot, &error);
            if let Some(cached) = self.last_good().await
                && let Ok(value) = load(&cached)
            {
                return self.applied(&Arc::new(cached)).await.map(|()| value);
            }
            snapshot = self.after_withdrawal(&snapshot).await.ok_or(ConfigError::Rejected(error))?;
        }
    }

    /// Gives the cluster the time of a call to replace a provisional release that has failed.
    async fn after_withdrawal(&mut self, failed: &ConfigSnapshot) -> Option<Arc<ConfigSnapshot>> {
        let ConfigSource { client, report, .. } = &self.shared.source;
        let is_confirmed = self.shared.last_good.lock().await.confirmed == Some(failed.revision);
        if !report.released || report.once || is_confirmed || self.is_cached {
            return None;
        }
        timeout(client.deadline(), self.next()).await.ok()?.ok()
    }

    /// Reports that a config is in effect, and saves it as the last good copy. A release is saved when its rollout has ended.
    ///
    /// # Errors
    /// [`ConfigError::Cache`].
    pub async fn applied(&self, snapshot: &Arc<ConfigSnapshot>) -> Result<(), ConfigError> {
        let mut saved = Ok(());
        if self.shared.source.cache.is_some() && !self.is_cached {
            saved =
                self.shared.save_if_good(|last_good| last_good.unsaved = Some(Arc::clone(snapshot))).await;
        }
        self.shared.update(|report| {
            report.applied = snapshot.revision;
            report.keys = snapshot.keys;
            report.failed &= report.received != snapshot.revision;
        });
        saved
    }

    /// Reports that a config could not be applied. If it is the release of a rollout, that is aborted.
    pub fn failed(&self, snapshot: &ConfigSnapshot, error: &str) {
        self.shared.fail(snapshot.revision, error);
    }

    /// Waits until another config than this one has arrived, as after a withdrawal.
    pub async fn outdated(&self, snapshot: &ConfigSnapshot) {
        let is_other = |report: &ConsumerReport| ![0, snapshot.revision].contains(&report.received);
        drop(self.shared.report.subscribe().wait_for(is_other).await);
    }

    /// Stops following, sends a last report, and returns that. A consumer that is only dropped stays listed for 20 s.
    pub async fn finish(mut self) -> ConsumerReport {
        self.tasks.shutdown().await;
        self.shared.update(|report| report.leaving = !report.once && !report.failed);
        let report = self.shared.report.borrow().clone();
        let ConfigSource { client, namespace, .. } = &self.shared.source;
        let client = client.with_deadline(PAUSE);
        if (report.received != 0 || report.released)
            && let Ok(assigned) = client.report_consumer(namespace, &report).await
        {
            self.shared.confirm(&assigned.value).await;
        }
        report
    }

    pub(super) async fn close(self) {
        self.finish().await;
    }
}

impl Shared {
    fn cache_id(&self) -> String {
        format!("{} {:?} {}", self.source.namespace, self.source.report.prefixes, self.source.report.released)
    }

    async fn save_if_good(&self, change: impl FnOnce(&mut LastGood)) -> Result<(), ConfigError> {
        let mut last_good = self.last_good.lock().await;
        change(&mut last_good);
        let LastGood { unsaved, confirmed } = &mut *last_good;
        let good =
            unsaved.clone().filter(|it| !self.source.report.released || Some(it.revision) == *confirmed);
        let Some((snapshot, path)) = good.zip(self.source.cache.clone()) else { return Ok(()) };
        let source = self.cache_id();
        let saved = spawn_blocking(move || snapshot.save(&path, &source)).await.unwrap_or(Ok(()));
        // Only now, so that `finish` repeats a save that it has interrupted.
        *unsaved = None;
        saved.map_err(ConfigError::Cache).inspect_err(|error| self.note(&error.to_string(), |_| false))
    }

    /// Saves the assigned release if it is applied and no longer provisional.
    async fn confirm(&self, assigned: &Assignment) {
        let confirmed = (!assigned.provisional).then_some(assigned.revision);
        // The report has the error.
        let _ = self.save_if_good(|last_good| last_good.confirmed = confirmed).await;
    }

    fn update(&self, change: impl FnOnce(&mut ConsumerReport)) {
        self.report.send_modify(|report| {
            change(report);
            report.sequence += 1;
        });
    }

    fn fail(&self, revision: u64, error: &str) {
        self.note(error, |report| report.received == revision);
    }

    fn note(&self, error: &str, is_failure: impl FnOnce(&ConsumerReport) -> bool) {
        self.update(|report| {
            report.failed |= is_failure(report);
            report.error = Some(error.chars().take(ERROR_CHARS_MAX).collect());
        });
    }

    fn inbox(&self) -> MutexGuard<'_, (Option<ConfigSnapshot>, Option<ConfigError>)> {
        self.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn take(&self) -> Result<ConfigSnapshot, ConfigError> {
        loop {
            {
                let (snapshot, error) = &mut *self.inbox();
                if let Some(next) = snapshot.take().map(Ok).or_else(|| error.take().map(Err)) {
                    return next;
                }
            }
            self.arrived.notified().await;
        }
    }

    fn deliver(&self, snapshot: ConfigSnapshot) {
        self.follow_error.send_replace(None);
        self.update(|report| {
            // The program may be stuck in the release that came in between.
            if report.released && report.received != 0 && report.applied == snapshot.revision {
                report.applied = 0;
            }
            report.received = snapshot.revision;
            report.failed = false;
        });
        if let Some(prefix) = snapshot.empty_prefixes.first().filter(|_| !self.source.allows_empty) {
            let error = ConfigError::Empty(prefix.clone());
            self.fail(snapshot.revision, &error.to_string());
            return self.deliver_error(error);
        }
        *self.inbox() = (Some(snapshot), None);
        self.arrived.notify_one();
    }

    fn deliver_error(&self, error: ConfigError) {
        self.inbox().1 = Some(error);
        self.arrived.notify_one();
    }

    fn cannot_follow(&self, error: ConfigError) {
        let reason = Some(error.to_string());
        if self.follow_error.send_replace(reason.clone()) != reason {
            tracing::warn!(prefixes = ?self.source.report.prefixes, %error, "cannot follow the config");
        }
        self.deliver_error(error);
    }

    async fn receive(self: Arc<Self>) {
        let mut probation = None;
        let mut floor = 0;
        loop {
            let ended = if self.source.report.released {
                Box::pin(self.follow_releases(&mut probation)).await
            } else {
                Box::pin(self.follow_keys(&mut floor)).await
            };
            let Err(error) = ended else { return };
            self.cannot_follow(error.into());
            sleep(PAUSE).await;
        }
    }

    /// Returns whether the next report may say that the program runs a provisional release.
    async fn is_healthy(&self, probation: Option<&mut Probation>) -> bool {
        let Some((check, probation)) = self.source.health.as_ref().zip(probation) else { return true };
        if !is_in_effect(&self.report.borrow()) {
            return false;
        }
        let Err(error) = probation.check(check).await else { return true };
        self.note(&error, |_| self.source.health_failures <= probation.failures);
        false
    }

    /// Each report waits for another release. While it has a provisional one, each follows a health check.
    async fn follow_releases(&self, probation: &mut Option<Probation>) -> Result<(), ClientError> {
        let mut reports = self.report.subscribe();
        let mut wait_ms = 0;
        loop {
            let is_healthy = self.is_healthy(probation.as_mut()).await;
            let mut report = ConsumerReport { wait_ms, ..reports.borrow_and_update().clone() };
            if !is_healthy && is_in_effect(&report) {
                report.applied = 0;
            }
            report.stale = self.source.is_stale && report.sequence == 0;
            let assigned = tokio::select! {
                assigned = self.source.client.report_consumer(&self.source.namespace, &report) => assigned?.value,
                _ = reports.changed() => continue,
            };
            self.confirm(&assigned).await;
            if !assigned.provisional {
                *probation = None;
            } else if probation.is_none() || assigned.release.is_some() {
                // This shows whether the program was well before the release.
                self.is_healthy(Some(probation.insert(Probation::default()))).await;
            }
            if let Some(release) = assigned.release {
                self.deliver(release.into());
                if report.once {
                    return Ok(());
                }
                // Replacing a request that waits would close its connection.
                let _ =
                    timeout(PAUSE, reports.wait_for(|now| now.failed || now.applied == now.received)).await;
            } else if assigned.revision == 0 {
                self.update(|report| (report.received, report.failed) = (0, false));
                self.cannot_follow(ConfigError::NoRelease(report.prefixes.pop().unwrap_or_default()));
            } else {
                self.follow_error.send_replace(None);
            }
            let is_watchful =
                probation.is_some() && (self.source.health.is_some() || self.source.cache.is_some());
            wait_ms = millis(if is_watchful { PAUSE } else { REPORT_PERIOD });
        }
    }

    /// A compacted watch and a restored cluster are errors like any other: the next call reads the state again.
    ///
    /// A stale watch can reach a node that lags, so it delivers nothing below `floor`, the revision of the last config.
    async fn follow_keys(&self, floor: &mut u64) -> Result<(), ClientError> {
        let ConfigSource {
            client, namespace, report: ConsumerReport { prefixes, once, .. }, is_stale, ..
        } = &self.source;
        if (*once || *is_stale) && self.report.borrow().sequence == 0 {
            let snapshot = self.source.read(None).await?;
            *floor = snapshot.revision;
            self.deliver(snapshot);
        }
        if *once {
            return Ok(());
        }
        let prefix = if prefixes.iter().any(String::is_empty) { Vec::new() } else { prefixes.clone() };
        let consistency = is_stale.then_some(Consistency::Stale);
        let mut watch = client.watch_config(
            namespace,
            &WatchQuery { prefix, initial: Some(Initial::State), consistency, ..WatchQuery::default() },
        );
        let mut items = BTreeMap::new();
        let mut revision = 0;
        let mut due = None;
        loop {
            if due.take_if(|due| *due <= Instant::now()).is_some() && (!is_stale || *floor <= revision) {
                *floor = revision;
                self.deliver(ConfigSnapshot::merge(prefixes, revision, items.values().cloned()));
            }
            let next = match due {
                Some(due) => timeout_at(due, watch.next()).await,
                None => Ok(watch.next().await),
            };
            let changes: Vec<_>;
            (revision, changes, due) = match next {
                Ok(Ok(WatchItem::State(state))) => {
                    (state.revision, state.items.into_iter().map(Change::Put).collect(), Some(Instant::now()))
                }
                Ok(Ok(WatchItem::Change(event))) => {
                    (event.revision, event.changes, due.or_else(|| Some(Instant::now() + COALESCE_TIME)))
                }
                Ok(Ok(WatchItem::Progress(_))) | Err(_) => continue,
                Ok(Err(WatchError::Compacted(problem))) => return Err(ClientError::Problem(problem)),
                Ok(Err(WatchError::HistoryChanged(problem) | WatchError::Gone(problem))) => {
                    *floor = 0;
                    return Err(ClientError::Problem(problem));
                }
                Ok(Err(WatchError::Failed(error))) => return Err(error),
                Ok(Err(WatchError::Ended)) => return Ok(()),
            };
            for change in changes {
                match change {
                    Change::Put(item) => items.insert(item.key.clone(), item),
                    Change::Delete(gone) | Change::Expire(gone) => items.remove(&gone.key),
                };
            }
        }
    }

    /// The keys arrive whether or not the reports do.
    async fn report_keys(self: Arc<Self>) {
        let mut reports = self.report.subscribe();
        reports.mark_changed();
        loop {
            let _ = timeout(REPORT_PERIOD, reports.changed()).await;
            sleep(COALESCE_TIME).await;
            let report = reports.borrow_and_update().clone();
            let _ = self.source.client.report_consumer(&self.source.namespace, &report).await;
        }
    }
}

const fn is_in_effect(report: &ConsumerReport) -> bool {
    report.received != 0 && report.applied == report.received && !report.failed
}
