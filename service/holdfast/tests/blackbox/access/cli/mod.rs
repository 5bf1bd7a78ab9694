//! The command line and the client library against a secure cluster.

mod connection;
mod policy;
mod refused_config;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Cluster, Shell};

const NEGATIVE: i32 = 1;
const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const UNAVAILABLE: i32 = 5;
const DENIED: i32 = 6;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn text_of(path: &Path) -> Result<&str> {
    path.to_str().context("a path in UTF-8")
}

fn shell_with(cluster: &Cluster, token: &str) -> Result<Shell> {
    Ok(cluster.shell()?.with_env("HOLDFAST_TOKEN", token))
}

/// Fails unless `text` has all the parts.
fn contains(text: &str, parts: &[&str]) -> Result<()> {
    ensure!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in: {text}");
    Ok(())
}
