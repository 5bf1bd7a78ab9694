//! Makes a node of a replaced cluster a standby of the successor, in the same data directory.
//!
//! The two logs have gone separate ways, so the node moves its data aside, and loads the successor's state as a new node. The old data
//! is deleted after the load if the successor has all of its writes, and otherwise stays. A node with such writes waits for an
//! administrator: a member until it gets `--standby-of`, and a standby until it is asked to join. A restored cluster does not count.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use holdfast_api::client::Client;
use holdfast_config::{NodeConfig, StandbyConfig};
use holdfast_runtime::serving::Serving;
use holdfast_storage::data_dir::DataDir;

use super::Standby;
use super::primary::ASK_TIMEOUT;

/// The interval at which a member of a retired cluster asks for its successor.
const ASK_PERIOD: Duration = Duration::from_secs(1);

/// The relation of the cluster at an endpoint to one that it has replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Inheritance {
    /// It has all writes of that cluster.
    Complete,
    /// It may lack some.
    Lossy,
}

/// Asks whether the cluster at an endpoint has replaced the one with this id.
pub(super) async fn ask(client: &Client, cluster_id: &str) -> Option<Inheritance> {
    let view = client.succession().await.ok().filter(|answer| !answer.value.standby)?.value;
    let at = view
        .predecessors
        .iter()
        .take_while(|old| !old.restored)
        .position(|old| old.cluster_id == cluster_id)?;
    let is_complete = view.predecessors[..=at].iter().all(|old| old.kept_sessions);
    Some(if is_complete { Inheritance::Complete } else { Inheritance::Lossy })
}

async fn ask_all(config: &StandbyConfig, cluster_id: &str) -> Option<Inheritance> {
    let ask_at = async |endpoint: &String| {
        let client = config.client_at(endpoint, ASK_TIMEOUT).map_err(drop)?;
        ask(&client, cluster_id).await.ok_or(())
    };
    let asked = select_ok(config.endpoints.iter().map(|endpoint| Box::pin(ask_at(endpoint)))).await;
    asked.ok().map(|(inheritance, _)| inheritance)
}

/// If the cluster at `--standby-of` has replaced that of a starting member, returns whether the member's data must be kept.
pub async fn is_replaced_member(config: &NodeConfig, data: &DataDir) -> Option<bool> {
    let cluster_id = data.cluster_id().filter(|_| !data.is_standby())?;
    let inheritance = ask_all(config.standby.as_ref()?, &cluster_id).await?;
    let is_lossy = inheritance == Inheritance::Lossy;
    // A flag that is left from an earlier switch is no request to give writes up.
    (!is_lossy || !data.was_standby()).then_some(is_lossy)
}

impl Standby {
    /// Runs on a member until its cluster has handed over to the one at `--standby-of`. One that has missed the handover learns of it
    /// only there, because the other members leave.
    pub async fn follow_successor(&self) {
        let Some((config, cluster_id)) = self.config.standby.as_ref().zip(self.raft.cluster_id()) else {
            return;
        };
        loop {
            let may_be_replaced = self.raft.is_replaced() || self.drain.serving() == Serving::Isolated;
            if may_be_replaced && ask_all(config, &cluster_id).await == Some(Inheritance::Complete) {
                return start_over(self, Inheritance::Complete).await;
            }
            tokio::time::sleep(ASK_PERIOD).await;
        }
    }
}

/// Makes this node start again as a new standby.
pub(super) async fn start_over(standby: &Standby, inheritance: Inheritance) {
    let data = Arc::clone(&standby.data);
    let is_kept = inheritance == Inheritance::Lossy;
    match tokio::task::spawn_blocking(move || data.start_over(is_kept)).await {
        Ok(Ok(path)) => {
            log_start_over(&path, is_kept);
            standby.starts_over.cancel();
        }
        Ok(Err(error)) => {
            tracing::error!(%error, "cannot make this node a standby of its successor; restart it")
        }
        Err(_) => {}
    }
}

pub fn log_start_over(path: &Path, is_kept: bool) {
    let path = path.display();
    if is_kept {
        tracing::warn!(%path, "this node's cluster was replaced without its last writes; keeping its data, and starting as a standby");
    } else {
        tracing::info!(%path, "this node's cluster has a successor; starting as its standby");
    }
}
