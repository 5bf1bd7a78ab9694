//! Metrics of certificates and TLS handshakes. A node without TLS has no samples of them.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_runtime::tls::Tls;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

pub(super) fn register(registry: &mut Registry, tls: Option<&Tls>) {
    registry.register_collector(Box::new(TlsMetrics(tls.cloned())));
}

#[derive(Debug)]
struct TlsMetrics(Option<Tls>);

impl Collector for TlsMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let tls = self.0.as_ref();
        let counter = |count: &AtomicU64| ConstCounter::new(count.load(Ordering::Relaxed));

        let help = "Unix time at which a certificate expires. `certificate` is `node` (the one that this node \
                    serves) or `ca` (the trusted CA that it leads to). Reported only in the secure modes.";
        let mut expiry = encoder.encode_descriptor(
            "tls_certificate_expiry_timestamp",
            help,
            Some(&Unit::Seconds),
            MetricType::Gauge,
        )?;
        if let Some(tls) = tls {
            for (certificate, at) in [("node", tls.certificate().not_after), ("ca", tls.issuer_expiry())] {
                ConstGauge::new(at.as_second())
                    .encode(expiry.encode_family(&[("certificate", certificate)])?)?;
            }
        }

        let help = "1 while a certificate, key or CA file is unusable and its previous contents stay in use, \
                    otherwise 0. Reported only in the secure modes.";
        let outdated = encoder.encode_descriptor("tls_reload_failed", help, None, MetricType::Gauge)?;
        if let Some(tls) = tls {
            ConstGauge::new(i64::from(tls.is_outdated())).encode(outdated)?;
        }

        let help = "Number of incoming TLS handshakes that failed or timed out since process start. `port` is \
                    `api` or `peer`; `peer` includes rejected plaintext connections. Reported only in the \
                    secure modes.";
        let mut failures =
            encoder.encode_descriptor("tls_handshake_failures", help, None, MetricType::Counter)?;
        if let Some(counters) = tls.map(Tls::counters) {
            for (port, count) in [("api", &counters.api_failures), ("peer", &counters.peer_failures)] {
                counter(count).encode(failures.encode_family(&[("port", port)])?)?;
            }
        }

        let help = "Number of API connections limited since process start because their IP address had too many \
                    that were not authenticated yet. Reported only in the secure modes.";
        let rejected = encoder.encode_descriptor(
            "unidentified_connections_rejected",
            help,
            None,
            MetricType::Counter,
        )?;
        tls.map_or(Ok(()), |tls| counter(&tls.counters().unidentified_rejected).encode(rejected))
    }
}
