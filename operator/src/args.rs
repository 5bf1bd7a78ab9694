//! The command line. One binary is the operator, the kubectl plugin, and the command of a backup Job.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;

use clap::{Args, Parser, Subcommand};
use holdfast_crds::cluster::{ImageSpec, PullPolicy};

use crate::cluster::build::NetworkRules;
use crate::telemetry::LogFormat;

/// The program name by which `kubectl` finds the plugin.
const PLUGIN: &str = "kubectl-holdfast";

/// The role in which the binary was invoked.
#[derive(Debug)]
pub enum Called {
    Operator(Box<RunArgs>),
    /// `kubectl holdfast`, with its arguments.
    Plugin(Vec<OsString>),
    /// `take-backup`, with its arguments.
    Backup(Vec<OsString>),
}

/// Kubernetes operator for Holdfast clusters.
///
/// Runs one cluster per HoldfastCluster: bootstraps, scales and upgrades it, and replaces
/// lost members. Use `kubectl holdfast` to inspect a cluster and the operator's plan.
#[derive(Debug, Parser)]
#[command(name = "holdfast-operator", version, long_version = holdfast_runtime::version::with_commit(), verbatim_doc_comment)]
struct OperatorCli {
    #[command(subcommand)]
    command: OperatorCommand,
}

#[derive(Debug, Subcommand)]
enum OperatorCommand {
    /// Run the operator until it receives SIGTERM or SIGINT
    Run(Box<RunArgs>),
    /// Run the kubectl plugin (same as invoking this binary as `kubectl-holdfast`)
    #[command(disable_help_flag = true)]
    Kubectl(PassedArgs),
    /// Write a backup of a cluster to a volume or a bucket (run by the Job of a HoldfastBackup)
    #[command(disable_help_flag = true)]
    TakeBackup(PassedArgs),
}

/// Arguments passed through to the subcommand's own parser.
#[derive(Debug, Args)]
struct PassedArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENTS")]
    arguments: Vec<OsString>,
}

/// The flags of `holdfast-operator run`.
#[derive(Debug, Clone, Args)]
pub struct RunArgs {
    /// Namespaces to watch [default: all]
    #[arg(long, env = "HOLDFAST_OPERATOR_NAMESPACES", value_name = "NS[,NS]", value_delimiter = ',')]
    namespaces: Vec<String>,
    /// Id of this installation, recorded as the owner of its clusters [default: NAMESPACE/holdfast-operator]
    #[arg(long, env = "HOLDFAST_OPERATOR_ID", value_name = "ID")]
    id: Option<String>,
    /// Default image repository for members; also used for backup Jobs
    #[arg(long, env = "HOLDFAST_IMAGE_REPOSITORY", value_name = "REPOSITORY")]
    image_repository: Option<String>,
    /// Default image tag
    #[arg(long, env = "HOLDFAST_IMAGE_TAG", value_name = "TAG")]
    image_tag: Option<String>,
    /// Default image digest; takes precedence over the tag
    #[arg(long, env = "HOLDFAST_IMAGE_DIGEST", value_name = "DIGEST")]
    image_digest: Option<String>,
    /// Default image pull policy: Always, IfNotPresent or Never
    #[arg(long, env = "HOLDFAST_IMAGE_PULL_POLICY", value_name = "POLICY", value_parser = pull_policy)]
    image_pull_policy: Option<MaybeEmpty<PullPolicy>>,
    /// Namespace of this operator replica [default: from the pod or the kubeconfig]
    #[arg(long, env = "POD_NAMESPACE", value_name = "NS")]
    pod_namespace: Option<String>,
    /// Name of this operator replica, used for leader election and in events [default: random]
    #[arg(long, env = "POD_NAME", value_name = "NAME")]
    pod_name: Option<String>,
    /// Listen address for health checks and metrics (plain HTTP)
    #[arg(long, env = "HOLDFAST_OPERATOR_ADDR", value_name = "IP:PORT", default_value = "0.0.0.0:8080")]
    pub(crate) addr: SocketAddr,
    /// Name of the Lease used for leader election among operator replicas
    #[arg(long, env = "HOLDFAST_OPERATOR_LEASE", value_name = "NAME", default_value = "holdfast-operator")]
    pub(crate) lease: String,
    /// ConfigMap in the operator's namespace whose cluster.yaml key holds a HoldfastCluster to apply
    #[arg(long, env = "HOLDFAST_OPERATOR_FIRST_CLUSTER", value_name = "NAME")]
    first_cluster: Option<String>,
    /// Give each cluster a NetworkPolicy with these rules: `{"ingress": [RULE], "clusters": {"NAMESPACE/NAME": [RULE]}}`
    #[arg(long, env = "HOLDFAST_OPERATOR_NETWORK_POLICY", value_name = "JSON")]
    pub(crate) network_policy: Option<NetworkRules>,
    /// Log level: error, warn, info, debug or trace, or a filter such as info,holdfast_operator=debug
    #[arg(
        long,
        env = "HOLDFAST_LOG_LEVEL",
        value_name = "LEVEL",
        default_value = "info",
        value_parser = holdfast_api::log_level::parse
    )]
    pub(crate) log_level: String,
    /// Log format
    #[arg(long, env = "HOLDFAST_LOG_FORMAT", value_name = "FORMAT", value_enum, default_value_t = LogFormat::Text)]
    pub(crate) log_format: LogFormat,
}

/// A flag value that a Helm chart may leave empty.
#[derive(Debug, Clone, Copy)]
struct MaybeEmpty<T>(Option<T>);

fn pull_policy(text: &str) -> Result<MaybeEmpty<PullPolicy>, String> {
    match text {
        "" => Ok(MaybeEmpty(None)),
        "Always" => Ok(MaybeEmpty(Some(PullPolicy::Always))),
        "IfNotPresent" => Ok(MaybeEmpty(Some(PullPolicy::IfNotPresent))),
        "Never" => Ok(MaybeEmpty(Some(PullPolicy::Never))),
        _ => Err("expected Always, IfNotPresent or Never".to_owned()),
    }
}

/// Treats an empty value as unset, because Helm charts pass unset values that way.
fn non_empty(text: Option<&String>) -> Option<String> {
    text.filter(|text| !text.is_empty()).cloned()
}

/// Parses the command line, whose first argument is the program name. Exits the process when clap does, as
/// after `--help`.
#[must_use]
pub fn called(arguments: Vec<OsString>) -> Called {
    let name = arguments.first().and_then(|program| Path::new(program).file_name());
    if name.is_some_and(|name| name == PLUGIN) {
        return Called::Plugin(arguments.into_iter().skip(1).collect());
    }
    match OperatorCli::parse_from(arguments).command {
        OperatorCommand::Run(args) => Called::Operator(args),
        OperatorCommand::Kubectl(passed) => Called::Plugin(passed.arguments),
        OperatorCommand::TakeBackup(passed) => Called::Backup(passed.arguments),
    }
}

impl RunArgs {
    /// The namespaces to watch. Empty means all.
    pub(crate) fn namespaces(&self) -> Vec<String> {
        let names = self.namespaces.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
        names.map(ToOwned::to_owned).collect()
    }

    /// The default image of members.
    pub(crate) fn image(&self) -> ImageSpec {
        ImageSpec {
            repository: non_empty(self.image_repository.as_ref()),
            tag: non_empty(self.image_tag.as_ref()),
            digest: non_empty(self.image_digest.as_ref()),
            pull_policy: self.image_pull_policy.and_then(|policy| policy.0),
            pull_secrets: Vec::new(),
        }
    }

    /// The namespace of this replica: the flag, or else the Kubernetes client's default.
    pub(crate) fn namespace(&self, client_default: &str) -> String {
        non_empty(self.pod_namespace.as_ref()).unwrap_or_else(|| client_default.to_owned())
    }

    /// The name of this replica. A restarted container keeps its pod's name, so it need not wait for its own
    /// Lease to expire.
    pub(crate) fn name(&self) -> String {
        non_empty(self.pod_name.as_ref()).unwrap_or_else(|| format!("{:016x}", rand::random::<u64>()))
    }

    /// The ID of this installation.
    pub(crate) fn id(&self, namespace: &str) -> String {
        non_empty(self.id.as_ref()).unwrap_or_else(|| format!("{namespace}/holdfast-operator"))
    }

    /// The name of the ConfigMap that holds the first cluster.
    pub(crate) fn first_cluster(&self) -> Option<String> {
        non_empty(self.first_cluster.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::CommandFactory;
    use holdfast_crds::cluster::PullPolicy;

    use super::{Called, OperatorCli, called};

    fn call(line: &[&str]) -> Called {
        called(line.iter().map(OsString::from).collect())
    }

    #[test]
    fn the_command_line_is_consistent() {
        OperatorCli::command().debug_assert();
    }

    #[test]
    fn the_program_name_selects_the_plugin() {
        let expected = ["status", "prod", "--help"].map(OsString::from);
        for line in [
            ["/usr/local/bin/kubectl-holdfast", "status", "prod", "--help"].as_slice(),
            &["holdfast-operator", "kubectl", "status", "prod", "--help"],
        ] {
            let Called::Plugin(arguments) = call(line) else { panic!("{line:?}") };
            assert_eq!(arguments, expected, "{line:?}");
        }
    }

    #[test]
    fn a_backup_gets_its_own_flags() {
        let Called::Backup(arguments) = call(&["holdfast-operator", "take-backup", "--to", "/backup"]) else {
            panic!("it is another command");
        };
        assert_eq!(arguments, ["--to", "/backup"].map(OsString::from));
    }

    #[test]
    fn an_empty_flag_value_counts_as_unset() {
        let line = [
            "holdfast-operator",
            "run",
            "--namespaces=",
            "--image-repository=example/holdfast",
            "--image-tag=1.2.3",
            "--image-digest=",
            "--image-pull-policy=Never",
            "--id=",
            "--first-cluster=",
        ];
        let Called::Operator(args) = call(&line) else { panic!("it is another command") };
        assert!(args.namespaces().is_empty());
        let image = args.image();
        assert_eq!((image.tag.as_deref(), image.digest), (Some("1.2.3"), None));
        assert_eq!(image.pull_policy, Some(PullPolicy::Never));
        assert_eq!(args.id("apps"), "apps/holdfast-operator");
        assert_eq!(args.first_cluster(), None);
    }
}
