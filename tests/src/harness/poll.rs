//! Polls a condition until a deadline, and reports the last observed state on timeout.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Default pause between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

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
    loop {
        match check().await {
            Polled::Ready(value) => return Ok(value),
            Polled::NotYet(seen) if deadline <= Instant::now() => {
                bail!("waited {limit:?} for {what}; last seen: {seen}")
            }
            Polled::NotYet(_) => tokio::time::sleep(pause).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
