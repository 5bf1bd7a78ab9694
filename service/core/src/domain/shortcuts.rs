//! Caches that let the machine apply an entry to an aged store without a scan. They are derived from the tables, and never
//! affect a result: debug builds also scan, and compare.

use std::collections::{BTreeMap, VecDeque};

use crate::{Revision, SessionId};

/// The memory for the revisions of keys. Beyond it, all are forgotten.
const VERSIONS_BYTES_MAX: usize = 24 << 20;
/// The memory of a key besides its name and its revisions.
const KEY_BYTES: usize = 96;
/// The sessions whose oldest tombstones are remembered. Beyond that, all are forgotten.
const SESSIONS_MAX: usize = 256;

/// A batch takes them from its machine and returns them at its end, so one that fails leaves none.
#[derive(Debug, Default)]
pub(crate) struct Shortcuts {
    /// By the checksum of a key's row: that row, and the revisions of its latest versions, without a gap.
    versions: BTreeMap<u32, (Vec<u8>, VecDeque<Revision>)>,
    versions_bytes: usize,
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
    /// Records that the version `new` of a key follows `old`. Returns the version that is no longer among the newest
    /// `kept`, and the one after it, if both are known.
    pub(crate) fn add_version(
        &mut self,
        row: &[u8],
        [old, new]: [Revision; 2],
        kept: u64,
    ) -> Option<[Revision; 2]> {
        if self.versions_bytes > VERSIONS_BYTES_MAX {
            self.versions.clear();
            self.versions_bytes = 0;
        }
        let (known, revisions) = self.versions.entry(crc32c::crc32c(row)).or_default();
        let capacity = revisions.capacity();
        if known != row || revisions.back() != Some(&old) {
            self.versions_bytes += if known == row { 0 } else { KEY_BYTES + row.len() };
            row.clone_into(known);
            revisions.clear();
            revisions.push_back(old);
        }
        revisions.push_back(new);
        self.versions_bytes += (revisions.capacity() - capacity) * size_of::<Revision>();
        if revisions.len() as u64 <= kept {
            None
        } else {
            Some([revisions.pop_front()?, *revisions.front()?])
        }
    }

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
