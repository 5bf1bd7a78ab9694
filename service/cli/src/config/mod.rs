//! `holdfast config`: reads and writes config items and their history through the REST API.
//!
//! ```text
//!   item     get, put, rm, list          history  history, diff, rollback        edit     in the user's editor
//!   watch    changes as they happen      archive  the file format of export and import
//!   value    media types and previews of values
//! ```

mod archive;
mod edit;
mod export;
mod history;
mod import;
mod item;
mod value;
mod watch;

use std::process::ExitCode;

pub use archive::VERSION as EXPORT_VERSION;
use clap::{Args, Subcommand};
use holdfast_runtime::exit::Fatal;

use crate::target::ClientTarget;

/// The flags of `holdfast config`.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the value of a key
    ///
    /// The value is printed byte for byte, without a trailing newline. With -o json or -o yaml,
    /// the output also has its media type and revisions.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config get app/settings.json
  holdfast config get app/settings.json --at 812
  holdfast config get app/settings.json -o json | jq .mod_revision"
    )]
    Get(item::GetArgs),
    /// Write the value of a key
    ///
    /// A put also replaces the key's metadata: without --managed-by the key has no manager, and
    /// without --session it is permanent.
    #[command(
        verbatim_doc_comment,
        override_usage = "holdfast config put [OPTIONS] <KEY> <VALUE|--file <FILE>>",
        after_help = "Examples:
  holdfast config put app/color blue
  holdfast config put app/settings.json -f settings.json
  generate | holdfast config put app/settings.json -
  holdfast config put app/color red --if-match 812
  holdfast config put jobs/result done --guard lock=jobs/nightly,token=42"
    )]
    Put(item::PutArgs),
    /// Edit a value in your editor
    ///
    /// Opens the value in $VISUAL or $EDITOR (default: vi) and writes back what you save. If
    /// the key was modified in the meantime, the write is rejected and your edit is saved in a
    /// file. A key that does not exist is created.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config edit app/settings.json
  EDITOR='code --wait' holdfast config edit app/settings.json"
    )]
    Edit(edit::EditArgs),
    /// Delete a key
    ///
    /// Its history is kept until it is compacted. If the key does not exist, prints a warning
    /// and exits with 0, unless --if-match is given. Keys below KEY/ are not deleted.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config rm app/color
  holdfast config rm app/color --if-match 812"
    )]
    Rm(item::RemoveArgs),
    /// List keys
    ///
    /// All keys are read at the same revision.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config list
  holdfast config list app/ --values
  holdfast config list app/ --at 812 -o json | jq -r '.items[].key'"
    )]
    List(item::ListArgs),
    /// Show the versions of a key, newest first
    #[command(after_help = "Examples:
  holdfast config history app/settings.json
  holdfast config history app/settings.json --limit 1 -o json")]
    History(history::HistoryArgs),
    /// Compare two versions of a key
    ///
    /// Exits with 0 if the values are equal and with 1 if they differ.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config diff app/settings.json 812
  holdfast config diff app/settings.json 812 840"
    )]
    Diff(history::DiffArgs),
    /// Restore the value that a key had at an earlier revision
    ///
    /// The old value is written as a new version, so no history is lost. A deleted key is
    /// recreated.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config history app/settings.json
  holdfast config rollback app/settings.json --to 812"
    )]
    Rollback(history::RollbackArgs),
    /// Print changes as they happen, or run a command for each
    ///
    /// The watch resumes across node restarts and leader changes, and delivers every change
    /// exactly once, in order. It runs until interrupted (Ctrl-C).
    ///
    /// With --exec, CMD runs once per change, one at a time and without a shell. It gets the
    /// value on standard input, and these environment variables:
    ///   HOLDFAST_KEY        the key
    ///   HOLDFAST_OP         put, delete or expire
    ///   HOLDFAST_REVISION   the revision of the change
    ///   HOLDFAST_NAMESPACE  the namespace
    ///
    /// If CMD fails, the error is printed and the watch continues, unless --exit-on-error is
    /// given. When the watch ends, CMD and every process that it has started get SIGTERM, and
    /// SIGKILL after --kill-after.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config watch
  holdfast config watch app/ jobs/ -o json
  holdfast config watch app/ --initial --exec -- ./reload.sh --quiet"
    )]
    Watch(watch::WatchArgs),
    /// Export keys and values to standard output as JSON lines
    ///
    /// All keys are read at the same revision. The first line is a header, and each further
    /// line is one key. -o has no effect.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config export > config.ndjson
  holdfast config export app/ --at 812 | gzip > app.ndjson.gz
  holdfast config export -n staging | holdfast config import -n production --dry-run"
    )]
    Export(export::ExportArgs),
    /// Import keys from a file
    ///
    /// The whole file is validated before anything is written. Keys go into the namespace given
    /// by -n, regardless of where they were exported from. A key is written only if it is
    /// missing or its value, media type, manager or session differs. If another client modifies
    /// such a key during the import, the import stops without overwriting it; run it again to
    /// apply the rest.
    ///
    /// You may edit the file and add lines such as `{"key":"app/zone","value":"eu"}`. If you
    /// remove lines, lower `items` in the header, which guards against a truncated file.
    ///
    /// Ephemeral keys are skipped, because their sessions are not exported; use
    /// `--ephemeral permanent` to import them as permanent keys. --prune deletes keys under the
    /// exported prefix that are not in the file, except those of active sessions.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config import config.ndjson --dry-run
  holdfast config import config.ndjson
  gunzip -c app.ndjson.gz | holdfast config import - -n staging --prune"
    )]
    Import(import::ImportArgs),
}

/// Runs the command.
///
/// # Errors
/// [`Fatal`] with the operation, the endpoints and advice.
pub async fn run(args: ConfigArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    match args.command {
        Command::Get(args) => item::get(args, target).await?,
        Command::Put(args) => item::put(args, target).await?,
        Command::Edit(args) => edit::edit(args, target).await?,
        Command::Rm(args) => item::remove(args, target).await?,
        Command::List(args) => item::list(args, target).await?,
        Command::History(args) => history::history(args, target).await?,
        Command::Diff(args) => return history::diff(args, target).await,
        Command::Rollback(args) => history::rollback(args, target).await?,
        Command::Watch(args) => watch::watch(args, target).await?,
        Command::Export(args) => export::export(args, target).await?,
        Command::Import(args) => import::import(args, target).await?,
    }
    Ok(ExitCode::SUCCESS)
}
