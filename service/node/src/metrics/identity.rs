//! The metrics of authentication and of the token issuers.

use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};

use crate::auth::AuthCounters;

#[derive(Debug)]
pub(super) struct IdentityMetrics(pub(super) Arc<AuthCounters>);

impl Collector for IdentityMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let metrics: [(&str, &str, &dyn EncodeMetric); 3] = [
            (
                "authentication_failures",
                "Number of requests without a valid credential since process start. `reason` is `missing`, \
                 `invalid`, `expired` or `revoked`. In permissive mode these requests are served as anonymous.",
                &self.0.failures,
            ),
            (
                "issuer_fetch_failures",
                "Number of times since process start that this node, as the leader, failed to fetch the signing \
                 keys of the Kubernetes API server or of an OIDC issuer.",
                &self.0.fetch_failures,
            ),
            (
                "kubernetes_api_outage",
                "1 while the cluster has recorded that the Kubernetes API server is down, so that the outage grace \
                 applies to ServiceAccount tokens; otherwise 0.",
                &self.0.outage,
            ),
        ];
        metrics.into_iter().try_for_each(|(name, help, metric)| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        })
    }
}
