//! Compacts the config history, one bounded entry at a time, so that other entries are committed in between.

use std::sync::Arc;

use holdfast_core::NamespaceName;
use holdfast_core::domain::{Command, Compactor, Fault, HistoryCommand, Level, Success, View};
use holdfast_raft::StateReader;
use holdfast_runtime::seeded_bugs::{SeededBug, active};

use super::write::Propose;
use super::{Result, Service, ServiceError};

impl Service {
    /// Enforces the retention periodically while this node leads. Runs for the life of the node.
    pub(crate) async fn compact_periodically(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(self.config.compaction_period);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut kept = None;
        loop {
            ticks.tick().await;
            let compactor = kept.take().unwrap_or_default();
            if self.raft.status().leading.is_none() {
                continue;
            }
            assert!(!active(SeededBug::TaskPanics), "seeded panic in the compaction task");
            let stopped = |error: &ServiceError| {
                tracing::debug!(?error, "compaction stopped early; the next run continues it")
            };
            kept = self.compact(compactor).await.inspect_err(stopped).ok();
        }
    }

    async fn compact(&self, compactor: Compactor) -> Result<Compactor> {
        let (now, mut total) = (self.raft.log_time(), 0);
        let mut due = self.raft.read(|view| view.compaction_due(now))?;
        while let Some(compact) = due {
            let outcome = self.propose_own(&Propose::new(Command::Compact(compact), None)).await?.value;
            let Success::Compacted { rows, compacted_revision, more } = outcome else {
                return Err(ServiceError::unexpected(&outcome));
            };
            self.metrics.compacted(rows);
            total += rows;
            if !more {
                tracing::info!(
                    rows = total,
                    compacted_revision = compacted_revision.as_u64(),
                    "compacted config history"
                );
                due = None;
            }
        }
        if self.raft.cluster_level() < Level::HISTORY {
            return Ok(compactor);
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
        self.finish_round(compactor).await.map(drop)
    }

    async fn finish_round(&self, mut compactor: Compactor) -> Result<Compactor> {
        let mut total = 0;
        loop {
            let trims;
            (compactor, trims) = self.plan(compactor, |compactor, view| compactor.step(view)).await?;
            let Some(trims) = trims else { break };
            for trim in trims {
                let write = Propose::new(Command::History(HistoryCommand::Trim(trim.clone())), None);
                loop {
                    let outcome = self.propose_own(&write).await?.value;
                    let Success::Trimmed { versions, bytes, more } = outcome else {
                        return Err(ServiceError::unexpected(&outcome));
                    };
                    compactor.trimmed(&trim, bytes);
                    self.metrics.compacted(versions);
                    total += versions;
                    if !more {
                        break;
                    }
                }
            }
        }
        if 0 < total {
            tracing::info!(rows = total, "compacted config history");
        }
        Ok(compactor)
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
