//! Chains of errors.

use std::error::Error;

/// Returns the innermost cause of an error, such as "Connection refused", or the error itself if it has no cause.
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, root_cause)
}
