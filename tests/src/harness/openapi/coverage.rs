//! Coverage of the OpenAPI document: which combinations of route, status and error code the tests received.
//!
//! Each test process appends to its own file, and [`report`] merges the files after the run.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::Path;
use std::sync::{LazyLock, Mutex, PoisonError};

use anyhow::{Context, Result};

use crate::harness::openapi::operations::document;

/// Names the directory of the coverage files. If it is unset nothing is written, so a subset of the tests can run
/// alone.
const DIRECTORY_ENV: &str = "HOLDFAST_LEDGER";
/// Starts the line of a response that violates the document.
const VIOLATION_PREFIX: &str = "! ";

/// A response, as one line of a coverage file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CoveredResponse {
    /// The method and the path of the route.
    pub(super) route: String,
    /// The status.
    pub(super) status: u16,
    /// The error code; empty for a success.
    pub(super) code: String,
}

impl fmt::Display for CoveredResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { route, status, code } = self;
        let blank = if code.is_empty() { "" } else { " " };
        write!(f, "{route} {status}{blank}{code}")
    }
}

/// This process's coverage file and the lines written to it.
struct CoverageLog {
    file: Option<File>,
    lines: BTreeSet<String>,
}

static LOG: LazyLock<Mutex<CoverageLog>> = LazyLock::new(|| {
    let file = std::env::var_os(DIRECTORY_ENV).map(|directory| {
        let path = Path::new(&directory).join(std::process::id().to_string());
        let file = OpenOptions::new().create(true).append(true).open(&path);
        file.unwrap_or_else(|error| panic!("open the coverage log {}: {error}", path.display()))
    });
    Mutex::new(CoverageLog { file, lines: BTreeSet::new() })
});

/// Records a valid response.
pub(super) fn record(seen: &CoveredResponse) {
    write(seen.to_string());
}

/// Records an invalid response, so that the run fails even if no test awaits the task that panics on it.
pub(super) fn record_violation(violation: &str) {
    write(format!("{VIOLATION_PREFIX}{violation}"));
}

fn write(line: String) {
    let mut log = LOG.lock().unwrap_or_else(PoisonError::into_inner);
    if log.lines.contains(&line) {
        return;
    }
    if let Some(file) = &mut log.file {
        file.write_all(format!("{line}\n").as_bytes()).expect("append to the coverage log");
    }
    log.lines.insert(line);
}

/// Reads the coverage files of a run. Returns the number of documented responses, and a line for each problem.
pub fn report(directory: &Path) -> Result<(usize, Vec<String>)> {
    let mut seen = BTreeSet::new();
    for file in std::fs::read_dir(directory).with_context(|| format!("read {}", directory.display()))? {
        seen.extend(std::fs::read_to_string(file?.path())?.lines().map(str::to_owned));
    }
    let expected = expected();
    let never = expected.difference(&seen).map(|line| format!("never seen: {line}"));
    let wrong = seen.iter().filter_map(|line| line.strip_prefix(VIOLATION_PREFIX));
    Ok((expected.len(), never.chain(wrong.map(|line| format!("not described: {line}"))).collect()))
}

/// One line for every documented response.
fn expected() -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for operation in &document().operations {
        for (status, response) in &operation.responses {
            let plain = response.codes.is_empty().then(String::new);
            for code in response.codes.iter().cloned().chain(plain) {
                lines.insert(CoveredResponse { route: operation.name(), status: *status, code }.to_string());
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::{expected, report};

    #[test]
    fn uncovered_and_undocumented_responses_are_both_reported() {
        let directory = tempfile::tempdir().unwrap();
        let mut lines: Vec<String> = expected().into_iter().collect();
        let missing = lines.pop().unwrap();
        let (one, other) = lines.split_at(lines.len() / 2);
        std::fs::write(directory.path().join("1"), one.join("\n") + "\n").unwrap();
        std::fs::write(directory.path().join("2"), other.join("\n") + "\n! GET /x answered 418: no\n")
            .unwrap();
        let (count, wrong) = report(directory.path()).unwrap();
        assert_eq!(count, lines.len() + 1);
        assert_eq!(
            wrong,
            [format!("never seen: {missing}"), "not described: GET /x answered 418: no".to_owned()]
        );
        std::fs::write(directory.path().join("2"), other.join("\n") + "\n" + &missing).unwrap();
        assert_eq!(report(directory.path()).unwrap().1, Vec::<String>::new());
    }
}
