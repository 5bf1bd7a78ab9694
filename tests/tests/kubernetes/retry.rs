//! Waiting for what takes a while on Kubernetes.

use std::time::Duration;

use anyhow::Result;
use holdfast_tests::harness::{Polled, poll_every};

/// Pause between two looks. Each starts a program, and the machine has better things to do.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// Bound on what the operator has to bring about, however often it is disturbed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(240);

/// Looks until that succeeds. When `limit` has passed, the error is what the last look failed with.
pub(crate) async fn eventually<T>(
    what: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let look = async || match look().await {
        Ok(value) => Polled::Ready(value),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    };
    // Boxed, because the values are large and whole scenarios wait here.
    Box::pin(poll_every(POLL_INTERVAL, what, limit, look)).await
}
