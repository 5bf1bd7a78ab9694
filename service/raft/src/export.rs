//! All that this node keeps of the store, at one moment, for a backup.

use std::ops::ControlFlow;

use holdfast_core::domain::{Meta, View};
use holdfast_storage::state_db::StateView;
use holdfast_storage::sticky_error::StorageError;

use crate::state_machine::applied_row;
use crate::tables::RAFT_ROWS;
use crate::{Handle, ReadError, StateReader};

/// The state at one moment.
pub struct Export<'a> {
    view: &'a StateView<'a>,
    /// Where the store stands.
    pub meta: Meta,
    /// The last entry of the log that is in it.
    pub applied_index: u64,
    /// The term of that entry.
    pub term: u64,
}

impl Handle {
    /// Reads this node's whole state, while it goes on. Blocks: not for an async worker.
    ///
    /// # Errors
    /// [`ReadError::Failed`] when the storage cannot answer; also what `export` fails with.
    pub fn export<T>(
        &self,
        export: impl FnOnce(&Export<'_>) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        self.inner.state.current().read(|view| {
            let meta = View::new(&StateReader::new(view)).meta()?;
            let last = applied_row(|key| view.get(key)).map_err(failed)?.last_log_id;
            let (applied_index, term) =
                last.map_or((0, 0), |last| (last.index(), last.committed_leader_id().term));
            export(&Export { view, meta, applied_index, term })
        })
    }
}

impl Export<'_> {
    /// Calls `visit` with the key and the value of every row, in order, until it breaks off. A key begins with the number of
    /// its table.
    ///
    /// # Errors
    /// [`ReadError::Failed`] when the storage cannot answer.
    pub fn rows(&self, visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>) -> Result<(), ReadError> {
        self.view.sweep(&[RAFT_ROWS], visit).map_err(failed)
    }

    /// About how many rows that are.
    pub fn rows_about(&self) -> u64 {
        self.view.pairs_about()
    }
}

fn failed(error: StorageError) -> ReadError {
    ReadError::Failed { reason: error.to_string() }
}
