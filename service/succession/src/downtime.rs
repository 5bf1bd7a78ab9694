//! The time for which a node was down, in which a successor may have begun to serve.

use std::time::Duration;

use holdfast_core::domain::{Replacement, Succession};
use holdfast_restore::RECORDED_MS_MIN;
use holdfast_storage::data_dir::DataDir;

/// The time for which a node that has served before was down.
pub struct Downtime(Option<Duration>);

impl Downtime {
    /// Reads it before the node writes to its log. Returns `None` at a first start. Blocks briefly.
    pub fn of(data: &DataDir) -> Option<Self> {
        let has_served = data.identity().cluster_id.is_some() && data.restored().is_ok_and(|it| it.is_none());
        has_served.then(|| Self(data.log_idle_time()))
    }

    /// Returns whether a rival may have begun to grant locks in it. A successor has a quiet period, but a revived predecessor has none.
    pub fn admits_rival(&self, succession: &Succession) -> bool {
        self.0.is_none_or(|idle| Duration::from_millis(RECORDED_MS_MIN) <= idle)
            || succession.predecessors.iter().any(|old| old.replacement != Replacement::Planned)
    }
}
