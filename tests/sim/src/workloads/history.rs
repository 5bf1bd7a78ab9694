//! The recorded workload of the process tests. Its checkers need only what the clients saw, so they also cover the model. It
//! validates each response against the OpenAPI document.

use std::time::Duration;

use holdfast_tests::harness::{Workload, WorkloadOptions};
use holdfast_tests::history::{self, Budget, Recording};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::coverage::Goal;
use crate::model::model;
use crate::os::ms;

const PREFIX: &str = "history-";

pub async fn record_history(cluster: &Cluster, stop: CancellationToken) {
    let options = WorkloadOptions {
        seed: rand::random::<u32>().into(),
        config_clients: 2,
        lock_clients: 2,
        scope: PREFIX.to_owned(),
        rounds: u32::MAX,
        pace: ms(400),
        ..WorkloadOptions::default()
    };
    let workload = Workload::new(options, cluster.hosts().map(|host| cluster.url(host)).collect());
    let workload = workload.with_http(cluster.http_builder()).expect("valid settings");
    let history = workload.run(&stop).await.unwrap_or_else(|error| fail!("history", "{error:#}"));
    let recording = Recording { history, ledger: model().locks.ledger(PREFIX), ..Recording::default() };
    let report = history::check(&recording, Budget { steps_max: 200_000, time_max: Duration::from_secs(1) });
    check!("history", report.violations.is_empty(), "{}", report.explain(&recording.history.operations));
    Goal::HistoryChecked.reach_if(report.undecided.is_empty());
}
