//! The key between nodes and the tokens of those who administer: who has none is refused, and both are exchanged while
//! the nodes run.

mod admin_tokens;
mod peer_key;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use holdfast_tests::harness::NodeOptions;

/// How long something that takes seconds may take on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Nodes that are started with a file of secrets.
fn with_file(flag: &str, file: &Path) -> Result<NodeOptions> {
    let file = file.to_str().context("a path in UTF-8")?;
    Ok(NodeOptions { args: vec![flag.to_owned(), file.to_owned()], env: vec![] })
}
