//! Runs the commands of `--check` and `--health`.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use holdfast_api::terminal::printable;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};

use crate::output;

/// The end of the output that an error quotes.
const QUOTED_CHARS_MAX: usize = 170;
/// The time by which the signal of a shutdown may reach a command before it reaches the sync.
const SHUTDOWN_LAG_MAX: Duration = Duration::from_secs(1);

/// Returns the command for a check of `path`. One of plain words needs no shell, which an image may lack.
pub(super) fn command(text: &str, path: &Path) -> Command {
    let unquoted = text.replace("'{}'", "{}").replace("\"{}\"", "{}");
    let is_plain = unquoted.replace("{}", "").chars().all(|c| c.is_alphanumeric() || " /._-:,@+".contains(c));
    let words: Vec<OsString> = if is_plain && !Path::new("/bin/sh").exists() {
        unquoted.split_whitespace().map(|word| word.replace("{}", &path.to_string_lossy()).into()).collect()
    } else {
        vec!["/bin/sh".into(), "-c".into(), with_path_variable(text).into()]
    };
    let mut command = Command::new(words.first().cloned().unwrap_or_default());
    command.args(words.iter().skip(1)).env("HOLDFAST_CHECK_PATH", path);
    command
}

/// Replaces each `{}` by the variable with the path, in the form that the quotes around it need.
fn with_path_variable(text: &str) -> String {
    let mut script = String::new();
    let mut quote = None;
    // The quotes outside each `(`, because those in `"$(…)"` start anew.
    let mut outer = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        if c == '{' && chars.next_if_eq(&'}').is_some() {
            script.extend(quote);
            script.push_str("\"$HOLDFAST_CHECK_PATH\"");
            script.extend(quote);
            continue;
        }
        script.push(c);
        match (c, quote) {
            ('\\', None | Some('"')) => script.extend(chars.next()),
            ('\'' | '"', None) => quote = Some(c),
            ('(', None) => outer.push(None),
            ('(', Some('"')) if script.ends_with("$(") => outer.push(quote.take()),
            (')', None) => quote = outer.pop().flatten(),
            _ if quote == Some(c) => quote = None,
            _ => {}
        }
    }
    script
}

pub(super) fn group_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

pub(super) fn signal_group(group: Option<Pid>, signal: Signal) {
    // It may have ended.
    let _ = group.map(|group| kill_process_group(group, signal));
}

/// Delays the verdict on a command that a signal has ended, so that a shutdown can cancel it.
///
/// systemd signals every process of a service, and that says nothing about the config.
pub(super) async fn allow_for_shutdown(status: ExitStatus) {
    // A shell reports the signal N of its own command as 128 + N.
    if status.signal().is_some() || status.code().is_some_and(|code| code > 128) {
        tokio::time::sleep(SHUTDOWN_LAG_MAX).await;
    }
}

/// Returns the reason if the check fails. If this is cancelled, it sends `on_cancel` to the processes of the check.
pub(super) async fn run(command: &mut Command, on_cancel: impl FnOnce() -> Signal) -> Result<(), String> {
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .map_err(|error| format!("cannot run the check: {error}"))?;
    let running = scopeguard::guard(group_of(&child), |group| signal_group(group, on_cancel()));
    let ended =
        child.wait_with_output().await.map_err(|error| format!("cannot wait for the check: {error}"))?;
    scopeguard::ScopeGuard::into_inner(running);
    if ended.status.success() {
        return Ok(());
    }
    allow_for_shutdown(ended.status).await;
    let text = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    text.lines().for_each(|line| output::notice(&printable(line)));
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let start = text.char_indices().nth_back(QUOTED_CHARS_MAX).map_or(0, |(at, _)| at);
    Err(printable(format!("the check failed ({}) {}", ended.status, &text[start..]).trim_end()))
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn the_path_is_one_word_within_any_quotes() {
        let path = "/a  b'\"$x*";
        for word in ["{}", "'{}'", "\"{}\"", "\"$(printf %s '{}')\"", "\"$(printf %s {})\"", "''{}\"\""] {
            let printed = super::command(&format!("printf '<%s>' \\' \"'\" {word}"), path.as_ref())
                .output()
                .await
                .unwrap();
            assert_eq!(String::from_utf8_lossy(&printed.stdout), format!("<'><'><{path}>"), "{word}");
        }
    }
}
