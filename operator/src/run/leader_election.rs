//! Leader election among operator replicas, with a Lease.
//!
//! The holder renews the Lease every 2 s. After 10 s without a renewal it stops its controllers and becomes a
//! candidate again. After 15 s another replica may acquire the Lease.
//!
//! A candidate never compares clocks: it measures from the moment at which it saw the last renewal. Two active
//! replicas would be safe, because every step names its objects. The election only avoids duplicate work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::Api;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::kubernetes::{CallError, failed, post_params};
use crate::metrics::OperatorMetrics;

/// How long a Lease stays valid without a renewal.
const LEASE_SECONDS: i32 = 15;
/// How long the holder stays active without a renewal.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// Interval between attempts to acquire or renew the Lease.
const RETRY_PERIOD: Duration = Duration::from_secs(2);
/// Timeout of an attempt to acquire or release the Lease.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// This replica, as a candidate in the election.
pub(crate) struct Candidate {
    pub(crate) leases: Api<Lease>,
    /// The name of the Lease.
    pub(crate) lease: String,
    /// The name of this replica.
    pub(crate) identity: String,
    pub(crate) metrics: Arc<OperatorMetrics>,
    /// Whether the API server has ever responded.
    pub(crate) is_ready: Arc<AtomicBool>,
}

/// Another replica's Lease as last seen, and the local time at which it last changed.
#[derive(Debug, Default)]
struct ObservedLease(Option<(LeaseSpec, Instant)>);

impl ObservedLease {
    /// Whether the Lease is free, this replica's own, or expired.
    fn may_acquire(&mut self, lease: &LeaseSpec, identity: &str, now: Instant) -> bool {
        let holder = lease.holder_identity.as_deref().unwrap_or_default();
        if holder.is_empty() || holder == identity {
            return true;
        }
        let since = match &self.0 {
            Some((seen, since)) if seen == lease => *since,
            Some(_) | None => now,
        };
        self.0 = Some((lease.clone(), since));
        let seconds = lease.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let duration = Duration::from_secs(seconds.unwrap_or(0));
        duration <= now.duration_since(since)
    }
}

/// Runs `work` whenever this replica holds the Lease, until `stop`. The work is cancelled when the Lease is
/// lost, and started again when it is reacquired.
///
/// # Errors
/// [`ControllersStopped`] if the work ends by itself, which is a defect.
pub(crate) async fn run_while_leader<Work, Working>(
    candidate: &Candidate,
    stop: &CancellationToken,
    work: Work,
) -> Result<(), ControllersStopped>
where
    Work: Fn(CancellationToken) -> Working,
    Working: Future<Output = ()> + Send + 'static,
{
    loop {
        let Some(renewed) = stop.run_until_cancelled(candidate.acquire()).await else { return Ok(()) };
        info!(identity = candidate.identity, "acquired the Lease; this replica is now the active operator");
        candidate.metrics.set_leading(true);
        let term = stop.child_token();
        let mut working = tokio::spawn(work(term.clone()));
        let ended = tokio::select! {
            // Check `stop` first: it also ends the work, which is then no error.
            biased;
            () = stop.cancelled() => None,
            () = candidate.keep_renewing(renewed) => None,
            ended = &mut working => Some(ended),
        };
        term.cancel();
        candidate.metrics.set_leading(false);
        if let Some(ended) = ended {
            candidate.release().await;
            return Err(ControllersStopped(
                ended.map_or_else(|error| error.to_string(), |()| "no error reported".to_owned()),
            ));
        }
        // The work is safe to abort at any point, and the resulting join error is expected.
        working.abort();
        drop(working.await);
        if stop.is_cancelled() {
            candidate.release().await;
            return Ok(());
        }
        warn!("failed to renew the Lease; this replica is no longer the active operator");
    }
}

/// The controllers ended while this replica held the Lease.
#[derive(Debug, thiserror::Error)]
#[error("the controllers stopped unexpectedly: {0}")]
pub(crate) struct ControllersStopped(String);

impl Candidate {
    /// Waits until this replica holds the Lease. Returns the start of the successful attempt, from which the
    /// Lease's time runs.
    async fn acquire(&self) -> Instant {
        let mut observed = ObservedLease::default();
        let mut was_logged = false;
        loop {
            let began = Instant::now();
            let error = match timeout(ATTEMPT_TIMEOUT, self.try_acquire_or_renew(&mut observed)).await {
                Ok(Ok(true)) => return began,
                Ok(Ok(false)) => None,
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some("request timed out".to_owned()),
            };
            if let Some(error) = &error
                && !was_logged
            {
                warn!(error, "cannot acquire the Lease: API server request failed; retrying");
            }
            was_logged = error.is_some();
            sleep(RETRY_PERIOD).await;
        }
    }

    /// Renews the Lease until another replica holds it or the renew deadline passes.
    async fn keep_renewing(&self, mut renewed: Instant) {
        loop {
            sleep(RETRY_PERIOD).await;
            let began = Instant::now();
            match timeout_at(
                renewed + RENEW_DEADLINE,
                self.try_acquire_or_renew(&mut ObservedLease::default()),
            )
            .await
            {
                Ok(Ok(true)) => renewed = began,
                Ok(Ok(false)) | Err(_) => return,
                Ok(Err(error)) => debug!(%error, "failed to renew the Lease; retrying"),
            }
        }
    }

    /// Makes one attempt, and returns whether this replica holds the Lease.
    async fn try_acquire_or_renew(&self, observed: &mut ObservedLease) -> Result<bool, CallError> {
        let found = self.leases.get_opt(&self.lease).await.map_err(failed("read the Lease"))?;
        self.is_ready.store(true, Ordering::Relaxed);
        let mut lease = found.unwrap_or_else(|| Lease {
            metadata: ObjectMeta { name: Some(self.lease.clone()), ..ObjectMeta::default() },
            spec: None,
        });
        let spec = lease.spec.take().unwrap_or_default();
        if !observed.may_acquire(&spec, &self.identity, Instant::now()) {
            return Ok(false);
        }
        lease.spec = Some(renewed(spec, &self.identity, Timestamp::now()));
        match self.write(&lease).await {
            Ok(()) => Ok(true),
            // Another replica wrote it first.
            Err(error) if error.is_stale() => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn write(&self, lease: &Lease) -> Result<(), CallError> {
        let written = if lease.metadata.resource_version.is_some() {
            self.leases.replace(&self.lease, &post_params(), lease).await
        } else {
            self.leases.create(&post_params(), lease).await
        };
        written.map_err(failed("write the Lease"))?;
        Ok(())
    }

    /// Releases the Lease, so that another replica need not wait for it to expire.
    async fn release(&self) {
        match timeout(ATTEMPT_TIMEOUT, self.clear_holder()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => debug!(%error, "failed to release the Lease; it will expire"),
            Err(_) => debug!("failed to release the Lease; it will expire"),
        }
    }

    async fn clear_holder(&self) -> Result<(), CallError> {
        let found = self.leases.get_opt(&self.lease).await.map_err(failed("read the Lease"))?;
        let Some(mut lease) = found else { return Ok(()) };
        let holder = lease.spec.as_mut().and_then(|spec| spec.holder_identity.as_mut());
        let Some(holder) = holder.filter(|holder| **holder == self.identity) else { return Ok(()) };
        holder.clear();
        self.write(&lease).await
    }
}

/// Returns the Lease as acquired or renewed by `identity` at `now`.
fn renewed(spec: LeaseSpec, identity: &str, now: Timestamp) -> LeaseSpec {
    let is_mine = spec.holder_identity.as_deref() == Some(identity);
    let transitions = spec.lease_transitions.unwrap_or(0);
    LeaseSpec {
        acquire_time: if is_mine { spec.acquire_time } else { Some(MicroTime(now)) },
        holder_identity: Some(identity.to_owned()),
        lease_duration_seconds: Some(LEASE_SECONDS),
        lease_transitions: Some(if is_mine { transitions } else { transitions.saturating_add(1) }),
        renew_time: Some(MicroTime(now)),
        ..spec
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jiff::Timestamp;
    use tokio::time::Instant;

    use super::{LeaseSpec, ObservedLease, renewed};
    use crate::fixtures::at;

    #[test]
    fn a_lease_is_acquired_once_it_has_expired() {
        let began = Instant::now();
        let mut observed = ObservedLease::default();
        let after = |seconds| began + Duration::from_secs(seconds);
        // The holder's clock is far off, which must not matter.
        let theirs = renewed(LeaseSpec::default(), "other", Timestamp::UNIX_EPOCH);
        assert!(!observed.may_acquire(&theirs, "me", after(0)), "it was never seen before");
        assert!(!observed.may_acquire(&theirs, "me", after(14)));
        let again = renewed(theirs, "other", at(1));
        assert!(!observed.may_acquire(&again, "me", after(16)), "it was renewed");
        assert!(!observed.may_acquire(&again, "me", after(30)));
        assert!(observed.may_acquire(&again, "me", after(31)));
    }

    #[test]
    fn a_free_or_own_lease_is_acquired_at_once() {
        let mut observed = ObservedLease::default();
        assert!(observed.may_acquire(&LeaseSpec::default(), "me", Instant::now()));
        assert!(observed.may_acquire(&renewed(LeaseSpec::default(), "me", at(1)), "me", Instant::now()));
        let released = LeaseSpec {
            holder_identity: Some(String::new()),
            ..renewed(LeaseSpec::default(), "other", at(1))
        };
        assert!(observed.may_acquire(&released, "me", Instant::now()));
    }

    #[test]
    fn a_new_holder_counts_as_a_transition_and_a_renewal_does_not() {
        let first = renewed(LeaseSpec::default(), "one", at(1));
        let again = renewed(first.clone(), "one", at(2));
        assert_eq!((again.lease_transitions, &again.acquire_time), (Some(1), &first.acquire_time));
        assert_eq!(renewed(again, "two", at(3)).lease_transitions, Some(2));
    }
}
