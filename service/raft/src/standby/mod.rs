//! Replication to a standby: a node outside the membership that pulls the committed log.
//!
//! ```text
//!   a member of the primary                                     the standby
//!   Export::position, and the rows ───────────────────────────▶ BaseState ─▶ install_base    `base`
//!   log_after ─────────────────────▶ LogBatch (`batch`) ──────▶ follow                       `source`, `follower`
//! ```
//!
//! openraft accepts entries on a node that is not a member, and never lets it campaign. So a standby has the log, the apply and
//! the erasure of any follower, and cannot grant anything. To take over, it appends entries of its own that make it the only
//! voter (`takeover`).

mod base;
mod batch;
mod follower;
mod source;
mod takeover;

pub use self::base::{BaseState, Position};
pub use self::batch::{LogBatch, Origin};
pub use self::follower::Followed;
use crate::Handle;

impl Handle {
    /// Returns whether this node is a standby.
    pub fn is_standby(&self) -> bool {
        *self.inner.is_standby.borrow()
    }

    /// Waits until this node is no standby.
    pub async fn wait_until_member(&self) {
        // The channel cannot close, because this has its sender.
        drop(self.inner.is_standby.subscribe().wait_for(|is_standby| !is_standby).await);
    }
}
