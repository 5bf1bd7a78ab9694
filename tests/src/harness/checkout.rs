//! Paths in the checkout that the tests run in.

use std::path::{Path, PathBuf};

/// Returns a path relative to the root of the checkout. A cached test binary may have been built in another checkout, so the
/// directory that cargo names at run time comes first.
#[must_use]
pub fn in_checkout(path: &str) -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
    Path::new(&package).parent().expect("the package is in a folder of the root").join(path)
}
