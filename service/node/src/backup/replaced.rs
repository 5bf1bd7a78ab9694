//! The duties that a restore takes over from the directory that it replaces: to wait for its leases, and to retire the clusters that it
//! was retiring. The backup can be older than both.

use holdfast_core::domain::{Predecessor, Succession};
use holdfast_raft::{self as raft, OldLeases};
use holdfast_storage::data_dir::Occupant;

use crate::backup::quiet::ReplacedLeases;
use crate::backup::{RestoreRequest, Survivor};

/// The leases and the predecessors of replaced data.
#[derive(Debug, Default)]
pub(super) struct ReplacedData {
    pub(super) leases: ReplacedLeases,
    pub(super) predecessors: Vec<Predecessor>,
}

impl ReplacedData {
    /// Reads them, before the restore locks the directory. Blocks.
    pub(super) fn of(request: &RestoreRequest<'_>) -> Self {
        if !request.replace {
            return Self::default();
        }
        let legacy = match Occupant::of(request.data_dir) {
            Ok(Some(Occupant::Node(node))) if node.cluster_id.is_some() => {
                Survivor::open(request, &node).ok().and_then(|survivor| survivor.legacy().ok())
            }
            // An earlier restore has taken those duties over, so a repeated one must not drop them.
            Ok(Some(Occupant::Restored(..))) => legacy_of_restored(request),
            Ok(Some(Occupant::Unusable(_))) | Err(_) => None,
            Ok(Some(Occupant::Node(_)) | None) => return Self::default(),
        };
        match legacy {
            Some((leases, succession)) => {
                Self { leases: ReplacedLeases::Known(leases), predecessors: succession.predecessors }
            }
            None => Self { leases: ReplacedLeases::Unreadable, predecessors: Vec::new() },
        }
    }
}

/// Reads a directory that was never started, and so has one state and no log.
fn legacy_of_restored(request: &RestoreRequest<'_>) -> Option<(OldLeases, Succession)> {
    let state = request.replaced_states().next()?.unlock(&request.old_keys).ok()?;
    let leases = raft::old_leases(&state).ok()?;
    let succession = raft::stored_succession(&state).ok()?;
    Some((leases, Succession::clone(&succession)))
}
