//! The commands that need the code of a node.
//!
//! ```text
//!   dev, serve                       run nodes in this process
//!   init                             writes the files of a secured cluster
//!   backup                           is a client, but verifies the rows that it receives
//!   restore, recover, repair, prune  work on a data directory, offline
//!   openapi                          prints the OpenAPI document
//! ```

mod backup;
mod banner;
mod dev;
pub(super) mod formats;
mod init;
mod new_cluster;
mod prune;
mod recover;
mod repair;
mod restore;
mod secure_files;
mod serve;

use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use holdfast_cli::output;
use holdfast_cli::run::{finish, no_runtime, run_client_command};
use holdfast_cli::target::GlobalArgs;
use holdfast_config::ServeArgs;
use holdfast_runtime::exit::Fatal;
use holdfast_runtime::scheduling::node_runtime;

use self::backup::BackupArgs;
use self::dev::DevArgs;
use self::init::InitArgs;
use self::prune::PruneArgs;
use self::recover::RecoverArgs;
use self::repair::RepairArgs;
use self::restore::RestoreArgs;

/// The time that blocking tasks get to finish at shutdown.
const BLOCKING_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Back up a running cluster to a file or a bucket
    ///
    /// The backup contains every write that was acknowledged before it started, and writes
    /// continue while it runs. FILE appears only once the backup is complete and verified. It
    /// is encrypted only with --recipient; a cluster that encrypts its data needs that or
    /// --plaintext. Only its owner can read a file.
    ///
    /// An s3:// URL uses AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION. For a store
    /// other than Amazon S3, set AWS_ENDPOINT_URL, and AWS_CA_BUNDLE if it has a private CA.
    ///
    /// Requires an admin token if the nodes are configured with one. In a secure cluster, the
    /// role backup is enough.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast backup nightly.backup
  holdfast backup s3://backups/prod/ --keep 14 --recipient \"$(age-keygen -y key.txt)\"
  holdfast backup - | ssh archive 'cat > nightly.backup'
  holdfast backup verify nightly.backup"
    )]
    Backup(BackupArgs),
    /// Restore a backup into the data directory of a new cluster's first node
    ///
    /// Works offline. Keys are restored with their revisions and history. All sessions end,
    /// along with their claims and ephemeral keys, so no lock is held afterwards. No revision
    /// or fencing token is issued twice, except with --move if the old cluster has gone on.
    /// Static tokens are suspended until `holdfast access token resume`.
    /// It refuses while the old cluster runs, and grants no lock until the old leases have run out.
    ///
    /// Start the node with `holdfast serve`, then start the other nodes on empty data
    /// directories and add them with `holdfast cluster add --wait`.
    #[command(verbatim_doc_comment)]
    Restore(RestoreArgs),
    /// Make a new cluster from a surviving member of one that has lost its quorum for good
    ///
    /// Stop all members first: it refuses while the cluster runs.
    /// Without --cluster-id, it reports how new the data is.
    /// Run it with that flag on the member with the newest data, and with --set-aside on each of
    /// the others. The old data is kept in PATH.before-restore-N.
    ///
    /// Like a restore, it ends all sessions and raises the fencing tokens. Unlike one, it keeps
    /// a member's static tokens valid.
    #[command(verbatim_doc_comment)]
    Recover(RecoverArgs),
    /// Give up an incomplete or lost end of the log that keeps a stopped node from starting
    ///
    /// After a power failure, a node cuts off an incomplete last write by itself. If it cannot
    /// rule out that the write was acknowledged, or if synced writes are missing, it exits with
    /// code 14 instead. This command reports what would be lost, and accepts that only with --force.
    ///
    /// A repair can lose acknowledged writes. If the other members have a quorum, replace the
    /// member instead.
    #[command(verbatim_doc_comment)]
    Repair(RepairArgs),
    /// List or delete the earlier data that a restore, a recovery or a switch has kept
    Prune(PruneArgs),
    /// Run a local development cluster in one process
    ///
    /// Prints the address of each node and example requests, then runs until Ctrl-C.
    #[command(after_help = "Examples:
  holdfast dev
  holdfast dev --secure
  holdfast dev --nodes 1 --data-dir .holdfast")]
    Dev(DevArgs),
    /// Create the secrets and the settings of a secured cluster on hosts
    ///
    /// Writes a CA, a certificate for all hosts, the keys and the admin token, with node.yaml
    /// for `holdfast serve --config` and client.env for the administrator's shell.
    ///
    /// Run it again to add a host, or to renew the certificate in the last 30 days of its year.
    /// It then replaces only the certificate, which keeps its earlier names.
    #[command(verbatim_doc_comment)]
    Init(InitArgs),
    /// Run one node
    ///
    /// The node runs until it receives SIGTERM or SIGINT; a leader transfers leadership before
    /// it stops. On an empty data directory it waits for `holdfast cluster bootstrap` or
    /// `holdfast cluster add`.
    ///
    /// Every flag can also be set by an environment variable or in the --config file. A flag
    /// overrides the variable, which overrides the file. The --found-* flags are bootstrap
    /// settings: they are replicated to all members and cannot be changed later.
    #[command(verbatim_doc_comment, after_help = serve::EXAMPLE, after_long_help = serve::notes())]
    Serve(Box<ServeArgs>),
    /// Print the OpenAPI 3.1 document of the REST API
    ///
    /// Every node serves the same document at /openapi.json.
    #[command(after_help = "Example:
  holdfast openapi > openapi.json")]
    Openapi,
}

pub(super) fn run(command: Command, globals: GlobalArgs) -> ExitCode {
    match command {
        Command::Openapi => finish(output::bytes(holdfast_rest::openapi_document().as_bytes())),
        Command::Backup(BackupArgs { command: Some(command), .. }) => finish(command.run()),
        Command::Backup(args) => run_client_command(globals, async |target| backup::run(args, &target).await),
        Command::Restore(args) => finish(restore::run(args)),
        Command::Recover(args) => finish(recover::run(&args)),
        Command::Init(args) => finish(init::run(&args)),
        Command::Prune(args) => finish(prune::run(&args)),
        Command::Repair(args) => finish(repair::run(&args)),
        Command::Dev(args) => serve_until_end(dev::run(args), Fatal::report_as_text),
        Command::Serve(args) => serve_until_end(serve::run(*args), Fatal::report),
    }
}

/// Runs a command that has databases open.
fn serve_until_end(
    command: impl Future<Output = Result<(), Fatal>>,
    report: impl FnOnce(&Fatal) -> ExitCode,
) -> ExitCode {
    let outcome = node_runtime().map_err(|error| no_runtime(&error)).and_then(|runtime| {
        let outcome = runtime.block_on(holdfast_runtime::exit::supervise(Box::pin(command)));
        // Database work must finish before the process exits, because RocksDB crashes if it is used during
        // its own teardown.
        runtime.shutdown_timeout(BLOCKING_SHUTDOWN_TIMEOUT);
        outcome
    });
    let Err(fatal) = outcome else {
        crate::telemetry::flush();
        return ExitCode::SUCCESS;
    };
    report(&fatal)
}
