//! Paths in the checkout that the tests run in.

use std::path::{Path, PathBuf};

/// Returns a path relative to the root of the checkout. The directory that cargo names at run time comes first, because a
/// checkout can be moved without a rebuild.
#[must_use]
pub fn in_checkout(path: &str) -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
    let root = Path::new(&package).ancestors().find(|folder| folder.join("docs/openapi.json").exists());
    root.expect("the package is in a checkout").join(path)
}
