//! The beginning of a cluster on the rows of a backup, instead of on a log.
//!
//! ```text
//!   rows ─▶ begin_lineage: the state after the first entry ─▶ settle_restored: its node is the only voter ─▶ start
//!             holdfast restore                                  the first start, which knows the addresses
//! ```
//!
//! No log has that first entry: the state says that it contains a log up to index 0, where the foundation of a cluster is. So
//! the consensus begins with a snapshot, and whoever joins gets that instead of a log from its beginning.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use holdfast_core::domain::Lineage;
use holdfast_core::{Member, Revision};
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::state_db::StateDb;

use crate::row_cache::RowCache;
use crate::start::StartError;
use crate::state_machine::{applied_row, load_machine, put_applied_row};
use crate::tables::{self, LiveReader};
use crate::types::{Membership, SnapshotMeta, StoredMembership, log_id};

/// The revision of a state that nobody uses.
///
/// # Errors
/// When it cannot be read.
pub fn revision_of(state: &StateDb) -> io::Result<Revision> {
    Ok(load_machine(state)?.meta().revision)
}

/// Makes the rows of a backup what the first entry of another history leaves of them.
///
/// # Errors
/// When they cannot be read or written. Then the state must not be used.
pub fn begin_lineage(state: &StateDb, lineage: &Lineage) -> io::Result<()> {
    let mut more = true;
    while more {
        let row_cache = RowCache::default();
        let reader = LiveReader::new(state, &row_cache);
        let mut machine = load_machine(state)?;
        let mut batch = machine.batch(&reader);
        more = batch.restore(lineage).map_err(io::Error::other)?;
        state.write(tables::rows(batch.finish()))?;
    }
    let contained = SnapshotMeta {
        last_log_id: Some(log_id(0, lineage.member, 0)),
        last_membership: StoredMembership::default(),
    };
    Ok(put_applied_row(state, &contained)?)
}

/// Makes the node of a directory that was restored and never started the only voter of its cluster, as `member`. Changes
/// nothing in any other directory.
///
/// # Errors
/// [`StartError`] names the file. The next start does it again.
pub fn settle_restored(data: &DataDir, member: Member) -> Result<(), StartError> {
    if data.restored()?.is_none() {
        return Ok(());
    }
    let node = data.identity().node_id;
    let state = StateDb::open(&data.current_state_dir()?)?;
    let last_log_id = applied_row(|key| state.get(key))?.last_log_id;
    let membership = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, member)]))
        .map_err(|error| StartError::Consensus(error.to_string()))?;
    let last_membership = StoredMembership::new(last_log_id, membership);
    put_applied_row(&state, &SnapshotMeta { last_log_id, last_membership })?;
    state.flush()?;
    drop(state);
    Ok(data.forget_restore()?)
}
