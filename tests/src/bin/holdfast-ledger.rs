//! `holdfast-ledger DIRECTORY`: checks that a full test run saw every response in the OpenAPI document, and no other.
//! See [`holdfast_tests::harness::openapi`].

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use holdfast_tests::harness::openapi;

fn main() -> Result<ExitCode> {
    let directory = std::env::args_os().nth(1).context("missing argument: the coverage directory")?;
    let (count, wrong) = openapi::report(Path::new(&directory))?;
    let mut out = std::io::stdout().lock();
    for line in &wrong {
        writeln!(out, "{line}")?;
    }
    writeln!(out, "OpenAPI coverage: {count} documented responses; {} problems", wrong.len())?;
    Ok(if wrong.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
