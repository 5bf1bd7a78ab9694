//! A point-in-time view of this node's state, for backups.

use std::ops::ControlFlow;

use holdfast_core::domain::{Meta, View};
use holdfast_storage::state_db::StateView;
use holdfast_storage::sticky_error::StorageError;

use crate::state_machine::applied_row;
use crate::tables::RAFT_ROWS;
use crate::{Handle, ReadError, StateReader};

/// The state at one moment.
pub struct Export<'a> {
    pub(crate) view: &'a StateView<'a>,
    /// The store's metadata at that moment.
    pub meta: Meta,
    /// The index of the last applied entry.
    pub applied_index: u64,
    /// The term of that entry.
    pub term: u64,
}

impl Handle {
    /// Passes a consistent view of the whole state to `export`, while entries keep being applied. Blocks, so it must
    /// not run on an async worker.
    ///
    /// # Errors
    /// [`ReadError::Failed`] when the storage fails, or the error of `export`.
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
    /// Passes a view of the tables to `read`.
    pub fn read<T>(&self, read: impl FnOnce(&View<'_, StateReader<'_>>) -> T) -> T {
        read(&View::new(&StateReader::new(self.view)))
    }

    /// Calls `visit` with the key and value of every row, in key order, until it breaks. A key begins with the number
    /// of its table.
    ///
    /// # Errors
    /// [`ReadError::Failed`] when the storage fails.
    pub fn rows(&self, visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>) -> Result<(), ReadError> {
        self.view.sweep(&[RAFT_ROWS], visit).map_err(failed)
    }

    /// Returns an estimate of the number of rows.
    pub fn estimated_rows(&self) -> u64 {
        self.view.estimated_pairs()
    }
}

pub(crate) fn failed(error: StorageError) -> ReadError {
    ReadError::Failed { reason: error.to_string() }
}
