//! The peer key and admin tokens: callers without them are rejected, and both can be rotated while the nodes run.

mod admin_tokens;
mod peer_key;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use holdfast_tests::harness::NodeOptions;

/// Timeout for steps that take seconds, generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Options that pass a secret file in `flag`.
fn with_file(flag: &str, file: &Path) -> Result<NodeOptions> {
    let file = file.to_str().context("a path in UTF-8")?;
    Ok(NodeOptions { args: vec![flag.to_owned(), file.to_owned()], env: vec![] })
}
