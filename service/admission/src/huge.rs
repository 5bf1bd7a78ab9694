//! Spaces out the writes that are larger than any ordinary log entry, which only the ZooKeeper API allows.
//!
//! Copying and sending one occupies the workers and the peer connections. Back to back, they delay keepalives by seconds.

use holdfast_core::limits::BATCH_ENTRY_BYTES_MAX;
use holdfast_error::Result;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Permit;

/// The instant at which this node may start the next one.
#[derive(Debug, Default)]
pub(crate) struct HugeWrites(Mutex<Option<Instant>>);

impl HugeWrites {
    /// Waits for a turn, which lasts until the result is dropped. A pause of the same length follows it.
    async fn turn(&self) -> impl Sized {
        // The lock is held through the pause and the write, so writes take their turns in the order of arrival.
        let next = self.0.lock().await;
        if let Some(next) = *next {
            tokio::time::sleep_until(next).await;
        }
        let began = Instant::now();
        scopeguard::guard(next, move |mut next| *next = Some(Instant::now() + began.elapsed()))
    }
}

impl Permit {
    /// Waits for a turn if a write of this size needs one.
    pub async fn turn_for_write(&self, bytes: usize) -> Result<Option<impl Sized>> {
        if bytes <= BATCH_ENTRY_BYTES_MAX {
            return Ok(None);
        }
        Box::pin(self.while_waiting(self.admission.huge_writes.turn())).await.map(Some)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::{HugeWrites, Instant};

    #[tokio::test]
    async fn a_turn_is_exclusive_and_is_followed_by_a_pause_of_its_length() {
        let writes = HugeWrites::default();
        let began = Instant::now();
        let first = writes.turn().await;
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(writes.turn().now_or_never().is_none());
        drop(first);
        writes.turn().await;
        assert!(began.elapsed() >= Duration::from_millis(40));
    }
}
