//! The file `ACCESS`, which has the access mode of the data. Releases before 0.5.0 neither write nor read it.

use std::path::Path;

use holdfast_runtime::tls::AccessMode;

use super::{OpenError, read, write};
use crate::record::RecordKind;

pub(super) const ACCESS: &str = "ACCESS";
const ACCESS_RECORD: RecordKind = RecordKind { what: "access mode", version: 1 };

/// Returns the mode that a data directory has recorded, if any.
pub fn recorded_access_mode(root: &Path) -> Result<Option<AccessMode>, OpenError> {
    let payload = match read(root, ACCESS, ACCESS_RECORD) {
        Err(OpenError::Missing { .. }) => return Ok(None),
        found => found?.1,
    };
    let unknown = || OpenError::Damaged { path: root.join(ACCESS), reason: "unknown access mode" };
    str::from_utf8(&payload).ok().and_then(AccessMode::named).map(Some).ok_or_else(unknown)
}

/// Durably records the mode of a data directory. Blocks.
pub fn record_access_mode(root: &Path, mode: AccessMode) -> Result<(), OpenError> {
    write(root, ACCESS, &ACCESS_RECORD.seal(ACCESS.as_bytes(), |out| out.extend(mode.as_str().bytes())))
}
