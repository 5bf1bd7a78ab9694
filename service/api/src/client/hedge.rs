//! Hedged requests: a further attempt starts while earlier ones are in flight, and the first result wins.
//!
//! A frozen node accepts connections and never responds, and a load balancer may choose it several times in
//! a row. A lease has no time for several timeouts, and a timeout short enough would fail on a slow network.

use std::{future::poll_fn, pin::Pin, task::Poll, time::Duration};

use tokio::sync::watch;

use crate::client::{
    attempt::{FailedAttempt, RetryTarget},
    pool::Connections,
    transport::Transport,
};

/// The most attempts in one round.
const ROUND_ATTEMPTS_MAX: u32 = 12;

/// The trigger for a further attempt. Only for requests that are safe to repeat.
#[derive(Clone, Copy)]
pub(crate) enum Hedge {
    /// One attempt at a time.
    Never,
    /// After this delay, on a new connection to the next endpoint.
    After(Duration),
}

/// The responses of one call whose bodies are being read. They are not hedged, because a slow link would only get slower.
#[derive(Debug, Default)]
pub(crate) struct Arrivals(watch::Sender<()>);

impl Arrivals {
    /// Counts a response as arriving while `reading` runs.
    pub(crate) async fn during<T>(&self, reading: impl Future<Output = T>) -> T {
        let _arriving = self.0.subscribe();
        reading.await
    }
}

impl Hedge {
    /// Resolves when the response to a request that waits this long is overdue.
    async fn due(self, wait: Duration, arrivals: &Arrivals) {
        match self {
            Self::Never => std::future::pending().await,
            Self::After(delay) => tokio::time::sleep(wait.saturating_add(delay)).await,
        }
        arrivals.0.closed().await;
    }
}

/// The outcome of an attempt and its hedges.
pub(crate) struct Round<T> {
    /// The first definite result, or else the last failure.
    pub(crate) result: Result<T, FailedAttempt>,
    /// The endpoint of that attempt.
    pub(crate) endpoint: usize,
    pub(crate) attempts: u32,
    /// Whether another attempt of the round may have been applied.
    pub(crate) uncertain: bool,
}

impl Transport {
    /// Sends an attempt to `first`, and hedges it until one attempt has a definite result or all have failed. The server may delay its
    /// response for `wait`.
    pub(crate) async fn round<T, F>(
        &self,
        first: usize,
        hedge: Hedge,
        wait: Duration,
        arrivals: &Arrivals,
        send: impl Fn(reqwest::Client, usize) -> F,
    ) -> Round<T>
    where
        F: Future<Output = Result<T, FailedAttempt>>,
    {
        let start = |endpoint: usize, fresh: Option<Connections>| {
            let connections = fresh.clone().unwrap_or_else(|| self.pool.shared());
            let sent = send(connections.for_route(&self.routes[endpoint]), endpoint);
            Box::pin(async move { (sent.await, endpoint, fresh) })
        };
        let mut in_flight = vec![start(first, None)];
        let mut attempts = 1;
        let mut uncertain = false;
        let mut newest = first;
        let mut due = Box::pin(hedge.due(wait, arrivals));
        loop {
            let (result, endpoint, fresh) = tokio::select! {
                biased;
                finished = first_finished(&mut in_flight) => finished,
                () = &mut due, if attempts < ROUND_ATTEMPTS_MAX => {
                    newest = self.after(newest);
                    in_flight.push(start(newest, Some(self.pool.fresh())));
                    attempts += 1;
                    due.set(hedge.due(Duration::ZERO, arrivals));
                    continue;
                }
            };
            let is_final = match &result {
                Ok(_) | Err(FailedAttempt::Final(_)) => {
                    if let Some(fresh) = fresh {
                        self.pool.replace(fresh);
                    }
                    true
                }
                Err(FailedAttempt::NotApplied { error, retry_target, .. }) => {
                    self.failed(endpoint, error, *retry_target);
                    false
                }
                Err(FailedAttempt::Uncertain { error, replays, .. }) => {
                    self.failed(endpoint, error, RetryTarget::OtherEndpoint);
                    uncertain = true;
                    !replays
                }
            };
            if is_final || in_flight.is_empty() {
                return Round { result, endpoint, attempts, uncertain: uncertain || !in_flight.is_empty() };
            }
        }
    }
}

/// Waits for the first of the futures to finish, and removes it.
async fn first_finished<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|context| {
        for index in 0..futures.len() {
            if let Poll::Ready(output) = futures[index].as_mut().poll(context) {
                drop(futures.remove(index));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}
