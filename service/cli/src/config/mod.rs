//! `holdfast config`: reads and writes config items and their history through the REST API.
//!
//! ```text
//!   item     get, put, rm, list          history  history, diff, rollback        edit     in the user's editor
//!   watch    changes as they happen      document a prefix in the user's editor
//!   prefix   rm, history, diff and rollback with --prefix                        schema   JSON Schemas
//!   sync     a directory that follows a prefix        exec     keys as environment variables
//!   value    previews of values                        any_key  keys that are not paths
//!   source   layers and releases for export, sync and exec        release  releases and rollouts
//!   variables  the variables of keys, and those that a key must not set
//! ```

mod any_key;
mod compare;
mod document;
mod edit;
mod exec;
mod export;
mod history;
mod import;
mod item;
mod prefix;
mod release;
pub(crate) mod retention;
mod schema;
mod secret;
mod source;
mod sync;
mod syntax;
mod value;
mod variables;
mod watch;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use holdfast_api::client::Client;
pub use holdfast_formats::archive::VERSION as EXPORT_VERSION;
use holdfast_runtime::exit::Fatal;
use holdfast_types::limits;

use crate::target::ClientTarget;

/// The flags of `holdfast config`.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    #[command(subcommand)]
    command: Command,
}

/// A flag of every write.
#[derive(Debug, Args)]
struct MessageArg {
    /// Message that `config history` shows with the change
    #[arg(short, long, value_name = "TEXT", value_parser = message)]
    message: Option<String>,
}

/// A flag of every write that names its keys.
#[derive(Debug, Args)]
struct AnyKeyArg {
    /// Accept a key that is not a path, such as /registry/pods
    #[arg(long)]
    any_key: bool,
}

impl MessageArg {
    /// Returns a client whose writes record the message.
    fn client(&self, client: &Client) -> Client {
        client.with_message(self.message.as_deref().unwrap_or_default())
    }
}

fn message(text: &str) -> Result<String, String> {
    if text.len() > limits::MESSAGE_BYTES_MAX {
        return Err(format!("a message can have at most {} bytes", limits::MESSAGE_BYTES_MAX));
    }
    Ok(text.to_owned())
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
    /// without --session or --ttl it is permanent.
    #[command(
        verbatim_doc_comment,
        override_usage = "holdfast config put [OPTIONS] <KEY> <VALUE|--file <FILE>>",
        after_help = "Examples:
  holdfast config put app/color blue
  holdfast config put app/settings.json -f settings.json
  generate | holdfast config put app/settings.json -
  holdfast config put app/color red --if-match 812 -m 'Match the new logo'
  holdfast config put app/maintenance on --ttl 10m
  holdfast config put jobs/result done --guard lock=jobs/nightly,token=42"
    )]
    Put(item::PutArgs),
    /// Edit a value, or all keys of a prefix as one document, in your editor
    ///
    /// Opens the value in $VISUAL or $EDITOR (a shell command; default: vi) and writes back what you save. If
    /// the key was modified in the meantime, the write is rejected and your edit is saved in a
    /// file. A key that does not exist is created.
    ///
    /// For a prefix, it shows the changed lines, and writes only the changed keys, as one revision.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config edit app/ -m 'Raise the timeout'
  holdfast config edit app/settings.json
  EDITOR='code --wait' holdfast config edit app/settings.json"
    )]
    Edit(edit::EditArgs),
    /// Delete a key, or all keys with a prefix
    ///
    /// Its history is kept until it is compacted. If the key does not exist, prints a warning
    /// and exits with 0, unless --if-match is given. Keys below KEY/ are not deleted.
    ///
    /// With --prefix, all keys that start with KEY are deleted atomically, in one revision.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config rm app/color
  holdfast config rm app/color --if-match 812
  holdfast config rm --prefix app/ --dry-run"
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
    /// Show the changes of a key or a prefix, newest first, with caller and message
    #[command(after_help = "Examples:
  holdfast config history app/settings.json
  holdfast config history app/settings.json --limit 1 -o json
  holdfast config history --prefix app/")]
    History(history::HistoryArgs),
    /// Compare a key or a prefix at two revisions, or two prefixes
    ///
    /// Exits with 0 if the values are equal and with 1 if they differ.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config diff app/settings.json 812
  holdfast config diff app/settings.json 812 840
  holdfast config diff --prefix app/ 812
  holdfast config diff staging/ app/"
    )]
    Diff(history::DiffArgs),
    /// Restore a key or a prefix to an earlier revision
    ///
    /// The old value is written as a new version, so no history is lost. A deleted key is
    /// recreated.
    ///
    /// With --prefix, all keys that start with KEY are restored atomically, in one revision, and
    /// those that did not exist yet are deleted. Ephemeral and managed keys are skipped.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config history app/settings.json
  holdfast config rollback app/settings.json --to 812
  holdfast config rollback --prefix app/ --to 812 -m 'Undo release 1.4'"
    )]
    Rollback(history::RollbackArgs),
    /// Erase the earlier values of a key or prefix for good
    ///
    /// They leave the history and later backups at once, and each member then rewrites its files.
    /// `holdfast cluster health` warns while a member fails to do that.
    /// Current values stay, so delete or replace a secret first. Their folder, and those above it,
    /// can no longer be listed, watched or rolled back from before the last of them was replaced.
    /// In a secure cluster, this requires the role owner.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config erase db/password
  holdfast config erase --prefix /registry/secrets/"
    )]
    Erase(retention::EraseArgs),
    /// Show or change how much history is kept
    ///
    /// A change also applies to the existing history. In a secure cluster, it requires the role
    /// owner, or admin with --cluster.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config retention
  holdfast config retention -n jobs --versions 5 --age 1h --bytes 64MiB
  holdfast config retention --cluster --etcd-compact free"
    )]
    Retention(retention::RetentionArgs),
    /// Manage the JSON Schemas that the values below a prefix must fit
    Schema(schema::SchemaArgs),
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
  holdfast config watch --key app/color
  holdfast config watch app/ --initial --exec -- ./reload.sh --quiet"
    )]
    Watch(watch::WatchArgs),
    /// Export keys and values as JSON lines, a config file, a ConfigMap or a directory
    ///
    /// All keys are read at the same revision. In the default format, the first line is a header,
    /// and each further line is one key with its metadata. -o has no effect.
    ///
    /// The other formats hold the keys below PREFIX/, without that prefix. If the format cannot
    /// hold one of the keys or values, nothing is written.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config export > config.ndjson
  holdfast config export app/ --at 812 | gzip > app.ndjson.gz
  holdfast config export app/ --format yaml
  holdfast config export app/ --format directory --to conf
  holdfast config export -n staging | holdfast config import -n production --dry-run"
    )]
    Export(export::ExportArgs),
    /// Import keys from a file or a directory
    ///
    /// Nested maps become keys joined by /, a scalar is stored as it is written, and a list becomes
    /// one JSON value. The whole input is validated first, and only the keys that differ are
    /// written: up to 10,000 changes and 3 MiB as one revision, and more only with --batches. If
    /// another client modifies one of the keys meanwhile, the import stops without overwriting it;
    /// run it again.
    ///
    /// The output of `holdfast config export` also restores media types and managers, in the
    /// namespace given by -n. You may add lines such as `{"key":"app/zone","value":"eu"}` to it. If
    /// you remove lines, lower `items` in the header, which guards against a truncated file.
    ///
    /// Ephemeral keys are skipped, because their sessions are not exported; use
    /// `--ephemeral permanent` to import them as permanent keys. --prune never deletes the keys of
    /// active sessions.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast config import app.yaml --prefix app/ --dry-run
  holdfast config import conf/ --prefix app/ --prune -m 'Release 1.4'
  kubectl get configmap app -o yaml | holdfast config import --prefix app/
  gunzip -c app.ndjson.gz | holdfast config import - -n staging --prune"
    )]
    Import(import::ImportArgs),
    /// Copy the keys that differ from one prefix to another, as one revision
    #[command(after_help = "Example:\n  holdfast config promote staging/ app/ --dry-run")]
    Promote(import::PromoteArgs),
    /// Deliver config in named releases, step by step
    ///
    /// A release is an immutable copy of one or more prefixes, for consumers with --released. In a secure cluster, changes require
    /// the verb publish or the role owner.
    #[command(subcommand)]
    Release(release::Command),
    /// Manage the prefixes whose values the console, diffs and histories mask
    #[command(subcommand)]
    Secret(secret::Command),
    /// Keep a directory equal to some prefixes, or to their release
    ///
    /// Each key becomes a file. All files are replaced at once, by switching the link DIR/..data as
    /// the kubelet does, so they are always those of one revision. While the cluster is unavailable,
    /// the files stay and the command retries. It runs until interrupted (Ctrl-C), and never changes
    /// a file in DIR that it did not create.
    ///
    /// CMD runs without a shell, with HOLDFAST_REVISION and HOLDFAST_NAMESPACE set. If it fails, the
    /// error is printed and the sync continues; with --once, the exit code is 1.
    #[command(
        verbatim_doc_comment,
        override_usage = "holdfast config sync [OPTIONS] <PREFIX>... <DIR> [-- <CMD>...]",
        after_help = "Examples:
  holdfast config sync base/ app/ /etc/app --file app.yaml --check 'server --verify {}'
  holdfast config sync app/ /etc/app --once
  holdfast config sync app/ /etc/app --exec -- systemctl reload app
  holdfast config sync web/ /etc/web --process nginx"
    )]
    Sync(sync::SyncArgs),
    /// Run a command with the keys of a prefix as environment variables
    ///
    /// A variable's name is the key without PREFIX, in upper case, with _ for every character that
    /// is not a letter or a digit: app/db/host becomes DB_HOST. The keys are read once, at one
    /// revision, and override inherited variables. One that controls the program, such as PATH or
    /// LD_PRELOAD, needs --allow.
    ///
    /// CMD receives the signals and sets the exit code. It replaces this process, or with
    /// --released or --name is its child. The exit code is
    /// 126 if CMD cannot be executed, and 127 if it is not found.
    #[command(
        verbatim_doc_comment,
        after_help = "Example:
  holdfast config exec app/ -- ./server --port 8080"
    )]
    Exec(exec::ExecArgs),
}

/// Runs the command.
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
        Command::Erase(args) => retention::erase(args, target).await?,
        Command::Retention(args) => retention::retention(args, target).await?,
        Command::Schema(args) => schema::run(args, target).await?,
        Command::Watch(args) => return watch::watch(args, target).await,
        Command::Export(args) => export::export(args, target).await?,
        Command::Import(args) => Box::pin(import::import(args, target)).await?,
        Command::Promote(args) => Box::pin(import::promote(args, target)).await?,
        Command::Release(command) => return Box::pin(release::run(command, target)).await,
        Command::Secret(command) => secret::run(command, target).await?,
        Command::Sync(args) => return Box::pin(sync::sync(args, target)).await,
        Command::Exec(args) => return exec::exec(args, target).await,
    }
    Ok(ExitCode::SUCCESS)
}
