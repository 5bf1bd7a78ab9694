//! The commands and flags of `kubectl holdfast`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use holdfast_api::duration;

use crate::exit::EXIT_CODES;
use crate::plugin::output::OutputFormat;
use crate::plugin::recover::RecoverArgs;
use crate::plugin::switchover::SwitchoverArgs;

/// Inspect and manage Holdfast clusters on Kubernetes.
///
/// CLUSTER is the name of a HoldfastCluster. It is optional if the namespace has only
/// one. Requests to members go through the API server, as with `kubectl port-forward`,
/// or directly when the plugin runs in a pod.
#[derive(Debug, Parser)]
#[command(
    name = "kubectl-holdfast",
    bin_name = "kubectl holdfast",
    version,
    long_version = holdfast_runtime::version::with_commit(),
    no_binary_name = true,
    verbatim_doc_comment,
    after_long_help = EXIT_CODES
)]
pub(super) struct CommandLine {
    #[command(flatten)]
    pub(super) globals: Globals,
    #[command(subcommand)]
    pub(super) command: PluginCommand,
}

/// The flags that all commands share, accepted before and after the command's name.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(super) struct Globals {
    /// Kubernetes namespace of the cluster [default: the context's namespace]
    #[arg(short, long, value_name = "NS", global = true)]
    pub(super) namespace: Option<String>,
    /// Kubeconfig context to use [default: the current context]
    #[arg(long, value_name = "NAME", global = true)]
    pub(super) context: Option<String>,
    /// Path to the kubeconfig file [default: KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "PATH", global = true)]
    pub(super) kubeconfig: Option<PathBuf>,
    /// Output format: table, json or yaml
    #[arg(
        short,
        long,
        value_name = "FORMAT",
        value_enum,
        default_value_t = OutputFormat::Table,
        hide_possible_values = true,
        global = true
    )]
    pub(super) output: OutputFormat,
    /// Time limit of each request to the members, including its retries, such as 2s or 1m30s.
    /// It does not shorten a backup [default: 15s; 3s for `status`]
    #[arg(long, env = "HOLDFAST_TIMEOUT", value_name = "TIME", value_parser = timeout, global = true)]
    pub(super) timeout: Option<Duration>,
}

fn timeout(text: &str) -> Result<Duration, String> {
    match duration::parse(text) {
        Ok(Duration::ZERO) => Err("the timeout must be greater than zero".to_owned()),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(super) enum PluginCommand {
    /// Show a cluster's members, their health and the evidence for it
    ///
    /// Queries every member. NODE is its Kubernetes node, RAFT the leader's view of it,
    /// GOSSIP the other voters' view, KUBERNETES the state of its pod, and SELF-REPORT its
    /// own response. A member is Down only if all four sources agree. If you lack permission
    /// to query the members, prints a warning and the status last recorded by the operator.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  kubectl holdfast status
  kubectl holdfast status prod -n apps -o json"
    )]
    Status {
        /// Name of the HoldfastCluster [default: the only one in the namespace]
        #[arg(value_name = "CLUSTER")]
        cluster: Option<String>,
    },
    /// Show the operator's next step for a cluster, or what blocks it
    #[command(after_help = "Examples:
  kubectl holdfast why
  kubectl holdfast why prod -o json | jq -r '.blockedBy[].guard'")]
    Why {
        /// Name of the HoldfastCluster [default: the only one in the namespace]
        #[arg(value_name = "CLUSTER")]
        cluster: Option<String>,
    },
    /// List lock holders and waiters, and how long they have held or waited
    #[command(after_help = "Examples:
  kubectl holdfast locks
  kubectl holdfast locks prod --holdfast-namespace payments --prefix jobs/")]
    Locks {
        /// Name of the HoldfastCluster [default: the only one in the namespace]
        #[arg(value_name = "CLUSTER")]
        cluster: Option<String>,
        /// Holdfast namespace of the locks (-n selects the Kubernetes namespace)
        #[arg(long, value_name = "NS", default_value = "default")]
        holdfast_namespace: String,
        /// List only locks whose name starts with this prefix
        #[arg(long, value_name = "PREFIX")]
        prefix: Option<String>,
    },
    /// Forward a local port to the web console, and print its URL
    ///
    /// Runs until Ctrl-C. If the pod stops, the same port is forwarded to another one.
    #[command(after_help = "Examples:
  kubectl holdfast console
  kubectl holdfast console prod -n data --port 8080")]
    Console {
        /// Name of the HoldfastCluster [default: the only one in the namespace]
        #[arg(value_name = "CLUSTER")]
        cluster: Option<String>,
        /// Local port, on 127.0.0.1 [default: any free port]
        #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
        port: u16,
    },
    /// Transfer leadership to another voter
    #[command(after_help = "Examples:
  kubectl holdfast transfer-leader
  kubectl holdfast transfer-leader prod --to prod-2")]
    TransferLeader {
        /// Name of the HoldfastCluster [default: the only one in the namespace]
        #[arg(value_name = "CLUSTER")]
        cluster: Option<String>,
        /// Pod name or node id of the new leader [default: chosen by the current leader]
        #[arg(long, value_name = "POD|ID")]
        to: Option<String>,
    },
    /// Back up a cluster to a local file or to a PVC
    ///
    /// FILE appears only when the backup is complete; `holdfast backup verify FILE` checks it.
    /// With --claim, the operator writes the backup to the PVC and this command waits for it.
    /// To restore from a PVC, set `spec.bootstrap.fromBackup` on a new HoldfastCluster.
    #[command(
        verbatim_doc_comment,
        override_usage = "kubectl holdfast backup [OPTIONS] [CLUSTER] FILE
       kubectl holdfast backup [OPTIONS] [CLUSTER] --claim PVC",
        after_help = "Examples:
  kubectl holdfast backup nightly.backup
  kubectl holdfast backup prod nightly.backup --force
  kubectl holdfast backup prod --claim backups"
    )]
    Backup(PluginBackupArgs),
    /// Rebuild a cluster that has lost its quorum for good
    ///
    /// Shows the survivor with the newest data, or else the newest backup, and what may be
    /// lost. After your confirmation, the operator stops the members, keeps their data, and
    /// starts a new cluster with the same address and credentials. Without a terminal or
    /// --confirm, it changes nothing and exits with 4.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  kubectl holdfast recover prod
  kubectl holdfast recover prod --confirm r5d1f0c9a7b --identity-secret backup-key/key.txt"
    )]
    Recover(RecoverArgs),
    /// Make a standby the successor of its primary
    ///
    /// Run it in the region that is to take over. It shows the checks, sets
    /// `spec.standby.promote` for the present primary, and waits until the new cluster serves.
    /// If a check fails, it changes nothing and exits with 4. It can be repeated.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  kubectl holdfast switchover prod --dry-run
  kubectl holdfast switchover prod
  kubectl holdfast switchover prod --force"
    )]
    Switchover(SwitchoverArgs),
    /// Replace the operator's CA of a secured cluster
    ///
    /// The operator adds a new CA to the trusted ones, switches the members' certificate after
    /// `spec.security.tls.caOverlapHours`, and then removes the old CA. No member restarts.
    /// This command only requests the rotation; `status.security.caRotation` shows its progress.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  kubectl holdfast rotate-ca
  kubectl holdfast rotate-ca prod -n data"
    )]
    RotateCa {
        /// Name of the HoldfastCluster [default: the only one in the namespace]
        #[arg(value_name = "CLUSTER")]
        cluster: Option<String>,
    },
}

/// The arguments of `backup`.
#[derive(Debug, Args)]
pub(super) struct PluginBackupArgs {
    /// Name of the HoldfastCluster [default: the only one in the namespace]
    #[arg(value_name = "CLUSTER")]
    first: Option<String>,
    /// Local file to write
    #[arg(value_name = "FILE")]
    second: Option<String>,
    /// PVC to write to, in the cluster's namespace
    #[arg(long, value_name = "PVC")]
    claim: Option<String>,
    /// Overwrite the file if it exists
    #[arg(long, conflicts_with = "claim")]
    force: bool,
    /// Back up one member's local state; needs no leader, but may miss the latest writes
    #[arg(long, conflicts_with = "claim")]
    stale: bool,
    #[command(flatten)]
    pub(super) encryption: BackupEncryptionArgs,
}

/// The flags that decide whether a backup is encrypted.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct BackupEncryptionArgs {
    /// Encrypt the backup to this age public key; may be repeated
    #[arg(long, value_name = "KEY")]
    pub(super) recipient: Vec<String>,
    /// Write the backup unencrypted, although the cluster encrypts its data
    #[arg(long, conflicts_with = "recipient")]
    pub(super) plaintext: bool,
}

/// The destination of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Destination {
    /// A local file.
    File { path: PathBuf, is_replaced: bool, is_stale: bool },
    /// A PVC.
    Claim(String),
}

impl PluginBackupArgs {
    /// Returns the cluster's name, if given, and the destination. A single argument is the file, unless
    /// `--claim` is set.
    ///
    /// # Errors
    /// A message, if the combination of arguments is invalid.
    pub(super) fn read(self) -> Result<(Option<String>, Destination), &'static str> {
        let Self { first, second, claim, force, stale, encryption: _ } = self;
        let file =
            |path: String| Destination::File { path: path.into(), is_replaced: force, is_stale: stale };
        match (claim, first, second) {
            (None, Some(path), None) => Ok((None, file(path))),
            (None, cluster, Some(path)) => Ok((cluster, file(path))),
            (Some(claim), cluster, None) => Ok((cluster, Destination::Claim(claim))),
            (None, None, None) => Err("specify a FILE, or a PVC with --claim"),
            (Some(_), _, Some(_)) => Err("specify either a FILE or --claim, not both"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use clap::{CommandFactory, Parser};

    use super::{CommandLine, Destination, PluginCommand};
    use crate::plugin::output::OutputFormat;

    fn parsed(line: &str) -> CommandLine {
        CommandLine::try_parse_from(line.split(' ')).unwrap()
    }

    fn backup(line: &str) -> Result<(Option<String>, Destination), &'static str> {
        let PluginCommand::Backup(args) = parsed(line).command else { panic!("{line} is another command") };
        args.read()
    }

    fn built() -> clap::Command {
        let mut command = CommandLine::command();
        command.build();
        command
    }

    #[test]
    fn the_command_line_is_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn every_command_shows_an_example_of_itself_and_explains_every_flag() {
        let command = built();
        for command in command.get_subcommands().filter(|command| command.get_name() != "help") {
            let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(examples.contains(&format!("kubectl holdfast {}", command.get_name())), "{examples}");
            for arg in command.get_arguments() {
                assert!(arg.get_help().is_some(), "{} of {} has no help", arg.get_id(), command.get_name());
            }
        }
    }

    #[test]
    fn help_fits_a_terminal_and_names_the_plugin() {
        let command = built();
        for mut command in std::iter::once(command.clone()).chain(command.get_subcommands().cloned()) {
            let help = command.render_long_help().to_string();
            let longest = help.lines().max_by_key(|line| line.chars().count()).unwrap_or_default();
            assert!(longest.chars().count() <= 110, "{longest}");
            assert!(help.contains("Usage: kubectl holdfast"), "{help}");
        }
    }

    #[test]
    fn the_kubernetes_and_holdfast_namespaces_are_separate_flags() {
        for line in [
            "-n apps locks prod --holdfast-namespace payments",
            "locks -n apps --holdfast-namespace payments prod",
        ] {
            let parsed = parsed(line);
            assert_eq!(parsed.globals.namespace.as_deref(), Some("apps"));
            let PluginCommand::Locks { cluster, holdfast_namespace, prefix } = parsed.command else {
                panic!("{line}")
            };
            assert_eq!((cluster.as_deref(), &*holdfast_namespace, prefix), (Some("prod"), "payments", None));
        }
    }

    #[test]
    fn global_flags_are_accepted_before_and_after_the_command() {
        for line in ["--context a --kubeconfig b -o yaml status", "status -o yaml --kubeconfig b --context a"]
        {
            let globals = parsed(line).globals;
            assert_eq!(globals.context.as_deref(), Some("a"));
            assert_eq!(globals.kubeconfig, Some(PathBuf::from("b")));
            assert_eq!(globals.output, OutputFormat::Yaml);
        }
    }

    #[test]
    fn the_timeout_is_a_positive_duration() {
        assert_eq!(
            parsed("locks --timeout 1m30s").globals.timeout.map(|timeout| timeout.as_secs()),
            Some(90)
        );
        for line in ["locks --timeout 0s", "locks --timeout 5"] {
            assert!(CommandLine::try_parse_from(line.split(' ')).is_err(), "{line}");
        }
    }

    #[test]
    fn a_backup_goes_to_a_local_file_or_a_pvc() {
        let file = |is_replaced, is_stale| Destination::File { path: "x".into(), is_replaced, is_stale };
        let prod = || Some("prod".to_owned());
        let claim = || Destination::Claim("backups".to_owned());
        assert_eq!(backup("backup x"), Ok((None, file(false, false))));
        assert_eq!(backup("backup prod x --force"), Ok((prod(), file(true, false))));
        assert_eq!(backup("backup --stale prod x"), Ok((prod(), file(false, true))));
        assert_eq!(backup("backup --claim backups"), Ok((None, claim())));
        assert_eq!(backup("backup prod --claim backups"), Ok((prod(), claim())));
        assert_eq!(backup("backup prod --force x"), Ok((prod(), file(true, false))));
        assert!(backup("backup").is_err());
        assert!(backup("backup prod x --claim backups").is_err());
        for line in ["backup a b c", "backup --force --claim backups", "backup x --plaintext --recipient a"] {
            assert!(CommandLine::try_parse_from(line.split(' ')).is_err(), "{line}");
        }
    }
}
