//! The metrics that other parts of the node keep, which each scrape copies. `metrics` has those that the node counts itself.

mod clients;
mod cluster;
mod etcd;
mod process;
mod rollouts;
mod store;

use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;

use crate::metrics::sample::register;
use crate::service::Service;

impl Service {
    /// Returns all metrics as OpenMetrics text. Blocks, because it reads the state.
    pub fn encode_metrics(&self, connections: usize) -> String {
        let metrics = &self.metrics;
        let mut root = Registry::default();
        process::observe(&mut root);
        let registry = root.sub_registry_with_prefix("holdfast");
        cluster::raft(registry, self, &metrics.counters);
        cluster::peers(registry, &metrics.peers);
        cluster::gossip(registry, self, &metrics.gossip);
        store::observe(registry, self, &metrics.counters);
        clients::observe(registry, self, connections);
        rollouts::observe(registry, self);
        metrics.activity.observe(registry);
        register! { registry,
            /// Number of log lines dropped since process start because standard error was blocked, closed or failing
            "log_lines_dropped" => ConstCounter::new(holdfast_runtime::log_queue::dropped_lines()),
        }
        let mut out = String::new();
        text::encode_registry(&mut out, &root)
            .and_then(|()| text::encode(&mut out, &metrics.registry))
            .expect("writing to a string cannot fail");
        out
    }
}
