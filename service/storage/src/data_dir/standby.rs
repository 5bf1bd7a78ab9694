//! The file `STANDBY`, which marks the directory of a standby and has what that knows about its primary.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;

use super::{DataDir, LOG, OpenError, io_error, read, write};
use crate::durable;
use crate::record::RecordKind;
use crate::watermark::Watermark;

const STANDBY: &str = "STANDBY";
/// The name of that file once the standby has become a member.
const WAS_STANDBY: &str = "WAS_STANDBY";
const STANDBY_RECORD: RecordKind = RecordKind { what: "standby marker", version: 1 };

/// The file of random bytes from which a standby derives its secrets.
const SEED: &str = "STANDBY_SEED";
const SEED_RECORD: RecordKind = RecordKind { what: "standby seed", version: 1 };

/// The contents of the file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StandbyMarker {
    /// Whether the primary was found to lack committed entries that this log has.
    pub has_diverged: bool,
    /// Whether it follows a successor of the cluster that it was started for.
    pub follows_successor: bool,
    /// Whether a copy was promoted by force since it last found its primary serving.
    pub was_promoted: bool,
    /// Whether the primary has rejected its token since then.
    pub was_denied: bool,
    /// The Unix time in milliseconds before which the log has every acknowledged write of the primary.
    pub complete_as_of: Option<i64>,
}

impl DataDir {
    /// Checks that the directory fits a node with or without `--standby-of`. A new one becomes a standby's with that flag. One
    /// whose standby has become a member stays a member's, because its service still has the flag.
    ///
    /// # Errors
    /// [`OpenError::OtherRole`]: a standby is no member and has no vote, and a member's log can have uncommitted entries.
    pub fn assume_role(&self, has_primary: bool) -> Result<(), OpenError> {
        match (self.is_standby(), has_primary) {
            (false, true) if self.cluster_id().is_none() => {
                self.store_standby_marker(StandbyMarker::default())?;
                self.is_standby.store(true, Ordering::SeqCst);
                Ok(())
            }
            (false, true) if self.was_standby() => Ok(()),
            (found, wanted) if found == wanted => Ok(()),
            (was_standby, _) => Err(OpenError::OtherRole { path: self.root.clone(), was_standby }),
        }
    }

    /// Returns whether it is a member's that began as a standby. Blocks briefly.
    pub fn was_standby(&self) -> bool {
        self.root.join(WAS_STANDBY).exists()
    }

    /// Durably makes this standby's directory a member's. Blocks.
    pub fn become_member(&self) -> Result<(), OpenError> {
        let marker = self.root.join(STANDBY);
        let renamed =
            fs::rename(&marker, self.root.join(WAS_STANDBY)).and_then(|()| durable::sync_dir(&self.root));
        renamed
            .map_err(|source| io_error("move", &marker, source))
            .inspect_err(|error| self.note_failure(error))?;
        self.is_standby.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// Whether this is the directory of a standby.
    pub fn is_standby(&self) -> bool {
        self.is_standby.load(Ordering::SeqCst)
    }

    /// Returns the marker, or the default on a member.
    pub fn standby_marker(&self) -> Result<StandbyMarker, OpenError> {
        if !self.is_standby() {
            return Ok(StandbyMarker::default());
        }
        StandbyMarker::read(&self.root)
    }

    /// Returns the standby's seed. If it has none that is intact, it durably takes the `new` one. Blocks.
    pub fn standby_seed(&self, new: [u8; 32]) -> Result<[u8; 32], OpenError> {
        let stored = match read(&self.root, SEED, SEED_RECORD) {
            Ok((_, payload)) => payload.as_ref().try_into().ok(),
            Err(OpenError::Missing { .. } | OpenError::Damaged { .. }) => None,
            Err(error) => return Err(error),
        };
        if let Some(seed) = stored {
            return Ok(seed);
        }
        write(&self.root, SEED, &SEED_RECORD.seal(SEED.as_bytes(), |out| out.extend(new)))?;
        Ok(new)
    }

    /// Stores the marker. The log must be synced first. Blocks.
    pub fn store_standby_marker(&self, marker: StandbyMarker) -> Result<(), OpenError> {
        marker.write(&self.root)
    }
}

impl StandbyMarker {
    /// Returns whether a data directory has one, even if that directory is too damaged to open.
    pub fn is_in(root: &Path) -> bool {
        root.join(STANDBY).exists()
    }

    /// Forgets up to which time a standby's log is complete. This must precede any loss of its entries.
    pub(super) fn forget_time(root: &Path) -> Result<(), OpenError> {
        if !Self::is_in(root) {
            return Ok(());
        }
        Self { complete_as_of: None, ..Self::read(root)? }.write(root)
    }

    /// Forgets that time unless the watermark can show that the log has lost nothing. This must precede opening the log,
    /// which writes a new watermark.
    pub(super) fn forget_unproven_time(root: &Path) -> Result<(), OpenError> {
        // An unreadable marker claims no time.
        if !Self::read(root).is_ok_and(|marker| marker.complete_as_of.is_some()) {
            return Ok(());
        }
        let log = root.join(LOG);
        let synced =
            Watermark::read(&log).map_err(|source| io_error("read", &Watermark::path(&log), source))?;
        if synced == 0 { Self::forget_time(root) } else { Ok(()) }
    }

    fn read(root: &Path) -> Result<Self, OpenError> {
        let (_, payload) = read(root, STANDBY, STANDBY_RECORD)?;
        let time = payload.get(1..).and_then(|time| time.try_into().ok());
        let flags = payload.first().copied().unwrap_or(0);
        Ok(Self {
            has_diverged: flags & 1 != 0,
            follows_successor: flags & 2 != 0,
            was_promoted: flags & 4 != 0,
            was_denied: flags & 8 != 0,
            complete_as_of: time.map(i64::from_le_bytes),
        })
    }

    fn write(self, root: &Path) -> Result<(), OpenError> {
        let payload = |out: &mut Vec<u8>| {
            let flags = [self.has_diverged, self.follows_successor, self.was_promoted, self.was_denied];
            out.push(flags.into_iter().enumerate().map(|(bit, is_set)| u8::from(is_set) << bit).sum());
            out.extend(self.complete_as_of.iter().flat_map(|time| time.to_le_bytes()));
        };
        write(root, STANDBY, &STANDBY_RECORD.seal(STANDBY.as_bytes(), payload))
    }
}

pub(super) fn is_marked(names: &[String]) -> bool {
    names.iter().any(|name| name == STANDBY)
}

pub(super) fn is_or_was_marked(names: &[String]) -> bool {
    names.iter().any(|name| name == STANDBY || name == WAS_STANDBY)
}
