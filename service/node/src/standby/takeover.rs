//! Makes a standby a member. Each step can be repeated after a crash:
//!
//! ```text
//!   the takeover in the log ─▶ the new cluster id in the identity ─▶ the role in the data directory ─▶ the ports
//! ```

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::{NewHistory, TakeOver};
use holdfast_runtime::seeded_bugs::{SeededBug, active};

use super::{Appending, Problem, contact_of_primary};
use crate::ports::MemberListeners;
use crate::service::Service;

/// A takeover that comes later than this after its request may have been overtaken by a forced one.
const PROMPT_TAKEOVER_MAX: Duration = Duration::from_secs(2);

fn failed(error: impl std::fmt::Display) -> Problem {
    Problem::new("disk-full", format_args!("this standby cannot record its takeover: {error}"))
}

fn bind(service: &Service) -> Result<MemberListeners, Problem> {
    let in_use =
        |error: crate::ListenError| Problem::new("port-in-use", format_args!("{error} (--{})", error.field));
    MemberListeners::bind(&service.config).map_err(in_use)
}

/// Does what the state of a standby asks for, after it has changed: it takes over if its handover has arrived, and it adopts the id
/// of a successor that it follows.
pub(super) async fn act_on_state(service: &Arc<Service>, appending: &Appending) -> Result<(), Problem> {
    if service.raft.is_withdrawn() {
        return Ok(());
    }
    if service.raft.has_taken_over() {
        return become_member(service, appending).await;
    }
    let succession = Arc::clone(&service.lineage().succession);
    if let Some(successor) = succession.planned_for(service.node_id) {
        return take_over(service, appending, successor.cluster_id.clone(), None).await;
    }
    if succession.successor.is_some() && active(SeededBug::EveryStandbySucceeds) {
        let revision = service.revision();
        let history = NewHistory { history_id: service.lineage().history_id, revision, quiet_ms: 0 };
        return take_over(service, appending, crate::backup::new_cluster_id(), Some(history)).await;
    }
    adopt_cluster_id(service).await
}

/// Makes this standby the only member of a new cluster. Unless that is `forced`, it must have applied its handover.
pub(crate) async fn take_over(
    service: &Arc<Service>,
    _: &Appending,
    cluster_id: String,
    forced: Option<NewHistory>,
) -> Result<(), Problem> {
    let listeners = bind(service)?;
    let began = service.following.progress.borrow().switch_began;
    let is_prompt = began.is_some_and(|began| began.elapsed() < PROMPT_TAKEOVER_MAX);
    let contact = contact_of_primary(service).await;
    let takeover =
        TakeOver { cluster_id, node: service.node_id, key: service.data.keys().first(), forced, contact };
    service.raft.take_over(takeover, service.config.member()).await.map_err(failed)?;
    if is_prompt {
        service.raft.note_takeover();
    }
    finish(service, listeners).await
}

/// Returns whether the marker says that a copy of this standby became a cluster by force, which may still serve. Blocks briefly.
pub(super) fn was_promoted(service: &Service) -> bool {
    service.data.standby_marker().is_ok_and(|marker| marker.was_promoted)
}

/// Makes this standby a member of the cluster that its state belongs to.
pub(crate) async fn become_member(service: &Arc<Service>, _: &Appending) -> Result<(), Problem> {
    if !service.raft.is_standby() {
        return Ok(());
    }
    finish(service, bind(service)?).await
}

async fn finish(service: &Arc<Service>, listeners: MemberListeners) -> Result<(), Problem> {
    adopt_cluster_id(service).await?;
    let cluster_id = service.cluster_id().unwrap_or_default();
    service.peers.join_cluster(&cluster_id).map_err(failed)?;
    service.raft.become_member().await.map_err(failed)?;
    service.ports.open(listeners);
    service.following.report(None);
    tracing::warn!(cluster_id, "this standby has become a member");
    Ok(())
}

async fn adopt_cluster_id(service: &Arc<Service>) -> Result<(), Problem> {
    let of_state = service.lineage().cluster_id.clone();
    let Some(cluster_id) = of_state.filter(|id| Some(id) != service.cluster_id().as_ref()) else {
        return Ok(());
    };
    let data = Arc::clone(&service.data);
    tokio::task::spawn_blocking(move || data.follow_successor(&cluster_id))
        .await
        .map_err(failed)?
        .map_err(failed)
}
