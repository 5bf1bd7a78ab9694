//! `holdfast-ledger DIRECTORY`: whether a run of all tests has seen everything that the description of the API has. See
//! [`holdfast_tests::harness::description`].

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
