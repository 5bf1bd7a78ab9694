//! Paths in the checkout that the tests run in.

use std::path::{Path, PathBuf};

use crate::harness::scratch::tmp_of_running_test;

/// Returns a path relative to the root of the checkout. The directory that cargo names at run time comes first, because a
/// checkout can be moved without a rebuild.
///
/// # Panics
///
/// If a test of plain `cargo test` asks for a script of `.ci`. Those install outside programs, which `make test` must not need.
#[must_use]
pub fn in_checkout(path: &str) -> PathBuf {
    assert!(!(path.starts_with(".ci/") && is_plain_test()), "a test that uses {path} needs #[ignore]");
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
    let root = Path::new(&package).ancestors().find(|folder| folder.join("docs/openapi.json").exists());
    root.expect("the package is in a checkout").join(path)
}

/// Returns whether this process runs the tests that are not ignored. The benchmark also uses the harness, and is no test.
fn is_plain_test() -> bool {
    let is_test = tmp_of_running_test().is_some();
    is_test && !std::env::args().any(|arg| arg == "--ignored" || arg == "--include-ignored")
}
