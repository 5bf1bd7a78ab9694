//! How one cluster takes the place of another, while both may run.
//!
//! | Part | Role |
//! |---|---|
//! | [`Standby`] | Follows a primary, and becomes its successor or a member of that. |
//! | [`Rivals`] | Keeps the clusters that this one has replaced from serving, and waits for their leases. |
//! | [`NewLease`] | Records how long a successor must wait. |
//!
//! The crate `restore` has the checks before a restore or a recovery. The service layer authorizes all requests.

mod downtime;
mod lease_record;
mod rivals;
mod standby;

use holdfast_api::cluster::NodeId;
use holdfast_api::succession::PredecessorView;
use holdfast_core::domain::{Predecessor, Replacement};
use holdfast_error::{ClusterRefusal, Result, ServiceError};
use holdfast_raft::{Handle, OldLeases};

pub use self::downtime::Downtime;
pub use self::lease_record::{NewLease, forget_old_leases, recorded_lease_ms};
pub use self::rivals::Rivals;
pub use self::standby::{BindPorts, OpenPorts, Standby, StandbyParts, is_replaced_member, log_start_over};

/// Refuses to let a second cluster succeed this node's. The standby checks this too, because a leader of the previous release does not.
pub fn check_no_unrecorded_successor(raft: &Handle) -> Result<()> {
    if !raft.lineage().may_have_unrecorded_successor() {
        return Ok(());
    }
    let detail = "the primary was retired before it had recorded any standby, so a successor may run; only if none does, \
                  run `holdfast cluster resume` there, and repeat this; nothing was changed";
    Err(ServiceError::Cluster(ClusterRefusal::MembershipChanged(None), detail.to_owned()))
}

/// Returns the leases in this node's state.
async fn known_leases(raft: &Handle) -> Result<OldLeases> {
    let raft = raft.clone();
    #[expect(
        clippy::redundant_closure,
        reason = "the function alone is not generic over the view's lifetime"
    )]
    let leases = tokio::task::spawn_blocking(move || raft.read(|view| OldLeases::of(view))).await;
    Ok(leases.map_err(|_| ServiceError::shutting_down())??)
}

fn api_node_id(raft: &Handle) -> NodeId {
    NodeId(raft.node_id().as_u64())
}

fn view_of_predecessor(predecessor: &Predecessor) -> PredecessorView {
    let mut view = PredecessorView::default();
    view.cluster_id.clone_from(&predecessor.cluster_id);
    view.kept_sessions = predecessor.replacement == Replacement::Planned;
    view.retired = view.kept_sessions;
    view.restored = predecessor.replacement == Replacement::Restored;
    view
}
