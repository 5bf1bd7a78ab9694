//! The command line of the binary.
//!
//! The client commands are in `holdfast-cli`, and the global flags configure them. Those in `server` need the code of a node, and the
//! feature `server`. `manual` describes the command line itself.

mod manual;
#[cfg(feature = "server")]
mod server;

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use holdfast_cli::gossip_sim::GossipSimArgs;
use holdfast_cli::run::finish;
use holdfast_cli::target::GlobalArgs;
use holdfast_cli::{commands, failure, gossip_sim, lock_run};

use crate::cli::manual::{CompletionsArgs, ManArgs};

/// A distributed lock and config service.
///
/// Holdfast serves locks with fencing tokens and configuration values over REST. A cluster
/// replicates them with Raft and loses no data when a minority of its nodes is lost.
///
/// The client commands (lock, config, elect, session, namespace, access, whoami, can-i,
/// cluster and backup) connect to the nodes given by --endpoint. In a Kubernetes pod, they
/// use the cluster's volume at /var/run/secrets/holdfast.dev, or at HOLDFAST_POD_DIR. They
/// print tables, or the REST API response with -o json or -o yaml. Data goes to standard
/// output, everything else to standard error.
///
/// To try them, start a local cluster with `holdfast dev`. Every command shows examples
/// with --help. The usual synonyms work too: ls for list, set for put, show for get, log for
/// history, and rm, del, delete or remove for each other and for end.
#[derive(Debug, Parser)]
#[command(
    name = "holdfast",
    version,
    long_version = long_version(),
    verbatim_doc_comment,
    after_long_help = failure::exit_codes()
)]
struct Cli {
    #[command(flatten)]
    globals: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Client(Box<commands::Command>),
    #[cfg(feature = "server")]
    #[command(flatten)]
    Server(server::Command),
    /// Print a shell completion script
    Completions(CompletionsArgs),
    /// Print a man page, or write all man pages to a directory
    Man(ManArgs),
    /// Measure gossip propagation and failure detection in simulated clusters
    ///
    /// Runs the gossip code of real nodes on a simulated network, so it needs no cluster.
    /// Prints Markdown tables, and draws a chart with --svg. The failure detection table is
    /// omitted when --mode or --fanout is given.
    #[command(after_help = "Examples:
  holdfast gossip-sim
  holdfast gossip-sim --nodes 100 --loss 20 --svg spread.svg
  holdfast gossip-sim --mode rumors --fanout 4 --seed 7")]
    GossipSim(GossipSimArgs),
}

/// The commands that contact no cluster. Giving one of them a global flag is an error.
const LOCAL_COMMANDS: [&str; 13] = [
    "dev",
    "init",
    "serve",
    "backup verify",
    "backup list",
    "restore",
    "recover",
    "repair",
    "prune",
    "completions",
    "man",
    "gossip-sim",
    "openapi",
];
/// The commands that work on the whole cluster. They accept a namespace, so that a shell alias can set one,
/// but their help omits it.
const CLUSTER_WIDE_COMMANDS: [&str; 6] = ["session", "namespace", "whoami", "cluster", "backup", "standby"];

/// Words that mean the same. A subcommand with one of these names also answers to the others.
const SYNONYMS: [&[&str]; 5] = [
    &["list", "ls"],
    &["put", "set"],
    &["get", "show"],
    &["history", "log"],
    &["rm", "del", "delete", "remove", "end"],
];

/// Runs the command that the arguments name.
#[must_use]
pub fn run() -> ExitCode {
    #[cfg(feature = "server")]
    if let Some(exit) = holdfast_node::run_schema_worker() {
        return exit;
    }
    if let Some(exit) = lock_run::run_hidden() {
        return exit;
    }
    let command = command();
    let matches = command.clone().try_get_matches().unwrap_or_else(|error| {
        // Without a URL, `backup list` writes a file of that name. No argument can match the new name.
        let without_list = change(command.clone(), "backup list", &|list| list.name("\0"));
        without_list.try_get_matches().unwrap_or_else(|_| error.exit())
    });
    reject_unused_globals(command, &matches);
    let Cli { globals, command } = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match command {
        #[cfg(feature = "server")]
        Command::Server(command) => server::run(command, globals),
        Command::Completions(args) => finish(manual::completions(&args, Cli::command())),
        Command::Man(args) => finish(manual::man(&args, self::command())),
        Command::GossipSim(args) => finish(gossip_sim::run(&args)),
        Command::Client(command) => commands::run(*command, globals),
    }
}

#[cfg(feature = "server")]
use self::server::formats::version_and_formats as long_version;

#[cfg(not(feature = "server"))]
fn long_version() -> &'static str {
    // clap needs a `'static` string.
    format!("{}\nclient commands only", holdfast_runtime::version::with_commit()).leak()
}

/// The whole command line as clap parses it.
fn command() -> clap::Command {
    let command = with_synonyms(Cli::command());
    let globals: Vec<Arg> = command.get_arguments().filter(|arg| arg.is_global_set()).cloned().collect();
    // A subcommand's own flag overrides the inherited one, so a hidden copy removes it from the help and
    // still parses it.
    let hide = |command: clap::Command, name: &str, hidden: &dyn Fn(&Arg) -> bool| {
        let hidden: Vec<Arg> =
            globals.iter().filter(|arg| hidden(arg)).map(|arg| arg.clone().hide(true)).collect();
        change(command, name, &|subcommand| subcommand.args(&hidden))
    };
    let command = LOCAL_COMMANDS
        .iter()
        .fold(command, |command, name| hide(command, name, &|arg| !is_own_flag(name, arg)));
    CLUSTER_WIDE_COMMANDS
        .iter()
        .fold(command, |command, name| hide(command, name, &|arg| arg.get_id() == "namespace"))
}

fn with_synonyms(command: clap::Command) -> clap::Command {
    command.mut_subcommands(|subcommand| {
        let name = subcommand.get_name().to_owned();
        let words = SYNONYMS.into_iter().filter(|words| words.contains(&name.as_str())).flatten();
        // Only a session is ended.
        with_synonyms(subcommand.aliases(words.copied().filter(|word| *word != name && *word != "end")))
    })
}

/// Changes the subcommand with this name, which may be nested, as in `backup verify`.
fn change(
    command: clap::Command,
    name: &str,
    with: &dyn Fn(clap::Command) -> clap::Command,
) -> clap::Command {
    match name.split_once(' ') {
        // The client-only build lacks some.
        _ if name.split(' ').next().is_some_and(|first| command.find_subcommand(first).is_none()) => command,
        Some((above, name)) => command.mut_subcommand(above, |above| change(above, name, with)),
        None => command.mut_subcommand(name, with),
    }
}

/// The full name of the command that was given, and its arguments.
fn invoked(matches: &ArgMatches) -> Option<(String, &ArgMatches)> {
    let (name, mut given) = matches.subcommand()?;
    let mut name = name.to_owned();
    while let Some((below, deeper)) = given.subcommand() {
        name = format!("{name} {below}");
        given = deeper;
    }
    Some((name, given))
}

/// Returns whether a command that contacts no cluster has a flag of its own in place of this global one.
fn is_own_flag(command: &str, global: &Arg) -> bool {
    command == "dev" && global.get_id() == "output"
}

/// Exits with a usage error if a global flag is given to a command that contacts no cluster.
fn reject_unused_globals(mut command: clap::Command, matches: &ArgMatches) {
    let Some((name, given)) = invoked(matches).filter(|(name, _)| LOCAL_COMMANDS.contains(&&**name)) else {
        return;
    };
    let is_unused = |arg: &&Arg| arg.is_global_set() && !is_own_flag(&name, arg);
    let globals: Vec<Arg> = command.get_arguments().filter(is_unused).cloned().collect();
    let unread = globals
        .iter()
        .find(|arg| given.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine));
    if let Some(arg) = unread {
        let flag = arg.get_long().unwrap_or_else(|| arg.get_id().as_str());
        command
            .error(
                ErrorKind::ArgumentConflict,
                format!("`holdfast {name}` is not a client command and does not accept --{flag}"),
            )
            .exit();
    }
}

#[cfg(test)]
mod tests {
    use super::command;

    /// Every command under its full name.
    fn all(command: &clap::Command, name: String) -> Vec<(String, clap::Command)> {
        let mut found = vec![(name.clone(), command.clone())];
        for subcommand in command.get_subcommands().filter(|subcommand| subcommand.get_name() != "help") {
            found.extend(all(subcommand, format!("{name} {}", subcommand.get_name())));
        }
        found
    }

    fn built() -> clap::Command {
        let mut command = command();
        command.build();
        command
    }

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn every_command_and_every_flag_has_a_help_text() {
        for (name, command) in all(&built(), "holdfast".to_owned()) {
            assert!(command.get_about().is_some(), "{name} has none");
            for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
                assert!(arg.get_help().is_some(), "{} of {name} has none", arg.get_id());
            }
        }
    }

    #[test]
    fn every_command_that_does_something_shows_an_example_of_itself() {
        for (name, command) in all(&built(), "holdfast".to_owned()) {
            if !command.has_subcommands() {
                let examples = command.get_after_long_help().or_else(|| command.get_after_help());
                let examples = examples.map(ToString::to_string).unwrap_or_default();
                assert!(examples.contains(&name), "{name}: {examples}");
            }
        }
    }

    #[test]
    fn help_fits_a_terminal() {
        for (name, mut command) in all(&built(), "holdfast".to_owned()) {
            let help = command.render_long_help().to_string();
            let longest = help.lines().max_by_key(|line| line.chars().count()).unwrap_or_default();
            assert!(longest.chars().count() <= 110, "{name}: {longest}");
        }
    }

    #[test]
    fn global_flags_are_accepted_before_and_after_a_client_command() {
        for line in [
            "holdfast -n a --endpoint b -o yaml lock get x",
            "holdfast lock -n a --endpoint b get x -o yaml",
            "holdfast lock get x -n a --endpoint b -o yaml",
            "holdfast -n a session list -o json",
        ] {
            let parsed = command().try_get_matches_from(line.split(' '));
            assert!(parsed.is_ok(), "{line}: {:?}", parsed.err());
        }
    }
}
