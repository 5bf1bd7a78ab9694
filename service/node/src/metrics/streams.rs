//! What a node counts of its streams of events.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::metrics::CopiedCounter;
use crate::watch::{EndKind, Feed, FrameKind};

#[derive(Default)]
pub(super) struct StreamGauges {
    open: Gauge,
    frames: Family<FrameLabels, CopiedCounter>,
    ends: Family<EndLabels, CopiedCounter>,
    pages: CopiedCounter,
}

/// A kind of frame.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FrameLabels {
    kind: &'static str,
}

/// Why streams end.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EndLabels {
    reason: &'static str,
}

impl StreamGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("watch");
        registry.register("streams", "Number of open watch streams", self.open.clone());
        registry.register(
            "frames",
            "Number of frames sent to watch streams since process start. `kind` is `state` (initial state), \
             `change` (the events of one revision), `progress` (progress notification) or `error` (why the \
             stream ends)",
            self.frames.clone(),
        );
        registry.register(
            "ends",
            "Number of watch streams that this node has closed since process start. `reason` is `over` (the \
             watched object has ended or its namespace was deleted), `slow_reader` (slow clients held the \
             memory to catch up), `shutting_down` (the node is stopping), `no_leader` (the node has lost contact with \
             the quorum), `compacted` (a required revision was \
             compacted), `history_changed` (the store has a different history, as after a restore), \
             `failed` (the state could not be read) or `denied` (the credential expired or the right was revoked)",
            self.ends.clone(),
        );
        registry.register(
            "catch_up_pages",
            "Number of pages read from storage for watch streams that were catching up since process start",
            self.pages.clone(),
        );
    }

    pub(super) fn observe(&self, feed: &Feed) {
        self.open.set(i64::try_from(feed.open()).unwrap_or(i64::MAX));
        let counters = feed.counters();
        for kind in FrameKind::ALL {
            self.frames.get_or_create(&FrameLabels { kind: kind.name() }).set(counters.frames(kind));
        }
        for kind in EndKind::ALL {
            self.ends.get_or_create(&EndLabels { reason: kind.name() }).set(counters.ends(kind));
        }
        self.pages.set(counters.pages());
    }
}
