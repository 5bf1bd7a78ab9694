//! Polling with timeouts that suit Kubernetes.

use std::time::Duration;

use anyhow::Result;
use holdfast_tests::harness::{Polled, poll_every};

/// The pause between attempts. It is long because each one starts a process.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// The time that the operator gets for any change, however often it is interrupted.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(240);

/// Retries until an attempt succeeds. After `limit`, fails with the last attempt's error.
pub(crate) async fn eventually<T>(
    what: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let look = async || match look().await {
        Ok(value) => Polled::Ready(value),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    };
    // Boxed, because the values are large and whole steps await this.
    Box::pin(poll_every(POLL_INTERVAL, what, limit, look)).await
}
