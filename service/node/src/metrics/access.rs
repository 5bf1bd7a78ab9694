//! What a node counts of those who want to administer it without a valid token.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::auth::Denial;

#[derive(Default)]
pub(super) struct AccessCounters {
    denied: Family<DeniedLabels, Counter>,
}

/// What was wrong with the token.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DeniedLabels {
    token: &'static str,
}

impl DeniedLabels {
    const fn of(denial: Denial) -> Self {
        let token = match denial {
            Denial::NoToken => "missing",
            Denial::WrongToken => "wrong",
        };
        Self { token }
    }
}

impl AccessCounters {
    pub(super) fn register(&self, registry: &mut Registry) {
        for denial in [Denial::NoToken, Denial::WrongToken] {
            // There from the start, so that the first refusal shows as a change.
            drop(self.denied.get_or_create(&DeniedLabels::of(denial)));
        }
        registry.register(
            "admin_requests_denied",
            "Number of admin requests rejected for lack of a valid admin token since process start. `token` \
             is `missing` (none was sent) or `wrong` (it is not a configured token)",
            self.denied.clone(),
        );
    }

    pub(super) fn count(&self, denial: Denial) {
        self.denied.get_or_create(&DeniedLabels::of(denial)).inc();
    }
}
