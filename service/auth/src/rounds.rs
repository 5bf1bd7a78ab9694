//! Shares one call to the leader among concurrent requests, so that invalid credentials cause a bounded amount of work.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// The shortest time between the starts of two rounds.
const ROUND_SPACING: Duration = Duration::from_millis(20);

pub(crate) struct Rounds<T>(Mutex<LastRound<T>>);

struct LastRound<T> {
    started: Option<Instant>,
    /// `None` if the round was cancelled.
    result: Option<T>,
}

impl<T> Default for Rounds<T> {
    fn default() -> Self {
        Self(Mutex::new(LastRound { started: None, result: None }))
    }
}

impl<T: Clone> Rounds<T> {
    /// Returns the result of a round that started after this call. Runs `round` unless another caller's qualifies.
    pub(crate) async fn join(&self, round: impl Future<Output = T>) -> T {
        let arrived = Instant::now();
        let mut last = self.0.lock().await;
        match (last.started, &last.result) {
            (Some(started), Some(result)) if arrived < started => return result.clone(),
            (Some(started), _) => tokio::time::sleep_until(started + ROUND_SPACING).await,
            (None, _) => {}
        }
        *last = LastRound { started: Some(Instant::now()), result: None };
        last.result.insert(round.await).clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::Rounds;

    #[tokio::test]
    async fn callers_share_a_round_but_never_one_that_began_before_them() {
        let rounds = Rounds::default();
        let count = AtomicU32::new(0);
        let round = || async {
            tokio::task::yield_now().await;
            count.fetch_add(1, Ordering::Relaxed) + 1
        };
        let results = futures_util::future::join_all((0..20).map(|_| rounds.join(round()))).await;
        assert_eq!((results[0], &results[1..]), (1, &[2; 19][..]));
        assert_eq!(rounds.join(round()).await, 3);
    }
}
