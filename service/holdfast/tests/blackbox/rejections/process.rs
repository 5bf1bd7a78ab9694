//! Runs the binary in a way that must make it exit, and inspects the files that it leaves.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use holdfast_tests::harness::{Addresses, Binary, Polled, PortReservation, poll};
use serde_json::Value;

/// A rejection is immediate; a process that still runs after this has accepted its input.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The exit code and standard error of a process.
#[derive(Debug)]
pub(crate) struct ProcessExit {
    pub(crate) code: Option<i32>,
    pub(crate) stderr: String,
}

impl ProcessExit {
    /// Checks that exactly one JSON log line has this exit code and reason, and returns its message.
    #[track_caller]
    pub(crate) fn rejected(&self, code: i32, exit_reason: &str) -> String {
        assert_eq!(self.code, Some(code), "{exit_reason} expected: {}", self.stderr);
        let reasons: Vec<Value> = self
            .stderr
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .filter(|line: &Value| line["ending"].is_string())
            .collect();
        let [reason] = reasons.as_slice() else {
            panic!("one line with an exit reason expected: {}", self.stderr)
        };
        assert_eq!(
            (&reason["ending"], &reason["exit_code"]),
            (&Value::from(exit_reason), &Value::from(code))
        );
        assert!(!self.stderr.contains("panicked"), "{}", self.stderr);
        reason["message"].as_str().unwrap_or_else(|| panic!("no message: {reason}")).to_owned()
    }
}

/// Four free addresses.
pub(crate) fn addresses() -> Addresses {
    let ports = PortReservation::take(4).and_then(PortReservation::release).expect("free ports");
    Addresses { api: ports[0], peer: ports[1], gossip: ports[2], ops: ports[3] }
}

/// Valid arguments of `holdfast serve`.
pub(crate) fn serve(name: &str, data_dir: &Path, addresses: Addresses) -> Vec<String> {
    let flag = |flag: &str, value: String| [format!("--{flag}"), value];
    let mut args = vec!["serve".to_owned()];
    args.extend(flag("name", name.to_owned()));
    args.extend(flag("data-dir", data_dir.to_str().expect("the path is text").to_owned()));
    args.extend(flag("api-addr", addresses.api.to_string()));
    args.extend(flag("peer-addr", addresses.peer.to_string()));
    args.extend(flag("gossip-addr", addresses.gossip.to_string()));
    args.extend(flag("ops-addr", addresses.ops.to_string()));
    args.extend(flag("log-format", "json".to_owned()));
    args
}

/// Runs the binary until it exits by itself.
pub(crate) async fn run(args: &[String], env: &[(&str, &str)]) -> ProcessExit {
    let binary = Binary::locate().unwrap_or_else(|error| panic!("{error:#}"));
    let mut stderr = tempfile::tempfile().expect("a file for its output");
    let mut command = Command::new(binary.path());
    command.args(args).envs(env.iter().copied()).stdin(Stdio::null()).stdout(Stdio::null());
    command.stderr(stderr.try_clone().expect("a second handle"));
    let mut child = command.spawn().expect("the binary starts");
    let ended = poll("the process to end", TIMEOUT, async || match child.try_wait() {
        Ok(Some(status)) => Polled::Ready(status),
        Ok(None) => Polled::NotYet("it runs".to_owned()),
        Err(error) => Polled::NotYet(error.to_string()),
    });
    let ended = ended.await;
    if ended.is_err() {
        child.kill().expect("it can be killed");
        child.wait().expect("it is reaped");
    }
    let mut bytes = Vec::new();
    std::io::Seek::rewind(&mut stderr).expect("the file can be read again");
    std::io::Read::read_to_end(&mut stderr, &mut bytes).expect("the output is read");
    let stderr = String::from_utf8_lossy(&bytes).into_owned();
    let status = ended.unwrap_or_else(|error| panic!("{args:?}: {error:#}: {stderr}"));
    ProcessExit { code: status.code(), stderr }
}

/// Every path below a directory, with its content if it is a file.
pub(crate) fn tree(root: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut open = vec![root.to_owned()];
    while let Some(dir) = open.pop() {
        for entry in std::fs::read_dir(&dir).expect("the directory is read") {
            let path = entry.expect("an entry").path();
            let name = path.strip_prefix(root).expect("it is below").to_owned();
            if path.is_dir() {
                found.insert(name, None);
                open.push(path);
            } else {
                found.insert(name, Some(std::fs::read(&path).expect("the file is read")));
            }
        }
    }
    found
}

/// Panics with the differing paths if the tree at `root` is not `before`.
#[track_caller]
pub(crate) fn assert_unchanged(before: &BTreeMap<PathBuf, Option<Vec<u8>>>, root: &Path, what: &str) {
    let after = tree(root);
    let names = before.keys().chain(after.keys());
    let differ: Vec<_> = names.filter(|name| before.get(*name) != after.get(*name)).collect();
    assert!(differ.is_empty(), "{what}: the failed start changed {differ:?}");
}
