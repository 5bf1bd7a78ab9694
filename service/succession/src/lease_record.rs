//! Records the longest lease of each day, so that a successor waits even for a session that its copy lacks.

use std::time::Duration;

use holdfast_core::SessionId;
use holdfast_core::domain::{Acquire, ClaimOwner, Command, EtcdCommand, LeaseRecord, LockCommand};
use holdfast_raft::{Handle, OldLeases};
use holdfast_restore::RECORDED_MS_MIN;
use holdfast_runtime::scheduling::next_tick;
use jiff::Timestamp;

/// The days for which a lease counts.
const KEPT_DAYS: u32 = 30;
const FORGET_PERIOD: Duration = Duration::from_secs(3_600);

fn today() -> u32 {
    u32::try_from(Timestamp::now().as_second() / 86_400).unwrap_or(0)
}

/// A lease that outlasts the shortest quiet period.
pub struct NewLease(LeaseRecord);

impl NewLease {
    /// Returns the one that a command asks for, if any.
    pub fn of(command: &Command) -> Option<Self> {
        let is_long = |ms: u64| RECORDED_MS_MIN < ms;
        let command = command.inner();
        let (lease_ms, name) = if let Command::CreateSession { id, spec } = command
            && is_long(spec.exclusion_ms())
        {
            OldLeases::of_session(id, spec)
        } else if let Command::Etcd(EtcdCommand::GrantLease { id, ttl_ms }) = command
            && is_long(*ttl_ms)
        {
            (*ttl_ms, SessionId::lease(*id).to_string())
        } else if let Command::Acquire(acquire)
        | Command::Lock(
            LockCommand::Acquire { acquire, .. } | LockCommand::AcquireProvisionally { acquire, .. },
        ) = command
            && let Acquire { claim, owner: ClaimOwner::OwnSession { ttl_ms }, .. } = acquire
            && is_long(*ttl_ms)
        {
            (*ttl_ms, format!("{}/{}", claim.lock.namespace.as_str(), claim.lock.lock.as_str()))
        } else {
            return None;
        };
        Some(Self(LeaseRecord { day: today(), lease_ms, name }))
    }

    /// Records it after its grant, unless today's record covers it. A request that was refused must not lengthen a quiet period.
    pub async fn record(self, leader: &Handle) {
        let known = leader.read(|view| view.lease_of_day(self.0.day)).ok().flatten();
        if known.is_none_or(|known| known.lease_ms < self.0.lease_ms) {
            note(leader, self.0).await;
        }
    }
}

/// Returns the longest lease in this node's record.
pub fn recorded_lease_ms(raft: &Handle) -> Option<u64> {
    Some(raft.read(|view| view.longest_lease()).ok()??.lease_ms)
}

async fn note(leader: &Handle, lease: LeaseRecord) {
    let command = Command::NoteLease(lease);
    // The session itself is in the state, and the next one of its length tries again.
    if leader.has_level_for(&command)
        && let Err(error) = Box::pin(leader.propose(command, None)).await
    {
        tracing::debug!(%error, "cannot record the longest lease");
    }
}

/// Deletes old records, which otherwise only a new one does. A job of the leader.
pub async fn forget_old_leases(leader: &Handle) {
    loop {
        tokio::time::sleep_until(next_tick(FORGET_PERIOD)).await;
        let longest = leader.read(|view| view.longest_lease()).ok().flatten();
        let day = today();
        if longest.is_some_and(|lease| lease.lease_ms > 0 && lease.day + KEPT_DAYS < day) {
            note(leader, LeaseRecord { day, lease_ms: 0, name: String::new() }).await;
        }
    }
}
