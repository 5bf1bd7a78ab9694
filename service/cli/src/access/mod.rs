//! `holdfast access`, `whoami` and `can-i`: the access policy, and the caller's own rights.

mod grant;
mod identity;
mod put;
mod records;
mod token;

use clap::{Args, Subcommand};
use holdfast_api::access::{AccessReport, Binding, Issuer, Quota, ReportRow, Revocation, Role};
use holdfast_api::client::ClientError;
use holdfast_api::terminal::printable;
use holdfast_api::{ErrorCode, duration};
use holdfast_runtime::exit::{ExitReason, Fatal};
use jiff::Timestamp;

pub(crate) use self::put::parse_size;
use crate::access::put::RecordArgs as _;
use crate::output;
use crate::target::ClientTarget;

pub use identity::{CanIArgs, can_i, whoami};

/// The flags of `holdfast access`.
#[derive(Debug, Args)]
pub struct AccessArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Give a role to a subject
    ///
    /// Creates a binding in the namespace of -n. Repeating the command changes nothing. To take
    /// the role away, delete the binding. These roles are built in:
    ///   viewer   read keys, locks and elections
    ///   user     also write keys, acquire locks and campaign
    ///   owner    also force-release locks
    ///   monitor  read the cluster status            (requires --all-namespaces)
    ///   backup   download backups, with all data    (requires --all-namespaces)
    ///   admin    everything, including the policy   (requires --all-namespaces)
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast access grant token:ci user
  holdfast access grant 'sa:billing/*' viewer -n shared
  holdfast access grant group:corp/sre monitor --all-namespaces"
    )]
    Grant(grant::GrantArgs),
    /// Create, list and delete static tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Manage roles, which are named lists of rules
    #[command(subcommand)]
    Role(RoleCommand),
    /// Manage bindings, which give a role to subjects
    #[command(subcommand)]
    Binding(BindingCommand),
    /// Manage the OIDC issuers whose tokens the cluster accepts
    #[command(subcommand)]
    Issuer(IssuerCommand),
    /// Override the default quotas of namespaces and accounts
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Reject every credential that a subject has now
    ///
    /// Tokens and certificates that are issued later are accepted, and the subject keeps its
    /// bindings. Its sessions can no longer be renewed with the old credentials, so they expire.
    #[command(after_help = "Example:
  holdfast access revoke sa:billing/worker")]
    Revoke {
        /// Subject, such as sa:NAMESPACE/NAME or token:NAME
        #[arg(value_name = "SUBJECT")]
        subject: String,
    },
    /// List and undo revocations
    #[command(subcommand)]
    Revocation(RevocationCommand),
    /// Show the requests that the policy denies, or would deny if it were enforced
    ///
    /// Run this in mode permissive, before you enforce the policy. It also lists the policy
    /// records that the Kubernetes operator did not write. A member forgets its denials when it
    /// restarts.
    #[command(after_help = "Example:
  holdfast access report")]
    Report,
}

/// Declares the subcommands of one kind of record, and the function that runs them.
macro_rules! record_commands {
    ($name:ident, $record:ty, $noun:literal, $example:literal $(, $put:ty)?) => {
        #[derive(Debug, Subcommand)]
        enum $name {
            $(Put($put),)?
            #[command(
                about = concat!("List the ", $noun, "s"),
                after_help = concat!("Example:\n  holdfast access ", $noun, " list")
            )]
            List,
            #[command(
                about = concat!("Show one ", $noun),
                after_help = concat!("Example:\n  holdfast access ", $noun, " get ", $example, " -o yaml")
            )]
            Get {
                #[arg(value_name = "NAME", help = concat!("Name of the ", $noun))]
                name: String,
            },
            #[command(
                about = concat!("Delete one ", $noun),
                after_help = concat!("Example:\n  holdfast access ", $noun, " delete ", $example)
            )]
            Delete {
                #[arg(value_name = "NAME", help = concat!("Name of the ", $noun))]
                name: String,
            },
        }

        impl $name {
            async fn run(self, target: &ClientTarget) -> Result<(), Fatal> {
                match self {
                    $(Self::Put(args) => records::put(target, &<$put>::into_record(args, target)?).await,)?
                    Self::List => records::list::<$record>(target).await,
                    Self::Get { name } => records::get::<$record>(target, &name).await,
                    Self::Delete { name } => records::delete::<$record>(target, &name).await,
                }
            }
        }
    };
}

record_commands!(RoleCommand, Role, "role", "deployer", put::RoleArgs);
record_commands!(BindingCommand, Binding, "binding", "deployers", put::BindingArgs);
record_commands!(IssuerCommand, Issuer, "issuer", "corp", put::IssuerArgs);
record_commands!(QuotaCommand, Quota, "quota", "billing", put::QuotaArgs);
record_commands!(RevocationCommand, Revocation, "revocation", "sa:billing/worker");

/// Runs the command.
pub async fn run(args: AccessArgs, target: &ClientTarget) -> Result<(), Fatal> {
    match args.command {
        Command::Grant(args) => grant::run(&args, target).await,
        Command::Token(command) => token::run(command, target).await,
        Command::Role(command) => command.run(target).await,
        Command::Binding(command) => command.run(target).await,
        Command::Issuer(command) => command.run(target).await,
        Command::Quota(command) => command.run(target).await,
        Command::Revoke { subject } => revoke(target, subject).await,
        Command::Revocation(command) => command.run(target).await,
        Command::Report => report(target).await,
    }
}

async fn revoke(target: &ClientTarget, subject: String) -> Result<(), Fatal> {
    let shown = printable(&subject);
    let written =
        target.client().put_record(&Revocation { name: subject.clone(), ..Revocation::default() }).await;
    let written = written.map_err(|error| failed(target, &format!("revoke {shown}"), &error))?.value;
    if let Ok(stored) = target.client().get_record(&subject).await
        && let Some(until) = records::future_date(&stored.value)
    {
        output::warning(&format!(
            "the revocation is dated in the future, so new JWTs and certificates of {shown} are rejected until {until}; \
             correct the nodes' clocks, delete the subject's static tokens, and repeat this command"
        ));
    }
    output::result(target.output, &written, |_| {
        output::line(&format!("the current credentials of {shown} are revoked"))
    })
}

async fn report(target: &ClientTarget) -> Result<(), Fatal> {
    let report = target.client().access_report().await;
    let report = report.map_err(|error| failed(target, "get the access report", &error))?.value;
    output::result(target.output, &report, show_report)?;
    if report.unreachable.is_empty() {
        return Ok(());
    }
    let why = format!(
        "no response from {}, so their denials are missing",
        printable(&report.unreachable.join(", "))
    );
    Err(target.refused(
        ExitReason::Unavailable,
        "complete the access report",
        &why,
        "repeat it when all members respond",
    ))
}

fn show_report(report: &AccessReport) -> Result<(), Fatal> {
    let now = unix_now();
    let row = |row: &ReportRow| {
        let age = duration::brief(now.saturating_sub(row.last_at).max(1).saturating_mul(1_000));
        vec![
            row.subject.clone(),
            or_dash(row.address.as_ref()),
            row.count.to_string(),
            age,
            row.reason.clone(),
        ]
    };
    if report.denials.is_empty() {
        let by = if report.unreachable.is_empty() { "" } else { " by the members that responded" };
        output::line(&format!("No request was denied{by}."))?;
    } else {
        let rows: Vec<_> = report.denials.iter().map(row).collect();
        output::table(&["SUBJECT", "ADDRESS", "COUNT", "LAST SEEN", "REASON"], &rows)?;
    }
    if report.unmanaged.is_empty() {
        return Ok(());
    }
    output::line("\nRecords that the operator does not manage:")?;
    let rows = report.unmanaged.iter().map(|record| vec![record.kind.to_string(), record.name.clone()]);
    output::table(&["KIND", "NAME"], &rows.collect::<Vec<_>>())
}

/// Describes a failed call on `/v1/access`, where some error codes need other advice than elsewhere.
fn failed(target: &ClientTarget, what: &str, error: &ClientError) -> Fatal {
    if error.code() == Some(ErrorCode::RouteNotFound) {
        let advice = "start the nodes with `--access permissive` or `--access enforced`, or try `holdfast dev --secure`";
        target.refused(
            ExitReason::Refused,
            what,
            "the node is in mode open, and has no access policy",
            advice,
        )
    } else if error.code() == Some(ErrorCode::NotCaughtUp) {
        let advice =
            "upgrade or start the members that lack the cluster level; `holdfast cluster status` shows them";
        target.refused(ExitReason::Conflict, what, &error.to_string(), advice)
    } else {
        target.failed(what, error)
    }
}

fn unix_now() -> u64 {
    u64::try_from(Timestamp::now().as_second()).unwrap_or(0)
}

/// Formats a Unix time in UTC.
pub(crate) fn date(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.map_or_else(|| seconds.to_string(), |time| time.to_string())
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
