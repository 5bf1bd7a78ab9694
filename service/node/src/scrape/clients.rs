//! The metrics of admission and of watches.

use holdfast_watch::{EndKind, FrameKind};
use prometheus_client::registry::Registry;

use crate::metrics::sample::{gauge, gauges, register};
use crate::service::{Limit, Service};

pub(super) fn observe(registry: &mut Registry, service: &Service, connections: usize) {
    let admission = &service.admission;
    let watches = service.feed.counters();
    register! { registry,
        /// Number of open REST API connections
        "http_connections" => gauge(connections),
        /// Number of requests that are waiting for capacity, for a lock, for the rest of their body or for a leader
        "http_requests_waiting" => gauge(admission.waiting()),
        /// Bytes of large request bodies (over 8 KiB) that are being received or processed
        "http_request_bytes" => gauge(admission.body_bytes()),
        /// Bytes of large responses (over 8 KiB) that clients have not read yet
        "http_answer_bytes" => gauge(admission.response_bytes()),
        /// Number of requests rejected by an admission limit since process start. `scarce` is the limit: `places` (concurrent
        /// requests), `waits` (waiting requests), `bodies` (request bytes), `answers` (response bytes), `connections` (open
        /// connections) or `backups` (concurrent backups)
        "http_requests_refused" => gauges(["scarce"], Limit::ALL.map(|limit| ([limit.label()], admission.rejected(limit)))),
        /// Number of writes that had to wait for the write rate of their account since process start. The log names the account
        "quota_waits" => admission.quota_waits.clone(),
        /// Total time for which writes have waited for the write rate of their account since process start
        "quota_wait_seconds" => admission.quota_wait_seconds.clone(),
        /// Unix time at which the first of the static tokens expires that clients have presented to this node since process start,
        /// or 0 if there is none. `holdfast cluster health` names it from 14 days before
        "token_expiry_timestamp_seconds" => gauge(service.auth.first_token_expiry().unwrap_or(0)),
        /// 1 while the cluster has recorded that the Kubernetes API server is down, so that the outage grace applies to
        /// ServiceAccount tokens; otherwise 0
        "kubernetes_api_outage" => gauge(service.auth.kubernetes_keys().is_some_and(|keys| keys.outage_since.is_some())),
        /// Number of requests on this node that are waiting for a lock
        "lock_waiting_requests" => gauge(service.waits.count()),
        /// Number of open watch streams
        "watch_streams" => gauge(service.feed.open()),
        /// Number of frames sent to watch streams since process start. `kind` is `state` (initial state), `change` (the events of
        /// one revision), `progress` (progress notification) or `error` (why the stream ends)
        "watch_frames" => gauges(["kind"], FrameKind::ALL.map(|kind| ([kind.name()], watches.frames(kind)))),
        /// Number of watch streams that this node has closed since process start. `reason` is `over` (the watched object has
        /// ended or its namespace was deleted), `slow_reader` (slow clients held the memory to catch up), `shutting_down` (the
        /// node is stopping), `no_leader` (the node has lost contact with the quorum), `compacted` (a required revision was
        /// compacted), `history_changed` (the store has a different history, as after a restore), `failed` (the state could not
        /// be read) or `denied` (the credential expired or the right was revoked)
        "watch_ends" => gauges(["reason"], EndKind::ALL.map(|kind| ([kind.name()], watches.ends(kind)))),
        /// Number of pages read from storage for watch streams that were catching up since process start
        "watch_catch_up_pages" => gauge(watches.pages()),
    }
}
