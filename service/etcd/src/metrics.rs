//! `/metrics` of the etcd port: the node's series under etcd's names, and those of the gRPC server.

use std::time::Duration;

use holdfast_node::service::Service;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use crate::error::{Code, Status};
use crate::format::{Response, text};
use crate::method::{Handler, METHODS, Method};

type Labels<const N: usize> = [(&'static str, &'static str); N];
type ResultLabels = (Labels<3>, [(&'static str, String); 1]);

/// The calls that this node has handled. A stream counts when it opens.
pub(crate) struct CallMetrics {
    /// The successes and the durations of each of [`METHODS`].
    methods: Vec<(Counter, Histogram)>,
    handled: Family<ResultLabels, Counter>,
    durations: Family<Labels<3>, Histogram, fn() -> Histogram>,
    failed_proposals: Counter,
}

fn labels(method: &Method) -> Labels<3> {
    let (service, name) = method.path[1..].split_once('/').unwrap_or_default();
    let kind = match method.handler {
        Handler::Many(_) => "bidi_stream",
        Handler::One(_) if matches!(name, "Observe" | "RangeStream" | "Snapshot") => "server_stream",
        Handler::One(_) => "unary",
    };
    [("grpc_method", name), ("grpc_service", service), ("grpc_type", kind)]
}

impl CallMetrics {
    pub(crate) fn new() -> Self {
        let buckets: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_625, 2.0, 15));
        let handled = Family::<_, Counter>::default();
        let durations = Family::new_with_constructor(buckets);
        let of = |labels| {
            (
                handled.get_or_create_owned(&(labels, [("grpc_code", "OK".to_owned())])),
                durations.get_or_create_owned(&labels),
            )
        };
        Self {
            methods: METHODS.iter().map(labels).map(of).collect(),
            handled,
            durations,
            failed_proposals: Counter::default(),
        }
    }

    pub(crate) fn count(&self, method: &Method, error: Option<&Status>, took: Duration) {
        let Some((_, (successes, durations))) =
            METHODS.iter().zip(&self.methods).find(|(known, _)| std::ptr::eq(*known, method))
        else {
            return;
        };
        // The wait for a lock is not slowness.
        if !matches!(method.path, "/v3lockpb.Lock/Lock" | "/v3electionpb.Election/Campaign") {
            durations.observe(took.as_secs_f64());
        }
        let Some(Status { code, .. }) = error else {
            successes.inc();
            return;
        };
        let labels @ [(_, name), ..] = labels(method);
        self.handled.get_or_create(&(labels, [("grpc_code", format!("{code:?}"))])).inc();
        let may_write =
            matches!(name, "Put" | "DeleteRange" | "Txn" | "Compact" | "LeaseGrant" | "LeaseRevoke");
        self.failed_proposals
            .inc_by(u64::from(may_write && matches!(code, Code::Unavailable | Code::DeadlineExceeded)));
    }

    pub(crate) fn respond(&self, service: &Service) -> Response {
        let mut registry = service.etcd_metrics();
        let mut body = String::new();
        registry.register("grpc_server_handled", "Calls by their result", self.handled.clone());
        registry.register(
            "grpc_server_handling_seconds",
            "Duration of calls, except those that wait for a lock",
            self.durations.clone(),
        );
        registry.register(
            "etcd_server_proposals_failed",
            "Writes of etcd clients that timed out or found no leader",
            self.failed_proposals.clone(),
        );
        prometheus_client::encoding::text::encode(&mut body, &registry)
            .expect("writing to a string cannot fail");
        text(200, "application/openmetrics-text; version=1.0.0; charset=utf-8", body)
    }
}
