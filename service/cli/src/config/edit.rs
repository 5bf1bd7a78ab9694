//! `holdfast config edit`: opens a value in the user's editor, and writes it back unless the key changed
//! meanwhile.

use std::io::Write;
use std::path::Path;

use clap::Args;
use holdfast_api::client::{WriteCondition, WriteOptions};
use holdfast_api::config::{ConfigItem, ETag};
use holdfast_api::terminal::printable;
use holdfast_formats::document::DocumentFormat;
use holdfast_formats::leaf;
use holdfast_runtime::exit::{ExitReason, Fatal};
use tempfile::{NamedTempFile, TempPath};

use crate::config::document::DocumentEdit;
use crate::config::item::{describe_key, find, print_written};
use crate::config::secret::ShowSecrets;
use crate::config::{AnyKeyArg, MessageArg, any_key, value};
use crate::descendants::{Descendants, GRACE_DEFAULT};
use crate::output;
use crate::signal::StopSignal;
use crate::target::ClientTarget;

/// The editor to use if neither `VISUAL` nor `EDITOR` is set.
const EDITOR_DEFAULT: &str = "vi";

/// The flags of `holdfast config edit`.
#[derive(Debug, Args)]
pub(super) struct EditArgs {
    /// Key to edit, or a prefix that ends with / to edit its keys as one document
    #[arg(value_name = "KEY", value_parser = key_or_all)]
    key: String,
    /// Format of the document [default: the one that the keys came in where they show it, or else yaml]
    #[arg(long, value_enum, conflicts_with_all = ["content_type", "any_key"])]
    format: Option<DocumentFormat>,
    #[command(flatten)]
    secrets: ShowSecrets,
    /// Save a document without asking on a terminal
    #[arg(long, short)]
    yes: bool,
    /// Media type of the value
    /// [default: the current type, or inferred from the extension of KEY]
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    #[command(flatten)]
    syntax: super::syntax::SyntaxArg,
    #[command(flatten)]
    any: AnyKeyArg,
    #[command(flatten)]
    message: MessageArg,
}

fn key_or_all(text: &str) -> Result<String, String> {
    if text.is_empty() { Ok(String::new()) } else { crate::names::any_key(text) }
}

/// `holdfast config edit`.
pub(super) async fn edit(args: EditArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let EditArgs { key, format, secrets, yes, content_type, any, syntax, message } = args;
    if format.is_some() || key.is_empty() || (key.ends_with('/') && !any.any_key) {
        let message = message.message.as_deref().unwrap_or_default();
        let request = DocumentEdit { prefix: &key, format, secrets, syntax, is_confirmed: yes, message };
        return Box::pin(request.run(target)).await;
    }
    any_key::check_written(&key, any.any_key)?;
    let what = format!("edit {}", describe_key(target, &key));
    let item = find(target, &key, None, None).await.map_err(|error| target.failed(&what, &error))?;
    let before = text_of(target, &what, item.as_ref())?;
    let edit_file = EditFile::new(&key, &before).map_err(|error| temp_file_error(&what, &error))?;
    let is_finished = open_editor(&what, edit_file.path()).await?;
    let after = edit_file.read().map_err(|error| temp_file_error(&what, &error))?;
    let after = without_added_line_end(&before, without_added_mark(&before, after));
    if !is_finished {
        let fatal =
            Fatal::new(ExitReason::Refused, format!("cannot {what}: terminated; nothing was changed"));
        return Err(if after == before.as_bytes() { fatal } else { edit_file.kept(fatal, &key) });
    }
    let same_type = content_type
        .as_deref()
        .is_none_or(|wanted| item.as_ref().is_none_or(|item| item.content_type == wanted));
    if after == before.as_bytes() && same_type {
        return output::done(target.output, &format!("{} unchanged; nothing was written", printable(&key)));
    }
    // A value that no longer has its type is caught by the check of its syntax below.
    let typed =
        item.as_ref().filter(|_| content_type.is_none()).map(|item| leaf::edited(item, after.clone()));
    let (after, content_type) = match typed.filter(leaf::is_typed) {
        Some(typed) => (typed.value.unwrap_or_default(), Some(typed.content_type)),
        None => (after, content_type),
    };
    let content_type = content_type
        .or_else(|| item.as_ref().map(|item| item.content_type.clone()))
        .unwrap_or_else(|| value::media_type([key.as_str()], &after).to_owned());
    // An edit preserves the manager and the session.
    if let Err(fatal) =
        syntax.check(&key, &content_type, &after, async { item.as_ref()?.value.clone() }).await
    {
        return Err(edit_file.kept(fatal, &key));
    }
    let options = match &item {
        None => WriteOptions { condition: WriteCondition::Absent, ..WriteOptions::default() },
        Some(item) => WriteOptions {
            condition: WriteCondition::Revision(ETag(item.mod_revision)),
            managed_by: item.managed_by.clone(),
            session: item.session.clone(),
            ..WriteOptions::default()
        },
    };
    match message
        .client(target.client())
        .put_config(&target.namespace, &key, after, &content_type, &options)
        .await
    {
        Ok(response) => print_written(target, &key, response.value.mod_revision, response.value.created),
        Err(error) => Err(edit_file.kept(target.failed(&what, &error), &key)),
    }
}

/// Returns the value as text, or an empty string for a missing key.
fn text_of(target: &ClientTarget, what: &str, item: Option<&ConfigItem>) -> Result<String, Fatal> {
    let Some(item) = item else { return Ok(String::new()) };
    String::from_utf8(item.value.clone().unwrap_or_default()).map_err(|_| {
        let advice =
            "save it to a file with `holdfast config get`, then write it back with `holdfast config put -f`";
        target.refused(ExitReason::Refused, what, "the value is not UTF-8 text", advice)
    })
}

/// Removes the UTF-8 byte order mark that some editors add to every file they save.
fn without_added_mark(before: &str, after: Vec<u8>) -> Vec<u8> {
    const MARK: &str = "\u{feff}";
    match after.strip_prefix(MARK.as_bytes()) {
        Some(text) if !before.starts_with(MARK) => text.to_vec(),
        Some(_) | None => after,
    }
}

/// Removes the line end that editors add to a value that has none, such as `false` or a host name.
fn without_added_line_end(before: &str, after: Vec<u8>) -> Vec<u8> {
    let line = after.strip_suffix(b"\n").map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let is_added = |line: &&[u8]| !before.is_empty() && !before.contains('\n') && !line.contains(&b'\n');
    line.filter(is_added).map(<[u8]>::to_vec).unwrap_or(after)
}

/// The temporary file that the editor works on, readable only by this user.
pub(super) struct EditFile {
    path: TempPath,
}

impl EditFile {
    /// Creates the file with the key's extension, from which editors choose their syntax highlighting.
    pub(super) fn new(key: &str, text: &str) -> std::io::Result<Self> {
        let suffix = value::extension(key).map(|extension| format!(".{extension}")).unwrap_or_default();
        let mut file: NamedTempFile =
            tempfile::Builder::new().prefix("holdfast-edit-").suffix(&suffix).tempfile()?;
        file.write_all(text.as_bytes())?;
        Ok(Self { path: file.into_temp_path() })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn read(&self) -> std::io::Result<Vec<u8>> {
        // Read by path, because an editor may have replaced the file.
        std::fs::read(&self.path)
    }

    /// Keeps the file, and adds its path and advice to the error.
    fn kept(self, fatal: Fatal, key: &str) -> Fatal {
        self.kept_with(fatal, |path| kept_text(path, key))
    }

    pub(super) fn kept_with(self, mut fatal: Fatal, advice: impl FnOnce(&Path) -> String) -> Fatal {
        match self.path.keep() {
            Ok(path) => fatal.reason.push_str(&advice(&path)),
            Err(error) => {
                fatal.reason.push_str(&format!("\n  cannot save your edit: {}", error.error));
            }
        }
        fatal
    }
}

fn kept_text(path: &Path, key: &str) -> String {
    let path = path.display();
    let key = printable(key);
    format!(
        "\n  your edit is saved in {path}; see the current value with `holdfast config get {key}`, or \
         overwrite it with `holdfast config put {key} -f {path}`"
    )
}

pub(super) fn temp_file_error(what: &str, error: &std::io::Error) -> Fatal {
    Fatal::new(ExitReason::Refused, format!("cannot {what}: temporary file error: {error}"))
}

/// Runs the editor until it exits; false if a signal ended it first, together with all that it started.
///
/// An editor that exits by itself may leave a window or a server running.
pub(super) async fn open_editor(what: &str, path: &Path) -> Result<bool, Fatal> {
    let editor = ["VISUAL", "EDITOR"]
        .into_iter()
        .find_map(|name| std::env::var(name).ok().filter(|editor| !editor.trim().is_empty()));
    let editor = editor.unwrap_or_else(|| EDITOR_DEFAULT.to_owned());
    // The variable is a shell command, as it is for git. `exec` leaves no shell in between, which Ctrl-C would end.
    let mut command = tokio::process::Command::new("/bin/sh");
    command.arg("-c").arg(format!("exec {} \"$@\"", editor.trim())).arg("holdfast").arg(path);
    let mut stop = StopSignal::catch_all()?;
    let status = async {
        let descendants = Descendants::adopt()?;
        let mut child = command.spawn()?;
        tokio::select! {
            // A hangup also reaches the editor, whose failure must not discard the text.
            biased;
            // Ctrl-C is meant for the editor.
            () = stop.received_except_interrupt() => {
                descendants.terminate(GRACE_DEFAULT).await;
                Ok(None)
            }
            status = child.wait() => status.map(Some),
        }
    };
    let not_started = |cause: &str| {
        let reason = format!(
            "cannot {what}: cannot start the editor {editor}: {cause}\n  \
             next:  set VISUAL or EDITOR to an editor command, with quotes around a path that has spaces"
        );
        Err(Fatal::new(ExitReason::Usage, reason))
    };
    match status.await {
        Ok(None) => Ok(false),
        Ok(Some(status)) if status.success() => Ok(true),
        // The shell has these codes for a command that it cannot run.
        Ok(Some(status)) if matches!(status.code(), Some(126 | 127)) => {
            not_started("it is missing or not executable")
        }
        Ok(Some(status)) => {
            let reason = format!("cannot {what}: the editor {editor} failed ({status}); nothing was changed");
            Err(Fatal::new(ExitReason::Refused, reason))
        }
        Err(error) => not_started(&error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_the_extension_of_its_key_and_is_deleted_on_drop() {
        let edit_file = EditFile::new("app/settings.json", "{}").unwrap();
        let path = edit_file.path().to_owned();
        assert_eq!(path.extension().and_then(|extension| extension.to_str()), Some("json"));
        assert_eq!(edit_file.read().unwrap(), b"{}");
        drop(edit_file);
        assert!(!path.exists());
    }

    #[test]
    fn a_file_that_the_editor_replaced_is_read() {
        let edit_file = EditFile::new("app/color", "blue").unwrap();
        let other = NamedTempFile::new().unwrap();
        std::fs::write(other.path(), "red").unwrap();
        std::fs::rename(other.path(), edit_file.path()).unwrap();
        assert_eq!(edit_file.read().unwrap(), b"red");
    }
}
