//! The leader's list of consumers. It is in memory only: a new leader learns it from the next reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::releases::ConsumerReport;
use holdfast_core::{LeaderId, NamespaceName};
use tokio::time::Instant;

use crate::PrefixId;
use crate::consumer::{CONSUMER_TTL, Consumer, hash};
use crate::driver::DrivenRollout;

/// The time for which a rollout remembers the last process of a name, to count its restarts. It outlasts a kubelet's back-off.
const DEPARTED_TTL: Duration = Duration::from_secs(360);
/// The memory of all reports, and of those of one namespace.
const REPORTS_BYTES_MAX: usize = 96 << 20;
const NAMESPACE_REPORTS_BYTES_MAX: usize = 24 << 20;

pub(crate) struct Registry {
    pub(crate) leadership: Option<LeaderId>,
    /// The time from which this leader has been able to record reports. Earlier silence means nothing.
    pub(crate) listens_since: Instant,
    /// The time by which every consumer has reported to this leader.
    known_at: Option<Instant>,
    /// The same for a namespace, after a report of it did not fit.
    overflows: BTreeMap<NamespaceName, Instant>,
    /// Each process is under the rank of its name, and its id.
    pub(crate) by_prefix: BTreeMap<PrefixId, BTreeMap<(u64, String), Arc<Consumer>>>,
    bytes: BTreeMap<NamespaceName, usize>,
    total_bytes: usize,
    pub(crate) rollouts: BTreeMap<PrefixId, DrivenRollout>,
    /// The last withdrawal of each prefix that has consumers, if an error caused it: its reason, and that consumer.
    pub(crate) failures: BTreeMap<PrefixId, (String, Arc<Consumer>)>,
}

impl Default for Registry {
    fn default() -> Self {
        Self {
            leadership: None,
            listens_since: Instant::now(),
            known_at: None,
            overflows: BTreeMap::new(),
            by_prefix: BTreeMap::new(),
            bytes: BTreeMap::new(),
            total_bytes: 0,
            rollouts: BTreeMap::new(),
            failures: BTreeMap::new(),
        }
    }
}

impl Registry {
    pub(crate) fn of_leader(leadership: Option<LeaderId>) -> Self {
        Self { leadership, ..Self::default() }
    }

    /// Gives all consumers their full time to report.
    pub(crate) fn listen_anew(&mut self) {
        self.listens_since = Instant::now();
        self.known_at = Some(self.listens_since + CONSUMER_TTL);
    }

    /// Returns the consumers of a prefix, with those that have left recently.
    pub(crate) fn of(&self, id: &PrefixId) -> Vec<Arc<Consumer>> {
        self.by_prefix.get(id).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    /// Returns whether all consumers of a namespace are listed.
    pub(crate) fn is_complete(&self, namespace: &NamespaceName) -> bool {
        self.leadership.is_some()
            && self.known_at <= Some(Instant::now())
            && !self.overflows.contains_key(namespace)
    }

    /// Returns whether nothing here changes with time.
    pub(crate) fn is_idle(&self) -> bool {
        self.by_prefix.is_empty() && self.rollouts.is_empty() && self.overflows.is_empty()
    }

    /// Records a report, and returns whether the driver must look at it.
    pub(crate) fn record(
        &mut self,
        namespace: &NamespaceName,
        report: &ConsumerReport,
        has_vote: bool,
        now: Instant,
    ) -> bool {
        let id = (namespace.clone(), report.prefixes.last().cloned().unwrap_or_default());
        let is_awaited = self.is_idle() || (has_vote && self.rollouts.contains_key(&id));
        let rank = hash(&report.name);
        let key = (rank, report.id.clone());
        let consumers = self.by_prefix.get(&id);
        let old = consumers.and_then(|consumers| consumers.get(&key));
        // A node may deliver a release to a request that its consumer has abandoned.
        let order = |report: &ConsumerReport| (report.sequence, report.leaving);
        if old.is_some_and(|old| order(report) < order(&old.report) || (old.has_vote && !has_vote)) {
            return false;
        }

        let of_name = consumers.into_iter().flat_map(|consumers| consumers.range((rank, String::new())..));
        let of_name = of_name.take_while(|((other, _), _)| *other == rank);
        // Any reader can take the name of a voter, and must not be able to speak for it.
        let others = of_name.filter(|(other, it)| **other != key && it.has_vote == has_vote);
        let others = Vec::from_iter(others.map(|(_, it)| it.as_ref()));
        let consumer = Consumer::new(report.clone(), has_vote, old.map(Arc::as_ref), &others, now);
        let freed = old.map_or(0, |old| old.bytes());
        let used = self.bytes.entry(namespace.clone()).or_default();
        let namespace_bytes = *used + consumer.bytes() - freed;
        let total_bytes = self.total_bytes + consumer.bytes() - freed;
        // Half of the memory is reserved for voters, so that other readers cannot make a rollout wait.
        if !has_vote
            && (namespace_bytes > NAMESPACE_REPORTS_BYTES_MAX / 2 || total_bytes > REPORTS_BYTES_MAX / 2)
        {
            return false;
        }
        if namespace_bytes > NAMESPACE_REPORTS_BYTES_MAX || total_bytes > REPORTS_BYTES_MAX {
            // The list is now incomplete, so no step may pass: the unlisted consumer could be the one that fails.
            if self.overflows.insert(id.0, consumer.seen_at + CONSUMER_TTL).is_none() {
                tracing::warn!(%namespace, "too many consumers of config to list; the rollouts of the namespace wait");
            }
            return false;
        }

        *used = namespace_bytes;
        self.total_bytes = total_bytes;
        self.by_prefix.entry(id).or_default().insert(key, Arc::new(consumer));
        is_awaited
    }

    pub(crate) fn forget_silent(&mut self, now: Instant) {
        self.overflows.retain(|_, until| now < *until);
        self.bytes.clear();
        self.by_prefix.retain(|id, consumers| {
            let mut last_seen = BTreeMap::new();
            let is_counted = |it: &&Arc<Consumer>| it.has_vote && !it.report.once;
            for consumer in consumers.values().filter(is_counted).filter(|_| self.rollouts.contains_key(id)) {
                let last = last_seen.entry(consumer.rank).or_insert(consumer.seen_at);
                *last = consumer.seen_at.max(*last);
            }
            consumers.retain(|_, consumer| {
                let is_last = last_seen.get(&consumer.rank) == Some(&consumer.seen_at);
                consumer.silence(self.listens_since, now) < if is_last { DEPARTED_TTL } else { CONSUMER_TTL }
            });
            *self.bytes.entry(id.0.clone()).or_default() +=
                consumers.values().map(|it| it.bytes()).sum::<usize>();
            !consumers.is_empty()
        });
        self.total_bytes = self.bytes.values().sum();
        self.failures.retain(|id, _| self.by_prefix.contains_key(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(id: usize) -> ConsumerReport {
        let mut report = ConsumerReport::default();
        report.id = id.to_string();
        report.name.clone_from(&report.id);
        report.error = Some("x".repeat(1 << 20));
        report
    }

    #[test]
    fn readers_without_a_vote_neither_crowd_out_a_voter_nor_replace_its_report() {
        let namespace = NamespaceName::default_namespace();
        let mut registry = Registry::default();
        let now = Instant::now();
        (1..100).for_each(|id| _ = registry.record(&namespace, &report(id), false, now));
        registry.record(&namespace, &report(0), true, now);
        registry.record(&namespace, &report(0), false, now);
        assert!(registry.overflows.is_empty());
        let listed = registry.of(&(namespace, String::new()));
        assert_eq!(listed.iter().filter(|it| it.has_vote).count(), 1);
    }
}
