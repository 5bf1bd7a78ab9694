//! Which copy of the operator acts: the one that holds a Lease.
//!
//! ```text
//!   free ──► taken ──► renewed every 2 s ──► not renewed for 10 s: it stops all that it does, and tries again
//!                                        └─► not renewed for 15 s: another copy takes it
//! ```
//!
//! A copy that waits never compares clocks: it counts from when it saw the last renewal itself. Two copies that act at
//! once do no harm, because every change names what it is about; this only keeps them from doing everything twice.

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

/// For how long a Lease that is not renewed belongs to its holder.
const LEASE_SECONDS: i32 = 15;
/// How long its holder acts without having renewed it.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// Between two tries to take or renew it.
const RETRY_PERIOD: Duration = Duration::from_secs(2);
/// How long one try may take while somebody else may hold it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// One copy of the operator that would act.
pub(crate) struct Candidate {
    pub(crate) leases: Api<Lease>,
    /// The name of the Lease.
    pub(crate) lease: String,
    /// The name of this copy.
    pub(crate) identity: String,
    pub(crate) metrics: Arc<OperatorMetrics>,
    /// Whether the API server has ever answered.
    pub(crate) is_ready: Arc<AtomicBool>,
}

/// What somebody else's Lease looked like, and when it last changed.
#[derive(Debug, Default)]
struct ObservedLease(Option<(LeaseSpec, Instant)>);

impl ObservedLease {
    /// Whether the Lease may be taken.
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

/// Does the work whenever this copy holds the Lease, until `stop`. The work is told to end when the Lease is lost, and
/// is begun again with the next one.
///
/// # Errors
/// The work ended by itself, which it never should.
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
            // First: when all is to stop, the work ends as well, and that is no trouble.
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
        // Whatever it is at may end anywhere, and that it was aborted is no news.
        working.abort();
        drop(working.await);
        if stop.is_cancelled() {
            candidate.release().await;
            return Ok(());
        }
        warn!("failed to renew the Lease; this replica is no longer the active operator");
    }
}

/// The work of a leader ended by itself.
#[derive(Debug, thiserror::Error)]
#[error("the controllers stopped unexpectedly: {0}")]
pub(crate) struct ControllersStopped(String);

impl Candidate {
    /// Waits until this copy holds the Lease. Returns since when it counts.
    async fn acquire(&self) -> Instant {
        let (mut observed, mut was_logged) = (ObservedLease::default(), false);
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

    /// Renews the Lease, and returns when it is somebody else's or may be soon.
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

    /// Tries once to take or renew the Lease.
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
            // Another copy was faster.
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

    /// Gives the Lease back, so that another copy need not wait until it expires.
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

/// A Lease that this copy has taken or renewed now.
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
        let (began, mut observed) = (Instant::now(), ObservedLease::default());
        let after = |seconds| began + Duration::from_secs(seconds);
        // Its own clock is far off, and does not matter.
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
