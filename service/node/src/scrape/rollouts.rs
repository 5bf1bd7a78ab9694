//! The metrics of rollouts and their consumers. Only the leader knows them.

use prometheus_client::registry::Registry;

use crate::metrics::sample::{counters, gauge, register};
use crate::service::Service;

pub(super) fn observe(registry: &mut Registry, service: &Service) {
    let ended = service.rollouts.counters();
    let causes = [("failure", &ended.failures), ("death", &ended.deaths), ("deadline", &ended.deadlines)];
    register! { registry,
        /// Number of config consumers that report to this node; 0 unless it is the leader
        "config_consumers" => gauge(service.rollouts.consumer_count()),
        /// Number of rollouts in progress; 0 unless this node is the leader
        "rollouts" => gauge(service.rollouts.rollout_count()),
        /// Number of rollouts whose last step has passed under this node as the leader since process start
        "rollouts_completed" => ended.completed.clone(),
        /// Number of releases that this node has withdrawn as the leader since process start. `cause` is `failure` (a consumer
        /// reported one), `death` (too many consumers kept going or restarting) or `deadline` (a step took too long)
        "rollouts_withdrawn" => counters(["cause"], causes.map(|(cause, counter)| ([cause], counter.get()))),
    }
}
