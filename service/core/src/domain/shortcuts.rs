//! Caches that let the machine apply an entry to an aged store without a scan. They are derived from the tables, and never
//! affect a result: debug builds also scan, and compare.

use std::collections::BTreeMap;

use crate::SessionId;

/// The sessions whose oldest tombstones are remembered. Beyond that, all are forgotten.
const SESSIONS_MAX: usize = 256;

/// A batch takes them from its machine and returns them at its end, so one that fails leaves none.
#[derive(Debug, Default)]
pub(crate) struct Shortcuts {
    /// The first rows of a live session in the index of claim tombstones, the oldest last.
    tombstones: BTreeMap<SessionId, Vec<Vec<u8>>>,
}

/// A copy of a machine starts without them.
impl Clone for Shortcuts {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Shortcuts {
    /// Returns the remembered tombstones of a session.
    pub(crate) fn tombstones_of(&mut self, id: &SessionId) -> &mut Vec<Vec<u8>> {
        if self.tombstones.len() > SESSIONS_MAX {
            self.tombstones.clear();
        }
        self.tombstones.entry(id.clone()).or_default()
    }

    /// Forgets an ended session, whose id may be used again some day.
    pub(crate) fn forget_session(&mut self, id: &SessionId) {
        self.tombstones.remove(id);
    }
}
