//! The leader's list of consumers. It is in memory only: a new leader learns it from the next reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::releases::ConsumerReport;
use holdfast_core::access::Requester;
use holdfast_core::{LeaderId, NamespaceName, Revision};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::PrefixId;
use super::driver::StepProgress;
use crate::service::cluster::AsJson;
use crate::service::forward::{Lane, Operation};
use crate::service::route::Effect;
use crate::service::{Result, Service, ServiceError};

/// The time after which a silent consumer is forgotten: its longest wait, and a failover of its request.
const CONSUMER_TTL: Duration = Duration::from_secs(20);
/// The memory of all reports, and of those of one namespace.
const REPORTS_BYTES_MAX: usize = 96 << 20;
const NAMESPACE_REPORTS_BYTES_MAX: usize = 24 << 20;

pub(super) struct Consumer {
    pub(super) report: ConsumerReport,
    pub(super) rank: u64,
    bytes: usize,
    expires: Instant,
}

/// Returns the position of a consumer in every rollout by percentage.
pub(super) fn rank(name: &str) -> u64 {
    Sha256::digest(name)[..8].iter().fold(0, |rank, byte| rank << 8 | u64::from(*byte))
}

#[derive(Default)]
pub(crate) struct Consumers(Mutex<Registry>);

#[derive(Default)]
pub(super) struct Registry {
    leadership: Option<LeaderId>,
    /// The time by which every consumer has reported to this leader.
    known_at: Option<Instant>,
    /// The same for a namespace, after a report of it did not fit.
    overflows: BTreeMap<NamespaceName, Instant>,
    by_prefix: BTreeMap<PrefixId, BTreeMap<String, Arc<Consumer>>>,
    bytes: BTreeMap<NamespaceName, usize>,
    total_bytes: usize,
    pub(super) steps: BTreeMap<PrefixId, StepProgress>,
}

impl Consumers {
    /// Records that a leadership begins the store, so that no consumer can have reported to another.
    pub(crate) fn founded_by(&self, leadership: Option<LeaderId>) {
        *self.0.lock() = Registry { leadership, ..Registry::default() };
    }
}

impl Service {
    /// Returns the consumers that have reported during this node's current leadership.
    pub(super) fn registry(&self) -> MutexGuard<'_, Registry> {
        let (mut registry, leadership) = (self.consumers.0.lock(), self.raft.status().leading);
        if registry.leadership != leadership {
            *registry =
                Registry { leadership, known_at: Some(Instant::now() + CONSUMER_TTL), ..Registry::default() };
        }
        registry
    }
}

impl Registry {
    /// Returns the consumers of a prefix, and whether those are all.
    pub(super) fn of(&self, id: &PrefixId) -> (Vec<Arc<Consumer>>, bool) {
        let consumers =
            self.by_prefix.get(id).into_iter().flat_map(BTreeMap::values).filter(|it| !it.report.leaving);
        let is_complete = self.leadership.is_some()
            && self.known_at <= Some(Instant::now())
            && !self.overflows.contains_key(&id.0);
        (consumers.cloned().collect(), is_complete)
    }

    fn record(&mut self, namespace: &NamespaceName, report: &ConsumerReport) {
        let id = (namespace.clone(), report.prefixes.last().cloned().unwrap_or_default());
        let old = self.by_prefix.get(&id).and_then(|consumers| consumers.get(&report.id));
        if old.is_some_and(|old| report.sequence < old.report.sequence) {
            return;
        }
        let texts = report
            .prefixes
            .iter()
            .chain(report.labels.keys())
            .chain(report.labels.values())
            .chain(&report.error);
        let bytes = 512 + texts.chain([&report.name, &report.id]).map(|text| 64 + text.len()).sum::<usize>();
        let (freed, expires) = (old.map_or(0, |old| old.bytes), Instant::now() + CONSUMER_TTL);
        let used = self.bytes.entry(namespace.clone()).or_default();
        if NAMESPACE_REPORTS_BYTES_MAX < *used + bytes - freed
            || REPORTS_BYTES_MAX < self.total_bytes + bytes - freed
        {
            if self.overflows.insert(id.0, expires).is_none() {
                tracing::warn!(%namespace, "too many consumers of config to list; the rollouts of the namespace wait");
            }
            return;
        }
        (*used, self.total_bytes) = (*used + bytes - freed, self.total_bytes + bytes - freed);
        let consumer = Consumer { rank: rank(&report.name), report: report.clone(), bytes, expires };
        self.by_prefix.entry(id).or_default().insert(report.id.clone(), Arc::new(consumer));
    }

    pub(super) fn forget_silent(&mut self) {
        let now = Instant::now();
        self.overflows.retain(|_, until| now < *until);
        self.bytes.clear();
        self.by_prefix.retain(|(namespace, _), consumers| {
            consumers.retain(|_, consumer| now < consumer.expires);
            *self.bytes.entry(namespace.clone()).or_default() +=
                consumers.values().map(|it| it.bytes).sum::<usize>();
            !consumers.is_empty()
        });
        self.total_bytes = self.bytes.values().sum();
    }
}

/// Records an authorized report, and returns a revision that includes every acknowledged change of releases.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct RecordReport(pub(super) NamespaceName, pub(super) AsJson<ConsumerReport>);

impl Operation for RecordReport {
    type Output = Revision;

    fn effect(&self) -> Effect {
        Effect::ReadOnly
    }

    fn lane(&self) -> Lane {
        Lane::Write
    }

    async fn execute(&self, leader: &Service, _: &Requester) -> Result<Revision> {
        let Self(namespace, AsJson(report)) = self;
        leader.raft.confirm_leadership().await?;
        let (found, changed) =
            leader.raft.read(|view| Ok((view.namespace(namespace)?, view.releases_changed()?)))?;
        found.ok_or_else(|| ServiceError::from(holdfast_core::domain::Rejection::NamespaceNotFound))?;
        leader.registry().record(namespace, report);
        Ok(changed)
    }
}
