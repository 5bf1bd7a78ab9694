//! The metric of audit lines that were not written.

use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};

use crate::audit::AuditCounters;

#[derive(Debug)]
pub(super) struct AuditMetrics(pub(super) Arc<AuditCounters>);

impl Collector for AuditMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let counter = &self.0.dropped;
        let help = "Number of audit log lines dropped since process start because the audit file or standard \
                    output was blocked, too slow or failing.";
        counter.encode(encoder.encode_descriptor("audit_lines_dropped", help, None, counter.metric_type())?)
    }
}
