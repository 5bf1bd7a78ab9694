//! The file `STANDBY`, which marks the directory of a standby and has the time up to which its log is complete.

use super::{DataDir, OpenError, read, write};
use crate::record::RecordKind;

const STANDBY: &str = "STANDBY";
const STANDBY_RECORD: RecordKind = RecordKind { what: "standby marker", version: 1 };

impl DataDir {
    /// Checks that the directory has this role. A new one gets it permanently.
    ///
    /// # Errors
    /// [`OpenError::OtherRole`]: a standby is no member and has no vote, and a member's log can have uncommitted entries.
    pub fn assume_role(&mut self, is_standby: bool) -> Result<(), OpenError> {
        match (self.is_standby, is_standby) {
            (false, true) if self.cluster_id().is_none() => self.store_complete_as_of(None)?,
            (found, wanted) if found == wanted => {}
            (was_standby, _) => return Err(OpenError::OtherRole { path: self.root.clone(), was_standby }),
        }
        self.is_standby = is_standby;
        Ok(())
    }

    /// Whether this is the directory of a standby.
    pub const fn is_standby(&self) -> bool {
        self.is_standby
    }

    /// Returns the Unix time in milliseconds before which the log has every acknowledged write of the primary.
    pub fn complete_as_of(&self) -> Result<Option<i64>, OpenError> {
        if !self.is_standby {
            return Ok(None);
        }
        let (_, payload) = read(&self.root, STANDBY, STANDBY_RECORD)?;
        Ok(payload[..].try_into().ok().map(i64::from_le_bytes))
    }

    /// Stores that time. The log must be synced first. Blocks.
    pub fn store_complete_as_of(&self, unix_ms: Option<i64>) -> Result<(), OpenError> {
        let payload = |out: &mut Vec<u8>| out.extend(unix_ms.iter().flat_map(|time| time.to_le_bytes()));
        write(&self.root, STANDBY, &STANDBY_RECORD.seal(STANDBY.as_bytes(), payload))
    }
}

pub(super) fn is_marked(names: &[String]) -> bool {
    names.iter().any(|name| name == STANDBY)
}
