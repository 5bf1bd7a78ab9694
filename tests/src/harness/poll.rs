//! Polls a condition until a deadline, and reports the last observed state on timeout.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use tokio::time::{Instant, timeout_at};

/// Default pause between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time that a check may run beyond the deadline.
const LAST_CHECK_MAX: Duration = Duration::from_secs(1);

/// The result of one check of a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Polled<T> {
    /// The condition holds.
    Ready(T),
    /// The condition does not hold yet; the string describes the current state.
    NotYet(String),
}

/// Checks until the condition holds or `limit` has passed. The error names the condition and the last state.
pub async fn poll<T>(what: &str, limit: Duration, check: impl AsyncFnMut() -> Polled<T>) -> Result<T> {
    poll_every(POLL_INTERVAL, what, limit, check).await
}

/// Like [`poll()`] with a custom pause, for expensive checks.
pub async fn poll_every<T>(
    pause: Duration,
    what: &str,
    limit: Duration,
    mut check: impl AsyncFnMut() -> Polled<T>,
) -> Result<T> {
    let deadline = Instant::now() + limit;
    let mut seen = "nothing".to_owned();
    loop {
        match timeout_at(deadline + LAST_CHECK_MAX, check()).await {
            Ok(Polled::Ready(value)) => return Ok(value),
            Ok(Polled::NotYet(state)) => seen = state,
            Err(_) => bail!("waited {limit:?} for {what}, and the check hangs; last seen: {seen}"),
        }
        ensure!(Instant::now() < deadline, "waited {limit:?} for {what}; last seen: {seen}");
        tokio::time::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_check_that_hangs_ends_at_the_deadline() {
        let hung = poll::<()>("a leader", Duration::ZERO, async || std::future::pending().await);
        assert_eq!(
            hung.await.unwrap_err().to_string(),
            "waited 0ns for a leader, and the check hangs; last seen: nothing"
        );
    }

    #[tokio::test]
    async fn polling_ends_when_the_condition_holds() {
        let mut checks = 0;
        let value = poll("three checks", Duration::from_secs(10), async || {
            checks += 1;
            if checks == 3 { Polled::Ready(checks) } else { Polled::NotYet(format!("check {checks}")) }
        });
        assert_eq!(value.await.unwrap(), 3);
    }

    #[tokio::test]
    async fn a_timeout_reports_the_last_state() {
        let never =
            poll::<()>("a leader", Duration::ZERO, async || Polled::NotYet("phase electing".to_owned()));
        let message = never.await.unwrap_err().to_string();
        assert_eq!(message, "waited 0ns for a leader; last seen: phase electing");
    }
}
