//! Compacts the config history, in small entries and at the pace of a [`Pacer`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use holdfast_core::NamespaceName;
use holdfast_core::domain::{Command, Compact, Compactor, Fault, HistoryCommand, Success, Trim, View};
use holdfast_raft::{Pacer, StateReader};
use holdfast_runtime::scheduling::next_tick;
use holdfast_runtime::seeded_bugs::{SeededBug, active};

use super::write::Propose;
use super::{Result, Revised, Service, ServiceError};

/// The most versions that one trim is planned for.
pub(super) const ENTRY_VERSIONS: u64 = 200;
/// A version has up to this many rows that count towards the size of an entry.
const ROWS_PER_VERSION: u64 = 3;
/// The shortest interval between rounds when space is short.
const URGENT_PERIOD: Duration = Duration::from_secs(1);

impl Service {
    /// Enforces the retention periodically. A job of the leader.
    pub(crate) async fn compact_periodically(self: Arc<Self>) {
        // The first round is at a fixed time, so that changes of leader can neither cause one nor put it off.
        let period = self.config.compaction_period;
        let mut ticks = tokio::time::interval_at(next_tick(period), period);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut kept = None;
        let mut last_round = Duration::ZERO;
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.wait_for_urgent_round(last_round) => {}
            }
            let compactor = kept.take().unwrap_or_default();
            assert!(!active(SeededBug::TaskPanics), "seeded panic in the compaction task");
            let stopped = |error: &ServiceError| {
                tracing::debug!(?error, "compaction stopped early; the next run continues it")
            };
            let began = Instant::now();
            kept = self.compact(compactor).await.inspect_err(stopped).ok();
            last_round = began.elapsed();
        }
    }

    /// Returns after a pause if space is short, because deletes then wait for history to go.
    async fn wait_for_urgent_round(&self, last_round: Duration) {
        loop {
            tokio::time::sleep(URGENT_PERIOD.max(last_round)).await;
            if self.raft.is_full() || self.data.space().is_low {
                return;
            }
        }
    }

    async fn compact(&self, compactor: Compactor) -> Result<Compactor> {
        for namespace in self.raft.read(|view| view.namespaces_with_secrets())? {
            // A full disk, which refuses a mark, needs the compaction.
            if let Err(error) = Box::pin(self.mark_overrides_of_deleted_keys(&namespace)).await {
                tracing::warn!(%namespace, ?error, "cannot mark the overrides of deleted secret keys");
            }
        }
        let now = self.raft.log_time();
        let mut total = 0;
        let mut due = self.raft.read(|view| view.compaction_due())?;
        let mut pacer = Pacer::new(&self.raft);
        while let Some(compact) = due {
            let compact = Compact { rows: compact.rows.min(ROWS_PER_VERSION * pacer.versions()), ..compact };
            let outcome = self.propose_own(&Propose::new(Command::Compact(compact), None)).await?.value;
            let Success::Compacted { rows, compacted_revision, more } = outcome else {
                return Err(ServiceError::unexpected(&outcome));
            };
            self.metrics.compacted(rows);
            total += rows;
            if more {
                pacer.pause(&self.raft).await;
            } else {
                tracing::info!(
                    rows = total,
                    compacted_revision = compacted_revision.as_u64(),
                    "compacted config history"
                );
                due = None;
            }
        }
        let (compactor, ()) = self.plan(compactor, move |compactor, view| compactor.begin(view, now)).await?;
        self.finish_round(compactor).await
    }

    /// Frees now what etcd clients have compacted.  See [`Compactor::for_etcd`].
    pub(super) async fn free_compacted(&self, namespace: &NamespaceName, includes_floor: bool) -> Result<()> {
        let Some(compactor) = self.raft.read(|view| Compactor::for_etcd(view, namespace, includes_floor))?
        else {
            return Ok(());
        };
        Box::pin(self.mark_overrides_of_deleted_keys(namespace)).await?;
        self.finish_round(compactor).await.map(drop)
    }

    async fn finish_round(&self, mut compactor: Compactor) -> Result<Compactor> {
        let mut total = 0;
        let mut pacer = Pacer::new(&self.raft);
        loop {
            let versions = pacer.versions();
            let trims;
            (compactor, trims) =
                self.plan(compactor, move |compactor, view| next_trims(compactor, view, versions)).await?;
            let Some(trims) = trims else { break };
            if trims.is_empty() {
                continue;
            }
            // Together, because one entry per commit could not keep up with many clients. Their order does not matter.
            let results = try_join_all(trims.iter().map(|trim| self.trim(trim))).await?;
            for (trim, Revised { value: (versions, bytes), .. }) in trims.iter().zip(results) {
                compactor.trimmed(trim, bytes);
                self.metrics.compacted(versions);
                total += versions;
            }
            pacer.pause(&self.raft).await;
        }
        if total > 0 {
            tracing::info!(rows = total, "compacted config history");
        }
        Ok(compactor)
    }

    /// Applies a trim to its end. Returns the number and the size of the deleted versions.
    pub(super) async fn trim(&self, trim: &Trim) -> Result<Revised<(u64, u64)>> {
        let write = Propose::new(Command::History(HistoryCommand::Trim(trim.clone())), None);
        let mut total = (0, 0);
        loop {
            let Revised { value, revision } = self.propose_own(&write).await?;
            let Success::Trimmed { versions, bytes, more } = value else {
                return Err(ServiceError::unexpected(&value));
            };
            total = (total.0 + versions, total.1 + bytes);
            if !more {
                return Ok(Revised { value: total, revision });
            }
        }
    }

    /// Lets the compactor read the state on a blocking thread.
    async fn plan<T: Send + 'static>(
        &self,
        mut compactor: Compactor,
        read: impl FnOnce(&mut Compactor, &View<'_, StateReader<'_>>) -> std::result::Result<T, Fault>
        + Send
        + 'static,
    ) -> Result<(Compactor, T)> {
        let raft = self.raft.clone();
        let planning = tokio::task::spawn_blocking(move || {
            raft.read(|view| read(&mut compactor, view)).map(|found| (compactor, found))
        });
        let planned = planning.await.map_err(|_| ServiceError::shutting_down())?;
        Ok(planned
            .inspect_err(|error| tracing::error!(%error, "failed to check whether compaction is due"))?)
    }
}

/// Plans the trims of up to `versions`, in entries that leave gaps for those of clients. Returns `None` at the end of the round.
fn next_trims(
    compactor: &mut Compactor,
    view: &View<'_, StateReader<'_>>,
    versions: u64,
) -> std::result::Result<Option<Vec<Trim>>, Fault> {
    let entries = versions.div_ceil(ENTRY_VERSIONS);
    let mut trims: Option<Vec<Trim>> = None;
    for _ in 0..entries {
        let Some(more) = compactor.step(view, versions / entries)? else { break };
        trims.get_or_insert_default().extend(more);
    }
    Ok(trims)
}
