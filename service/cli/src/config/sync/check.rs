//! Runs the command of `--check`.

use std::ffi::OsString;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use holdfast_api::terminal::printable;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use crate::output;

/// The end of the output that an error quotes.
const QUOTED_CHARS_MAX: usize = 170;

/// Returns the command for a check of `path`. One of plain words needs no shell, which an image may lack.
pub(super) fn command(text: &str, path: &Path) -> Command {
    let is_plain = text.replace("{}", "").chars().all(|c| c.is_alphanumeric() || " /._-:,@+".contains(c));
    let words: Vec<OsString> = if is_plain && !Path::new("/bin/sh").exists() {
        text.split_whitespace().map(|word| word.replace("{}", &path.to_string_lossy()).into()).collect()
    } else {
        vec!["/bin/sh".into(), "-c".into(), text.replace("{}", "\"$HOLDFAST_CHECK_PATH\"").into()]
    };
    let mut command = Command::new(words.first().cloned().unwrap_or_default());
    command.args(words.iter().skip(1)).env("HOLDFAST_CHECK_PATH", path);
    command
}

/// Returns the reason if the check fails.
pub(super) async fn run(command: &mut Command, timeout: Duration) -> Result<(), String> {
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .map_err(|error| format!("cannot run the check: {error}"))?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let Ok(Ok(ended)) = tokio::time::timeout(timeout, child.wait_with_output()).await else {
        let _ = group.map(|group| kill_process_group(group, Signal::KILL));
        return Err("the check did not end within --check-timeout".to_owned());
    };
    if ended.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    text.lines().for_each(|line| output::notice(&printable(line)));
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let start = text.char_indices().nth_back(QUOTED_CHARS_MAX).map_or(0, |(at, _)| at);
    Err(printable(format!("the check failed ({}) {}", ended.status, &text[start..]).trim_end()))
}
