//! A standby follows a cluster in another region, and takes over from it.

mod faults;
mod fencing;
mod following;
mod interrupted;
mod lost_writes;
mod mistakes;
mod restores;
mod rivals;
pub(super) mod switchover;

use anyhow::{Context, Result};
use holdfast_api::client::Client;
use holdfast_api::operating::StandbyView;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, poll};

use super::TIMEOUT;

fn flags(primary: &[String], more: &[&str]) -> Vec<String> {
    let more = more.iter().map(ToString::to_string);
    [format!("--standby-of={}", primary.join(","))].into_iter().chain(more).collect()
}

/// Starts a standby, as the only node of a `Cluster`.
async fn start(primary: &[String], more: &[&str]) -> Result<Cluster> {
    Cluster::launch(1, &NodeOptions { args: flags(primary, more), env: Vec::new() }).await
}

fn restart(standby: &mut Cluster, primary: &[String], more: &[&str]) -> Result<()> {
    standby.node_mut(0).set_args(flags(primary, more));
    standby.node_mut(0).restart()
}

async fn status(standby: &Client) -> Result<StandbyView> {
    standby.cluster_health().await?.value.standby.context("it is no standby")
}

async fn wait_status(
    standby: &Client,
    what: &str,
    is_so: impl Fn(&StandbyView) -> bool,
) -> Result<StandbyView> {
    let reached = poll(what, TIMEOUT, async || match status(standby).await {
        Ok(view) if is_so(&view) => Polled::Ready(view),
        other => Polled::NotYet(format!("{other:?}")),
    });
    reached.await
}

/// Waits until the standby has all that its primary has now.
async fn wait_caught_up(standby: &Client) -> Result<StandbyView> {
    let now = format!("{:.3}", jiff::Timestamp::now());
    wait_status(standby, "the standby to catch up", |view| {
        view.cause.is_none() && view.complete_as_of.as_ref() > Some(&now)
    })
    .await
}

/// Waits until the standby reports this cause, and returns its description.
async fn wait_cause(standby: &Client, cause: &str) -> Result<String> {
    wait_status(standby, cause, |view| view.cause.as_deref() == Some(cause))
        .await?
        .detail
        .context("it has no detail")
}

/// Returns whether a file of a node has this text.
fn stores(node: &Cluster, text: &str) -> Result<bool> {
    let mut grep = std::process::Command::new("grep");
    Ok(!grep
        .args(["-rlF", "--exclude=*reserve*", text])
        .arg(node.nodes()[0].data_dir())
        .output()?
        .stdout
        .is_empty())
}
