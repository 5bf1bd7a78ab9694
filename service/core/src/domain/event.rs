//! The events of the state machine, for waiting requests and watches. They are delivered only after
//! their batch is written.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::domain::{ClaimRef, ConfigItem, EndReason, LockMode, TreeChange};
use crate::{ConfigKey, FencingToken, NamespaceName, Revision, SessionId};

/// One change of the store, at its revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Changes of one command share its revision; a grant from a queue has its own.
    pub revision: Revision,
    pub change: Change,
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A namespace was created.
    NamespaceCreated { name: NamespaceName },
    /// A namespace was deleted.
    NamespaceDeleted { name: NamespaceName },
    /// A session began; its time to live counts from here.
    SessionCreated {
        id: SessionId,
        /// Its time to live in milliseconds.
        ttl_ms: u64,
        /// The claim that created it, if any.
        made_by: Option<ClaimRef>,
    },
    /// A session ended, with everything it owned.
    SessionEnded { id: SessionId, reason: EndReason },
    /// A claim began to wait.
    ClaimQueued {
        claim: ClaimRef,
        session: SessionId,
        mode: LockMode,
        /// How long a request waits for it, in milliseconds.
        wait_ms: u64,
        /// Whether it stays queued while no request is waiting.
        keep_waiting: bool,
    },
    /// A lock set was queued. Each of its parts has a `ClaimQueued` event too.
    SetQueued {
        /// The set's claim.
        claim: ClaimRef,
        session: SessionId,
        /// How long a request waits for it, in milliseconds.
        wait_ms: u64,
        /// Whether it stays queued while no request is waiting.
        keep_waiting: bool,
    },
    /// A claim was granted; its token is the event's revision.
    ClaimGranted { claim: ClaimRef, session: SessionId, mode: LockMode, token: FencingToken },
    /// All locks of a set were granted. Each of its parts has a `ClaimGranted` event too.
    SetGranted {
        /// The set's claim.
        claim: ClaimRef,
        session: SessionId,
    },
    /// The leader of an election published a value.
    Proclaimed {
        /// The leader's claim.
        claim: ClaimRef,
        session: SessionId,
        token: FencingToken,
        value: Bytes,
        /// Their media type.
        content_type: String,
    },
    ClaimEnded {
        claim: ClaimRef,
        /// Its session; none for a claim that was never seen.
        session: Option<SessionId>,
        reason: EndReason,
        /// The token it had, if it was held.
        token: Option<FencingToken>,
    },
    /// A config value was written.
    ConfigPut {
        namespace: NamespaceName,
        /// The written item.
        item: ConfigItem,
    },
    /// A config value was deleted.
    ConfigDeleted {
        namespace: NamespaceName,
        key: ConfigKey,
        /// Whether the end of its session deleted it.
        expired: bool,
    },
    /// A live session owns more or fewer config keys than before.
    SessionOwns {
        id: SessionId,
        /// Claims and keys that it owns.
        owned: u64,
    },
    /// The access policy changed.
    PolicyChanged,
    /// A ZooKeeper tree changed.
    Tree { namespace: NamespaceName, change: TreeChange },
    /// An exclusive holder became a shared one, with the same token.
    ClaimDowngraded { claim: ClaimRef, session: SessionId, token: FencingToken },
}

impl Change {
    /// Returns whether the change is stored in the event log for watches of locks and sessions.
    /// Config changes are derived from their versions instead.
    #[must_use]
    pub const fn is_logged(&self) -> bool {
        match self {
            Self::SessionCreated { .. }
            | Self::SessionEnded { .. }
            | Self::ClaimQueued { .. }
            | Self::ClaimGranted { .. }
            | Self::ClaimDowngraded { .. }
            | Self::SetQueued { .. }
            | Self::SetGranted { .. }
            | Self::Proclaimed { .. }
            | Self::ClaimEnded { .. } => true,
            Self::NamespaceCreated { .. }
            | Self::NamespaceDeleted { .. }
            | Self::ConfigPut { .. }
            | Self::ConfigDeleted { .. }
            | Self::SessionOwns { .. }
            | Self::Tree { .. }
            | Self::PolicyChanged => false,
        }
    }
}
