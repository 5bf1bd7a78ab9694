//! Negotiates and raises the cluster level.
//!
//! The leader raises the level with a log entry, and only after every member has reported that it supports the level.
//! A raise and the addition of a member exclude each other: each holds [`Levels::change`] from its check until Raft has
//! decided its entry, and Raft appends that entry only in the leadership that made the check. A serving leader has applied
//! all entries of earlier terms, so it checks against the real level and the real membership.
//!
//! A member that is downgraded after its report exits when the entry reaches it, without acknowledging it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures_util::future::join_all;
use holdfast_core::domain::{Command, FLOOR, LEVEL, Level, Proposal};
use holdfast_core::{LeaderId, Member, NodeId};
use holdfast_peer::{CallChannel, CallError, Peer, PeerPool, SOFTWARE};
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_storage::record::RecordKind;
use openraft::impls::ProgressResponder;
use tokio::sync::{Notify, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, watch};
use tokio::time::Instant;

use crate::codec::{Encoded, Malformed, PayloadReader};
use crate::replication::network::decode_response;
use crate::replication::proposer;
use crate::status::Status;
use crate::types::{self, ProposalBytes};
use crate::{Handle, MembershipError, ProposeError};

/// The request for the highest level that a node supports.
pub(crate) const KIND_LEVEL: u8 = 0x50;

/// The time that a member has to report its level. Connecting, the handshake and the call take four round trips.
const LEVEL_REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which the leader refreshes the reports for its metrics.
const LEVEL_POLL_PERIOD: Duration = Duration::from_secs(5);
/// The time after which the outcome of a raise counts as unknown.
const RAISE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the highest level that this process supports.
pub fn supported_level() -> Level {
    Level(LEVEL.0 + u32::from(active(SeededBug::NextLevel)))
}

/// Returns the level with which `command` is proposed.
pub(crate) fn level_of(command: &Command) -> Level {
    let is_seeded = active(SeededBug::NextLevel)
        && matches!(command.inner(), Command::PutConfig(put) if put.key.as_str().starts_with("next-level/"));
    if is_seeded { supported_level() } else { command.level().max(FLOOR) }
}

impl Encoded for Level {
    const KIND: RecordKind = RecordKind { what: "level report", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        out.put_u32_le(self.0);
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        input.u32().map(Self)
    }
}

/// A member's response to the request for its level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LevelReport {
    /// The member.
    pub node: NodeId,
    pub name: String,
    /// The version that it runs. `None` if it did not respond.
    pub version: Option<String>,
    /// The highest level that it supports. `None` if it did not respond, which counts as the floor.
    pub supported: Option<Level>,
}

impl LevelReport {
    fn silent(node: NodeId, member: &Member) -> Self {
        Self { node, name: member.name.clone(), version: None, supported: None }
    }

    fn of(node: NodeId, member: &Member, software: Option<&str>, supported: Level) -> Self {
        let version = software.and_then(|software| software.rsplit('/').next()).map(str::to_owned);
        Self { version, supported: Some(supported), ..Self::silent(node, member) }
    }
}

/// A level that the cluster does not have, and the members that keep it from that level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct LevelUnsupported {
    pub needed: Level,
    /// The members that support only lower levels, or did not respond. Empty if the level only has to be raised.
    pub lacking: Vec<LevelReport>,
}

impl LevelUnsupported {
    /// Checks that all of `reports` support the level `needed`.
    ///
    /// # Errors
    /// The members that do not.
    pub fn check(needed: Level, reports: impl IntoIterator<Item = LevelReport>) -> Result<(), Self> {
        let lacks = |report: &LevelReport| report.supported.unwrap_or(FLOOR) < needed;
        let lacking: Vec<_> = reports.into_iter().filter(lacks).collect();
        if lacking.is_empty() { Ok(()) } else { Err(Self { needed, lacking }) }
    }
}

impl fmt::Display for LevelUnsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let needed = self.needed.0;
        if self.lacking.is_empty() {
            return write!(
                f,
                "this needs cluster level {needed}, which every member supports; an administrator can raise the level \
                 with `holdfast cluster raise-level {needed}`"
            );
        }
        write!(f, "every member must support cluster level {needed}, but")?;
        for (position, LevelReport { node, name, version, supported }) in self.lacking.iter().enumerate() {
            write!(f, "{} {name} ({node}) ", if position == 0 { "" } else { "," })?;
            match supported {
                Some(Level(level)) => {
                    let version = version.as_deref().unwrap_or("unknown");
                    write!(f, "runs version {version} and supports only level {level}")?;
                }
                None => f.write_str("did not respond")?,
            }
        }
        Ok(())
    }
}

/// The reports of all members.
#[derive(Debug, Default)]
struct LevelPoll {
    started: Option<Instant>,
    reports: Vec<LevelReport>,
}

/// The level negotiation of one node.
#[derive(Debug, Default)]
pub(crate) struct Levels {
    requested: Notify,
    latest: watch::Sender<LevelPoll>,
    /// Held exclusively by a raise and by a change of the encryption key, and shared by additions of members.
    change: Arc<RwLock<()>>,
}

impl Levels {
    /// Polls the members on request, and periodically on the leader, until Raft stops. Concurrent requests share one poll,
    /// so clients cannot crowd heartbeats out of the control connections.
    pub(crate) async fn run(self: Arc<Self>, pool: PeerPool, mut status: watch::Receiver<Arc<Status>>) {
        let current = status.clone();
        let polling = async {
            loop {
                let is_requested =
                    tokio::time::timeout(LEVEL_POLL_PERIOD, self.requested.notified()).await.is_ok();
                let started = Some(Instant::now());
                let status = current.borrow().clone();
                if is_requested || status.leading.is_some() {
                    let reports = poll(&pool, &status).await;
                    self.latest.send_replace(LevelPoll { started, reports });
                }
            }
        };
        tokio::select! {
            () = polling => {}
            () = async { drop(status.wait_for(|_| false).await) } => {}
        }
    }
}

async fn poll(pool: &PeerPool, status: &Status) -> Vec<LevelReport> {
    let reports = status.membership.members.iter().map(|(node, member)| async move {
        if *node == status.node {
            return LevelReport::of(*node, member, Some(SOFTWARE), supported_level());
        }
        // The pool may know a newer address than the membership does.
        let peer = pool.latest(*node).unwrap_or_else(|| pool.peer(*node, &member.peer));
        request_report(pool, &peer, *node, member).await
    });
    join_all(reports).await
}

async fn request_report(pool: &PeerPool, peer: &Peer, node: NodeId, member: &Member) -> LevelReport {
    try_request_report(pool, peer, node, member).await.unwrap_or_else(|_| LevelReport::silent(node, member))
}

async fn try_request_report(
    pool: &PeerPool,
    peer: &Peer,
    node: NodeId,
    member: &Member,
) -> Result<LevelReport, CallError> {
    let response = peer.call(CallChannel::Control, KIND_LEVEL, Bytes::new(), LEVEL_REPORT_TIMEOUT).await?;
    let report = |supported| LevelReport::of(node, member, pool.software_of(node).as_deref(), supported);
    Ok(decode_response(&response).map_or_else(|_| LevelReport::silent(node, member), report))
}

/// Returns Raft's form of a leadership.
pub(crate) fn raft_leader_id(leader: LeaderId) -> types::LeaderId {
    types::LeaderId { term: leader.term.0, node_id: leader.node }
}

impl Handle {
    /// Returns the cluster's level, as far as this node has applied the log.
    pub fn cluster_level(&self) -> Level {
        self.applied().level.max(Level::FIRST)
    }

    /// Returns whether this node has applied the first entry of a store.
    pub fn is_founded(&self) -> bool {
        self.applied().level != Level::default()
    }

    /// Returns whether this node has a store that was written below the floor, and has applied no entry of this build yet.
    pub(crate) fn is_below_floor(&self) -> bool {
        self.is_founded() && self.applied().level < FLOOR
    }

    /// Returns the reports of the latest poll. They are at most a few seconds old on the leader, and of any age elsewhere.
    pub fn latest_level_reports(&self) -> Vec<LevelReport> {
        self.inner.levels.latest.borrow().reports.clone()
    }

    /// Requests every member's level, and returns reports that were all made after this call began. Needs no leader.
    pub async fn level_reports(&self) -> Vec<LevelReport> {
        let since = Some(Instant::now());
        let levels = &self.inner.levels;
        let mut latest = levels.latest.subscribe();
        levels.requested.notify_one();
        // One poll may be running already. The timeout expires only after Raft has stopped.
        let polled =
            tokio::time::timeout(3 * LEVEL_REPORT_TIMEOUT, latest.wait_for(|poll| since <= poll.started));
        polled.await.ok().and_then(Result::ok).map(|poll| poll.reports.clone()).unwrap_or_default()
    }

    /// Raises the cluster's level to at least `level`, permanently.
    ///
    /// # Errors
    /// [`ProposeError::LevelUnsupported`] names the members that lack the level. The level is unchanged unless the error is
    /// [`ProposeError::Unknown`].
    pub async fn raise_level(&self, level: Level) -> Result<(), ProposeError> {
        if level <= self.cluster_level() {
            return Ok(());
        }
        // The first entry of the store sets its level. Until then, no other entry changes anything.
        let leader = self.status().leading.filter(|_| self.is_founded()).ok_or(ProposeError::NotLeading)?;
        // Checked without the lock first, so that rejected requests do not queue up and block new members.
        self.check_members(level).await?;
        let guard = self.exclude_new_members().await?;
        if level <= self.cluster_level() {
            return Ok(());
        }
        self.check_members(level).await?;
        self.write_excluding(guard, leader, level, Command::Tick).await?;
        tracing::info!(
            cluster_level = level.0,
            "raised the cluster level; builds that do not support it cannot rejoin"
        );
        Ok(())
    }

    async fn check_members(&self, level: Level) -> Result<(), ProposeError> {
        Ok(LevelUnsupported::check(level, self.member_reports().await?)?)
    }

    /// Returns a new report for each member of Raft's own membership.
    pub(super) async fn member_reports(&self) -> Result<Vec<LevelReport>, ProposeError> {
        let polled: BTreeMap<_, _> =
            self.level_reports().await.into_iter().map(|report| (report.node, report)).collect();
        let own = self.status().node;
        let report = |(node, member): (&NodeId, &Member)| match polled.get(node) {
            Some(report) => report.clone(),
            None if *node == own => LevelReport::of(own, member, Some(SOFTWARE), supported_level()),
            None => LevelReport::silent(*node, member),
        };
        Ok(self.effective_members().await?.iter().map(report).collect())
    }

    /// Returns Raft's own membership. The status, by which members are polled, may lag behind it.
    pub(crate) async fn effective_members(&self) -> Result<BTreeMap<NodeId, Member>, ProposeError> {
        let members = self.raft.with_raft_state(|state| {
            state.membership_state.effective().nodes().map(|(node, member)| (*node, member.clone())).collect()
        });
        members.await.map_err(|_| ProposeError::NotLeading)
    }

    /// Keeps this leader from adding members while the guard is held.
    pub(crate) async fn exclude_new_members(&self) -> Result<OwnedRwLockWriteGuard<()>, ProposeError> {
        let change = Arc::clone(&self.inner.levels.change);
        tokio::time::timeout(RAISE_TIMEOUT, change.write_owned()).await.map_err(|_| ProposeError::NoQuorum)
    }

    /// Appends a command that depends on a check of all members, in the leadership that made the check.
    pub(crate) async fn write_excluding(
        &self,
        guard: OwnedRwLockWriteGuard<()>,
        leader: LeaderId,
        level: Level,
        command: Command,
    ) -> Result<(), ProposeError> {
        self.check_may_propose(&command)?;
        let proposal = Proposal { level, time: self.log_time(), replay: None, command };
        // A task of its own keeps the lock while the entry can still commit, even if the caller gives up.
        let handle = self.clone();
        let writing = tokio::spawn(async move {
            let _guard = guard;
            handle.write_as(leader, &proposal).await
        });
        match tokio::time::timeout(RAISE_TIMEOUT, writing).await {
            Ok(Ok(result)) => result,
            Ok(Err(error)) => Err(ProposeError::Unknown { reason: error.to_string() }),
            Err(_) => Err(ProposeError::Unknown { reason: "timed out waiting for a quorum".to_owned() }),
        }
    }

    async fn write_as(&self, leader: LeaderId, proposal: &Proposal) -> Result<(), ProposeError> {
        let (responder, response) = ProgressResponder::complete_only();
        let write = self.raft.write(ProposalBytes(proposal.encode()));
        let sent = write.with_leader(raft_leader_id(leader)).responder(responder).await;
        sent.map_err(|fatal| ProposeError::Unknown { reason: fatal.to_string() })?;
        let stopped = |_| ProposeError::Unknown { reason: "Raft has stopped".to_owned() };
        let written = response.await.map_err(stopped)?;
        proposer::outcome(Ok(written.map(Into::into))).map(drop)
    }

    /// Checks that the nodes that are about to be added support the cluster's level, and have its encryption keys. Neither
    /// changes on this leader while the guard is held.
    pub(crate) async fn check_joining(
        &self,
        nodes: &BTreeMap<NodeId, Member>,
    ) -> Result<OwnedRwLockReadGuard<()>, MembershipError> {
        let change = Arc::clone(&self.inner.levels.change);
        let guard = tokio::time::timeout(RAISE_TIMEOUT, change.read_owned()).await;
        let guard = guard.map_err(|_| holdfast_core::membership::StepRefusal::ChangeInFlight)?;
        let level = self.cluster_level();
        let pool = &self.inner.pool;
        for (node, member) in nodes {
            let peer = pool.peer(*node, &member.peer);
            peer.reset_backoff();
            let checked = match try_request_report(pool, &peer, *node, member).await {
                Ok(report) => LevelUnsupported::check(level, [report]).map_err(MembershipError::from),
                Err(cause) => {
                    Err(MembershipError::Unreachable { name: member.name.clone(), cause: cause.to_string() })
                }
            };
            checked.inspect_err(|_| pool.retain(|other| other != *node))?;
        }
        self.check_keys_of_joining(nodes).await?;
        Ok(guard)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::domain::{Command, FLOOR, LEVEL, Level, Proposal};
    use holdfast_core::{LogTime, NodeId};
    use holdfast_storage::log_db::LogDb;
    use holdfast_storage::record::FailureKind;
    use openraft::storage::{IOFlushed, RaftLogStorage};

    use super::{LevelReport, LevelUnsupported};
    use crate::codec;
    use crate::replication::log_store::LogStore;
    use crate::types::{Entry, Payload, ProposalBytes, log_id};

    #[tokio::test]
    async fn an_entry_of_an_unsupported_level_stops_the_node_and_never_enters_its_log() {
        let dir = tempfile::TempDir::new().unwrap();
        let path = dir.path().join("log");
        LogDb::create(&path).unwrap();
        let mut store = LogStore::open(&path, &Default::default()).unwrap();
        let raise =
            Proposal { level: Level(LEVEL.0 + 1), time: LogTime::ZERO, replay: None, command: Command::Tick };
        let payload = Payload::Normal(ProposalBytes(raise.encode()));
        let entry = Entry { log_id: log_id(1, NodeId::new(1).unwrap(), 0), payload };
        store.append([entry], IOFlushed::noop()).await.unwrap_err();
        assert_eq!(store.sticky_error().error().unwrap().failure_kind(), FailureKind::Newer);
        assert_eq!(store.db().bounds().last, None);
    }

    #[test]
    fn golden_bytes_of_a_level_report() {
        let record = codec::encode(&[], &Level(2));
        assert_eq!((record[0], &record[5..]), (1, &[2, 0, 0, 0][..]));
        assert_eq!(codec::decode(&[], &record), Ok(Level(2)));
    }

    #[test]
    fn a_silent_member_counts_as_the_floor() {
        let report = |id, supported: Option<u32>| LevelReport {
            node: NodeId::new(id).unwrap(),
            name: format!("n{id}"),
            version: supported.map(|level| format!("0.{level}.0")),
            supported: supported.map(Level),
        };
        let reports = [report(1, Some(6)), report(2, Some(7)), report(3, None)];
        assert_eq!(LevelUnsupported::check(FLOOR, reports.clone()), Ok(()));
        assert_eq!(
            LevelUnsupported::check(Level(7), reports).unwrap_err().to_string(),
            "every member must support cluster level 7, but n1 (0000000000000001) runs version 0.6.0 and supports only \
             level 6, n3 (0000000000000003) did not respond"
        );
    }
}
