//! The metrics of authentication and of the token issuers.

use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};

use crate::auth::AuthCounters;

#[derive(Debug)]
pub(super) struct IdentityMetrics(pub(super) Arc<AuthCounters>);

impl Collector for IdentityMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let help = "Number of requests without a valid credential since process start. `reason` is `missing`, \
                 `invalid`, `expired` or `revoked`. In permissive mode these requests are served as anonymous.";
        let metric = &self.0.failures;
        metric.encode(encoder.encode_descriptor(
            "authentication_failures",
            help,
            None,
            metric.metric_type(),
        )?)?;
        let help = "Number of times since process start that this node, as the leader, failed to fetch the signing \
                 keys of the Kubernetes API server or of an OIDC issuer.";
        let metric = &self.0.fetch_failures;
        metric.encode(encoder.encode_descriptor(
            "issuer_fetch_failures",
            help,
            None,
            metric.metric_type(),
        )?)?;
        let help = "1 while the cluster has recorded that the Kubernetes API server is down, so that the outage grace \
                 applies to ServiceAccount tokens; otherwise 0.";
        let metric = &self.0.outage;
        metric.encode(encoder.encode_descriptor("kubernetes_api_outage", help, None, metric.metric_type())?)
    }
}
