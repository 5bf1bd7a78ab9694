//! The free space and the log positions of the other members.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use futures_util::future::join_all;
use holdfast_core::NodeId;
use holdfast_peer::{CallChannel, Peer};
use holdfast_storage::record::RecordKind;
use holdfast_storage::space::Fullness;
use holdfast_storage::volume::FLOOR_BYTES;
use tokio::time::Instant;

use super::REPORT_TIMEOUT;
use super::admission::{Limits, VALUE_COPIES};
use crate::Handle;
use crate::codec::{Encoded, Malformed, PayloadReader};
use crate::replication::network::decode_response;

/// The request for a node's [`SpaceReport`].
pub(crate) const KIND_SPACE: u8 = 17;

/// A member whose report is older counts for no quorum.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);
/// The time for which the log is kept for an absent member although space is short. It covers a restart.
const ABSENCE_MAX: Duration = Duration::from_secs(30);
/// The room that is enough for copies in a state of any size: many times what they take between two reports.
const COPIES_BYTES_MAX: u64 = 1 << 30;
/// A full member whose log has not grown for this long cannot free the space by itself.
const STUCK_AFTER: Duration = Duration::from_secs(5);

/// A node's last durable entry, and the bytes that it has left for each purpose.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SpaceReport {
    pub(super) flushed: u64,
    pub(crate) data: u64,
    deletes: u64,
    pub(super) snapshot: u64,
}

impl Encoded for SpaceReport {
    const KIND: RecordKind = RecordKind { what: "space report", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        for number in [self.flushed, self.data, self.deletes, self.snapshot] {
            out.put_u64_le(number);
        }
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        Ok(Self { flushed: input.u64()?, data: input.u64()?, deletes: input.u64()?, snapshot: input.u64()? })
    }
}

/// The reason why background work must not copy rows now.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CopiesBlocked {
    #[error("member {member} does not report its free disk space")]
    Absent { member: String },
    #[error("member {member} needs {} MiB of free disk space for new data", needed.div_ceil(1 << 20))]
    Full { member: String, needed: u64 },
}

impl CopiesBlocked {
    /// Returns whether both name the same member for the same reason. The needed space grows with the state, so it does not count.
    #[must_use]
    pub fn has_cause_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Absent { member }, Self::Absent { member: other })
            | (Self::Full { member, .. }, Self::Full { member: other, .. }) => member == other,
            (Self::Absent { .. } | Self::Full { .. }, _) => false,
        }
    }
}

#[derive(Debug)]
struct MemberSpace {
    report: SpaceReport,
    limits: Limits,
    reported_at: Instant,
    /// The last time at which it had space, all entries, or more of them than before.
    advanced_at: Instant,
}

impl MemberSpace {
    fn is_stuck(&self) -> bool {
        self.reported_at.elapsed() < REPORT_AGE_MAX && STUCK_AFTER <= self.advanced_at.elapsed()
    }
}

#[derive(Debug)]
pub(super) struct MemberSpaces {
    members: BTreeMap<NodeId, MemberSpace>,
    started_at: Instant,
}

impl Default for MemberSpaces {
    fn default() -> Self {
        Self { members: BTreeMap::new(), started_at: Instant::now() }
    }
}

impl Handle {
    pub(crate) fn space_report(&self) -> SpaceReport {
        let space = self.inner.data.space();
        let data = space.spare_bytes.saturating_sub(space.left_by_data());
        SpaceReport {
            flushed: self.inner.log.flushed().borrow().unwrap_or(0),
            data: if space.fullness == Fullness::Ample { data } else { 0 },
            deletes: space.spare_bytes.saturating_sub(space.left_by_deletes()),
            snapshot: space.room_for_snapshot(),
        }
    }

    /// Fetches the report of a member.
    pub(crate) async fn poll_space(&self, node: NodeId, peer: &Peer) {
        let disks = &self.inner.disks;
        // The member's measurement is about as old as this node's.
        let measured = disks.ledger.lock().measured;
        let applied = self.applied().index;
        let Ok(response) = peer.call(CallChannel::Control, KIND_SPACE, Bytes::new(), REPORT_TIMEOUT).await
        else {
            return;
        };
        let Ok(report) = decode_response::<SpaceReport>(&response) else { return };
        let limits = {
            let log = self.inner.log.db();
            let sizes = log.sizes();
            let lacked = VALUE_COPIES
                * sizes.bytes_after(Some(report.flushed)).saturating_sub(sizes.bytes_after(applied));
            let limit = |room: u64| measured.saturating_add(room.saturating_sub(lacked));
            // The report lacks this room, so it is derived from the member's spare bytes and this node's margin.
            let margin = self.inner.data.space().left_by_replication() - FLOOR_BYTES;
            let session_ends = report.deletes.max(report.snapshot.saturating_sub(margin));
            Limits {
                data: limit(report.data),
                deletes: limit(report.deletes),
                session_ends: limit(session_ends),
            }
        };
        let now = Instant::now();
        let members = &mut disks.members.lock().members;
        let is_stuck = |before: &&MemberSpace| {
            report.data == 0 && report.flushed == before.report.flushed && Some(report.flushed) < applied
        };
        let advanced_at = members.get(&node).filter(is_stuck).map_or(now, |before| before.advanced_at);
        members.insert(node, MemberSpace { report, limits, reported_at: now, advanced_at });
    }

    /// Returns the highest limits that this node and enough others for a quorum can follow.
    pub(super) fn quorum_limits(&self) -> Limits {
        let status = self.status();
        let members = &mut self.inner.disks.members.lock().members;
        members.retain(|node, _| status.membership.members.contains_key(node));
        let limits_of = |node: &NodeId| match members.get(node) {
            Some(member) => (member.reported_at.elapsed() < REPORT_AGE_MAX).then_some(member.limits),
            None => (*node == status.node).then_some(Limits::NONE),
        };
        let limit = |part: fn(Limits) -> u64| {
            let of_sets = status.membership.voter_sets.iter().filter_map(|voters| {
                let mut limits: Vec<u64> = voters.iter().filter_map(limits_of).map(part).collect();
                limits.sort_unstable();
                // Without reports from a quorum, it is not space that is known to be lacking.
                limits.into_iter().nth_back(voters.len() / 2)
            });
            of_sets.min().unwrap_or(u64::MAX)
        };
        Limits {
            data: limit(|limits| limits.data),
            deletes: limit(|limits| limits.deletes),
            session_ends: limit(|limits| limits.session_ends),
        }
    }

    /// Returns the last reports of the members that run or may be restarting. One that has not reported since this node started
    /// counts as having no space, and only the entries up to `purged`.
    pub(super) fn recent_reports(&self, purged: u64) -> Vec<SpaceReport> {
        let status = self.status();
        let spaces = self.inner.disks.members.lock();
        let others = status.membership.members.keys().filter(|node| **node != status.node);
        others
            .filter_map(|node| match spaces.members.get(node) {
                Some(member) => (member.reported_at.elapsed() < ABSENCE_MAX).then_some(member.report),
                None => (spaces.started_at.elapsed() < ABSENCE_MAX)
                    .then(|| SpaceReport { flushed: purged, ..SpaceReport::default() }),
            })
            .collect()
    }

    /// Checks that every member has room for background work that copies rows. The originals stay until a compaction. An absent
    /// member counts too, because it will apply the same entries when it returns.
    ///
    /// # Errors
    /// The first member that is not known to have the room.
    pub fn check_room_for_copies(&self) -> Result<(), CopiesBlocked> {
        let needed = self.inner.state.current().size().clamp(1, COPIES_BYTES_MAX);
        let status = self.status();
        let own = self.space_report();
        let spaces = self.inner.disks.members.lock();
        for (node, member) in &status.membership.members {
            let recent =
                spaces.members.get(node).filter(|space| space.reported_at.elapsed() < REPORT_AGE_MAX);
            let report = if *node == status.node { Some(own) } else { recent.map(|space| space.report) };
            let report = report.ok_or_else(|| CopiesBlocked::Absent { member: member.name.clone() })?;
            if report.data < needed {
                return Err(CopiesBlocked::Full { member: member.name.clone(), needed });
            }
        }
        Ok(())
    }

    /// Returns the other voters that can still append releases, if they are a quorum.
    pub(crate) async fn quorum_for_releases(&self) -> Vec<NodeId> {
        let status = self.status();
        let has_room = async |node: NodeId| {
            let peer = self.inner.pool.latest(node)?;
            let response =
                peer.call(CallChannel::Control, KIND_SPACE, Bytes::new(), REPORT_TIMEOUT).await.ok()?;
            let report: SpaceReport = decode_response(&response).ok()?;
            (report.snapshot > 0).then_some(node)
        };
        let voters = status.membership.voters();
        let others = voters.iter().copied().filter(|node| *node != status.node);
        let found: Vec<NodeId> = join_all(others.map(has_room)).await.into_iter().flatten().collect();
        if voters.len() / 2 < found.len() { found } else { Vec::new() }
    }

    /// Returns whether a member has stopped following for lack of space.
    pub(crate) fn is_stuck_for_space(&self, node: NodeId) -> bool {
        self.inner.disks.members.lock().members.get(&node).is_some_and(MemberSpace::is_stuck)
    }

    /// Returns the report of a member that has no space for its next entries: of several, the one with the most room.
    pub(super) fn stuck_member(&self) -> Option<SpaceReport> {
        let spaces = self.inner.disks.members.lock();
        let stuck = spaces.members.values().filter(|member| member.is_stuck());
        stuck.map(|member| member.report).max_by_key(|report| report.snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::SpaceReport;
    use crate::codec;

    #[test]
    fn golden_bytes_of_a_report() {
        let report = SpaceReport { flushed: 1, data: 2, deletes: 3, snapshot: 4 };
        let record = codec::encode(&[], &report);
        assert_eq!((record[0], &record[5..]), (1, [1, 2, 3, 4].map(u64::to_le_bytes).as_flattened()));
        assert_eq!(codec::decode(&[], &record), Ok(report));
    }
}
