//! `holdfast namespace`: manages the namespaces that contain locks and keys.

use clap::{Args, Subcommand};
use holdfast_api::namespaces::{NamespaceList, NamespaceView};
use holdfast_api::query::ReadQuery;
use holdfast_runtime::exit::Fatal;

use crate::target::ClientTarget;
use crate::{output, pages};

/// The flags of `holdfast namespace`.
#[derive(Debug, Args)]
pub struct NamespaceArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List namespaces
    #[command(after_help = "Examples:
  holdfast namespace list
  holdfast namespace list team- -o json")]
    List {
        /// List only namespaces whose name starts with this prefix
        #[arg(value_name = "PREFIX")]
        prefix: Option<String>,
        /// Read what the node has, without a leader, as on a retired cluster or a standby
        #[arg(long)]
        stale: bool,
    },
    /// Show a namespace
    #[command(after_help = "Example:
  holdfast namespace get payments")]
    Get {
        /// Namespace name
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Create a namespace, unless it already exists
    #[command(after_help = "Example:
  holdfast namespace create payments")]
    Create {
        /// Namespace name: up to 63 lowercase letters, digits and dashes
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Delete a namespace that has no keys and no claims
    #[command(after_help = "Example:
  holdfast namespace delete payments")]
    Delete {
        /// Namespace name
        #[arg(value_name = "NAME")]
        name: String,
    },
}

/// Runs the command.
pub async fn run(args: NamespaceArgs, target: &ClientTarget) -> Result<(), Fatal> {
    match args.command {
        Command::List { prefix, stale } => list(&target.stale_if(stale), prefix).await,
        Command::Get { name } => get(target, &name).await,
        Command::Create { name } => create(target, &name).await,
        Command::Delete { name } => delete(target, &name).await,
    }
}

async fn list(target: &ClientTarget, prefix: Option<String>) -> Result<(), Fatal> {
    let list = pages::all(prefix, async |query| {
        let page = target.client().list_namespaces(&query).await;
        Ok(page.map_err(|error| target.failed("list namespaces", &error))?.value)
    });
    let list = list.await?;
    output::result(target.output, &list, |list: &NamespaceList| show(&list.items))
}

async fn get(target: &ClientTarget, name: &str) -> Result<(), Fatal> {
    let view = target.client().get_namespace(name, &ReadQuery::default()).await;
    let view = view.map_err(|error| target.failed(&format!("get namespace {name}"), &error))?.value;
    output::result(target.output, &view, |view| show(std::slice::from_ref(view)))
}

async fn create(target: &ClientTarget, name: &str) -> Result<(), Fatal> {
    let created = target.client().put_namespace(name).await;
    let created = created.map_err(|error| target.failed(&format!("create namespace {name}"), &error))?;
    let done = if created.status == 201 { "created" } else { "already exists" };
    output::result(target.output, &created.value, |view| {
        output::line(&format!("namespace {} {done}", view.name))
    })
}

async fn delete(target: &ClientTarget, name: &str) -> Result<(), Fatal> {
    let deleted = target.client().delete_namespace(name).await;
    deleted.map_err(|error| target.failed(&format!("delete namespace {name}"), &error))?;
    output::done(target.output, &format!("namespace {name} deleted"))
}

fn show(namespaces: &[NamespaceView]) -> Result<(), Fatal> {
    let row = |namespace: &NamespaceView| vec![namespace.name.clone(), namespace.create_revision.to_string()];
    output::table(&["NAME", "CREATED AT REVISION"], &namespaces.iter().map(row).collect::<Vec<_>>())
}
