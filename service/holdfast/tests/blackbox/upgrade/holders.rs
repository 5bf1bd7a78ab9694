//! Locks that are held during all rolls, each with a claim that waits for it.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_tests::harness::{CallClient, Recorder, http_builder};
use holdfast_tests::history::{
    Call, CallRejection, CallResult, ClaimName, ClientId, Condition, Guard, Key, LockName, Outcome,
    SessionName, ValueId,
};
use tokio_util::sync::CancellationToken;

use crate::upgrade::STEP_TIMEOUT;

/// Shorter than a roll, so the lease survives only if keepalives get through.
const TTL_MS: u64 = 5_000;
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// After this time, a holder tries the next member.
const HOLDER_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The waiter's TTL and wait, which are longer than the test.
const WAIT_MS: u64 = 1_800_000;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Above the ids of the workload's clients.
const FIRST_CLIENT_ID: u32 = 1_000;

/// A recorded client with one session, and one claim of the same name.
struct Claimant {
    client: CallClient,
    id: u32,
    /// The members that it tries, in order.
    endpoints: Vec<String>,
}

impl Claimant {
    fn session(&self) -> SessionName {
        SessionName::new(format!("claimant-{}", self.id))
    }

    fn claim(&self) -> ClaimName {
        ClaimName::new(self.session().as_str())
    }

    /// Repeats a call until a member serves it. A rejection is an error.
    async fn send(&self, call: Call) -> Result<CallResult> {
        loop {
            for endpoint in &self.endpoints {
                match self.client.send(endpoint, call.clone()).await? {
                    Outcome::Ok { answer, .. } => return Ok(answer),
                    Outcome::Unknown | Outcome::Refused { refusal: CallRejection::NotServed { .. }, .. } => {}
                    Outcome::Refused { refusal, .. } => bail!("{call:?} at {endpoint}: {refusal:?}"),
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn acquire(&self, lock: &LockName, wait_ms: u64) -> Result<u64> {
        let call =
            Call::Acquire { lock: lock.clone(), claim: self.claim(), session: self.session(), wait_ms };
        let CallResult::Held { token } = self.send(call).await? else { bail!("{lock} was not granted") };
        Ok(token)
    }
}

/// A held lock. Its holder prefers one member, and its waiter uses only that one.
pub(super) struct LongHeldLock {
    lock: LockName,
    token: u64,
    holder: Claimant,
    waiter: Claimant,
}

impl LongHeldLock {
    pub(super) async fn acquire(recorder: &Recorder, endpoints: &[String], member: usize) -> Result<Self> {
        let claimant = |id, timeout, endpoints| {
            let http = http_builder().timeout(timeout).build()?;
            anyhow::Ok(Claimant {
                client: CallClient::new(http, recorder.clone(), ClientId(id)),
                id,
                endpoints,
            })
        };
        let id = FIRST_CLIENT_ID + 2 * u32::try_from(member)?;
        let holder = claimant(id, HOLDER_TIMEOUT, [&endpoints[member..], &endpoints[..member]].concat())?;
        let waiter = claimant(id + 1, Duration::from_millis(WAIT_MS), vec![endpoints[member].clone()])?;
        let lock = LockName::new(format!("long-held-{member}"));
        let acquired = async {
            waiter.send(Call::OpenSession { session: waiter.session(), ttl_ms: WAIT_MS }).await?;
            holder.send(Call::OpenSession { session: holder.session(), ttl_ms: TTL_MS }).await?;
            holder.acquire(&lock, 0).await
        };
        let token = tokio::time::timeout(STEP_TIMEOUT, acquired).await.context("acquire a lock")??;
        Ok(Self { lock, token, holder, waiter })
    }

    /// Renews the lease until `stop`. The holder must then still have its token, and the waiter must get the lock only after
    /// the release.
    pub(super) async fn hold_until(&self, stop: &CancellationToken) -> Result<()> {
        let Self { lock, token, holder, waiter } = self;
        let held = async {
            while !stop.is_cancelled() {
                holder.send(Call::KeepAlive { session: holder.session() }).await?;
                tokio::time::sleep(KEEPALIVE_INTERVAL).await;
            }
            let replayed = holder.acquire(lock, 0).await?;
            ensure!(replayed == *token, "the token of {lock} changed from {token} to {replayed}");
            let write = Call::Write {
                key: Key::new(lock.as_str()),
                value: ValueId(u64::from(holder.id) << 32),
                condition: Condition::Always,
                guard: Some(Guard { lock: lock.clone(), token: *token }),
            };
            let CallResult::Written { mod_revision } = holder.send(write).await? else {
                bail!("not written")
            };
            holder.send(Call::Release { lock: lock.clone(), claim: holder.claim() }).await?;
            Ok(mod_revision)
        };
        let handed_over = async { tokio::try_join!(held, waiter.acquire(lock, WAIT_MS)) };
        let too_late = async {
            stop.cancelled().await;
            tokio::time::sleep(STEP_TIMEOUT).await;
        };
        let (last_write, granted) = tokio::select! {
            revisions = Box::pin(handed_over) => revisions?,
            () = too_late => bail!("{lock} did not pass from its holder to its waiter"),
        };
        ensure!(last_write < granted, "{lock} was granted at {granted}, and still held at {last_write}");
        Ok(())
    }
}
