//! Moves applied rows from memory to the database, on a blocking thread.

use std::io;
use std::sync::{Arc, Weak};

use holdfast_storage::state_db::{StateDb, WriteBack};
use holdfast_storage::sticky_error::StorageError;
use tokio::task::JoinHandle;

/// Runs after each batch. It waits only if the database has fallen behind.
pub(super) async fn if_due(state: &Arc<StateDb>) -> io::Result<()> {
    let Some(due) = state.due_write_back() else { return Ok(()) };
    let state = Arc::downgrade(state);
    if let WriteBack::AskAgainAfter(delay) = due {
        tokio::spawn(ask_again(state, delay));
    } else if let (writing, WriteBack::Await) = (start(state), due) {
        writing.await??;
    }
    Ok(())
}

async fn ask_again(state: Weak<StateDb>, mut delay: std::time::Duration) {
    loop {
        tokio::time::sleep(delay).await;
        match state.upgrade().and_then(|state| state.due_write_back()) {
            Some(WriteBack::AskAgainAfter(next)) => delay = next,
            due => return drop(due.map(|_| start(state))),
        }
    }
}

/// A failure is sticky, so it stops the node even if nothing waits for it.
fn start(state: Weak<StateDb>) -> JoinHandle<Result<(), StorageError>> {
    tokio::task::spawn_blocking(move || state.upgrade().map_or(Ok(()), |state| state.write_back()))
}
