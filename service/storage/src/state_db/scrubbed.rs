//! Records that erased values have left the node's files.

use std::io;

use super::StateDb;
use crate::durable;

/// The file with the number of erasures that no file of this node predates. A checkpoint lacks it, so a state that came
/// from a snapshot is rewritten again.
const SCRUBBED: &str = "scrubbed";

impl StateDb {
    /// Returns the number that [`Self::set_scrubbed`] has stored, or 0.
    #[must_use]
    pub fn scrubbed(&self) -> u64 {
        std::fs::read_to_string(self.path().join(SCRUBBED))
            .ok()
            .and_then(|text| durable::number_of(&text))
            .unwrap_or(0)
    }

    /// Records that the values of this many erasures are in no file of the node.
    pub fn set_scrubbed(&self, erasures: u64) -> io::Result<()> {
        durable::replace_file(self.path(), SCRUBBED, durable::numbered(erasures).as_bytes())
    }
}
