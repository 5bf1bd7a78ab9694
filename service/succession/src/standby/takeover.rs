//! Makes a standby a member. Each step can be repeated after a crash:
//!
//! ```text
//!   the takeover in the log ─▶ the new cluster id in the identity ─▶ the role in the data directory ─▶ the ports
//! ```

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::{NewHistory, TakeOver};
use holdfast_runtime::seeded_bugs::{SeededBug, active};

use super::primary::contact_of_primary;
use super::{Appending, OpenPorts, Problem, Standby};

/// A takeover that comes later than this after its request may have been overtaken by a forced one.
const PROMPT_TAKEOVER_MAX: Duration = Duration::from_secs(2);

fn failed(error: impl std::fmt::Display) -> Problem {
    Problem::new("disk-full", format_args!("this standby cannot record its takeover: {error}"))
}

fn bind(standby: &Standby) -> Result<OpenPorts, Problem> {
    (standby.bind_ports)().map_err(|why| Problem::new("port-in-use", why))
}

/// Does what the state of a standby asks for, after it has changed: it takes over if its handover has arrived, and it adopts the id
/// of a successor that it follows.
pub(super) async fn act_on_state(standby: &Arc<Standby>, appending: &Appending) -> Result<(), Problem> {
    if standby.raft.is_withdrawn() {
        return Ok(());
    }
    if standby.raft.has_taken_over() {
        return become_member(standby, appending).await;
    }
    let succession = Arc::clone(&standby.raft.lineage().succession);
    if let Some(successor) = succession.planned_for(standby.raft.node_id()) {
        return take_over(standby, appending, successor.cluster_id.clone(), None).await;
    }
    if succession.successor.is_some() && active(SeededBug::EveryStandbySucceeds) {
        let revision = standby.raft.revision();
        let history = NewHistory { history_id: standby.raft.lineage().history_id, revision, quiet_ms: 0 };
        return take_over(standby, appending, holdfast_restore::new_cluster_id(), Some(history)).await;
    }
    adopt_cluster_id(standby).await
}

/// Makes this standby the only member of a new cluster. Unless that is `forced`, it must have applied its handover.
pub(super) async fn take_over(
    standby: &Arc<Standby>,
    _: &Appending,
    cluster_id: String,
    forced: Option<NewHistory>,
) -> Result<(), Problem> {
    let open_ports = bind(standby)?;
    let began = standby.progress.borrow().switch_began;
    let is_prompt = began.is_some_and(|began| began.elapsed() < PROMPT_TAKEOVER_MAX);
    let contact = contact_of_primary(standby).await;
    let takeover = TakeOver {
        cluster_id,
        node: standby.raft.node_id(),
        key: standby.data.keys().first(),
        forced,
        contact,
    };
    standby.raft.take_over(takeover, standby.config.member()).await.map_err(failed)?;
    if is_prompt {
        standby.raft.note_takeover();
    }
    finish(standby, open_ports).await
}

/// Returns whether the marker says that a copy of this standby became a cluster by force, which may still serve. Blocks briefly.
pub(super) fn was_promoted(standby: &Standby) -> bool {
    standby.data.standby_marker().is_ok_and(|marker| marker.was_promoted)
}

/// Makes this standby a member of the cluster that its state belongs to.
pub(super) async fn become_member(standby: &Arc<Standby>, _: &Appending) -> Result<(), Problem> {
    if !standby.raft.is_standby() {
        return Ok(());
    }
    finish(standby, bind(standby)?).await
}

async fn finish(standby: &Arc<Standby>, open_ports: OpenPorts) -> Result<(), Problem> {
    adopt_cluster_id(standby).await?;
    let cluster_id = standby.raft.cluster_id().unwrap_or_default();
    standby.peers.join_cluster(&cluster_id).map_err(failed)?;
    standby.raft.become_member().await.map_err(failed)?;
    open_ports();
    standby.report(None);
    tracing::warn!(cluster_id, "this standby has become a member");
    Ok(())
}

async fn adopt_cluster_id(standby: &Arc<Standby>) -> Result<(), Problem> {
    let of_state = standby.raft.lineage().cluster_id.clone();
    let Some(cluster_id) = of_state.filter(|id| Some(id) != standby.raft.cluster_id().as_ref()) else {
        return Ok(());
    };
    let data = Arc::clone(&standby.data);
    tokio::task::spawn_blocking(move || data.follow_successor(&cluster_id))
        .await
        .map_err(failed)?
        .map_err(failed)
}
