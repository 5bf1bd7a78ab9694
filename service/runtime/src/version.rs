//! The version of this program. Only `main` is compiled with the commit, so that a new commit rebuilds no library.

use std::sync::OnceLock;

static TEXT: OnceLock<String> = OnceLock::new();

/// Sets the commit that the program was built from.
pub fn set_commit(commit: Option<&str>) {
    TEXT.get_or_init(|| format!("{}\ncommit: {}", env!("CARGO_PKG_VERSION"), commit.unwrap_or("unknown")));
}

/// Returns the version, and a line with the commit.
pub fn with_commit() -> &'static str {
    TEXT.get().map_or(env!("CARGO_PKG_VERSION"), String::as_str)
}
