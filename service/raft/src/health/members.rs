//! Polls the other members for their stalls, disks and clocks.
//!
//! The calls use the append connections, so they also test the path of entries and of forwarded requests while there are none.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::{BufMut as _, Bytes};
use holdfast_core::NodeId;
use holdfast_peer::{CallChannel, CallError, DialError, NotSent};
use holdfast_runtime::awake::{AwakeTime, READ_PERIOD};
use holdfast_storage::record::RecordKind;

use crate::codec::{Encoded, Malformed, PayloadReader, put_text};
use crate::disk::disk_report_of;
use crate::health::clock::{ClockComparison, ClockReading, ClockSample};
use crate::health::verdict::{Condition, Conditions, Impairment};
use crate::health::{HealthProblem, PACKET_BYTES_MAX};
use crate::replication::network::decode_response;
use crate::{DiskReport, Handle, Status};

/// The request for a node's [`HealthReport`].
pub(crate) const KIND_HEALTH: u8 = 0x60;

/// The interval at which a node polls each member. It polls the leader twice as often.
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// The clocks of this process.
#[derive(Debug)]
pub(super) struct ProcessClock {
    process: u64,
    started: Instant,
}

impl Default for ProcessClock {
    fn default() -> Self {
        Self { process: rand::random(), started: Instant::now() }
    }
}

impl ProcessClock {
    fn read(&self) -> ClockReading {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        ClockReading { process: self.process, monotonic: self.started.elapsed(), wall }
    }
}

/// A node's clocks, and the cause and description of its stall.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HealthReport {
    clock: ClockReading,
    stall: Option<(String, String)>,
}

impl Encoded for HealthReport {
    const KIND: RecordKind = RecordKind { what: "health report", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.clock.process);
        for time in [self.clock.monotonic, self.clock.wall] {
            out.put_u64_le(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
        }
        out.put_u8(self.stall.is_some().into());
        if let Some((cause, detail)) = &self.stall {
            put_text(out, cause);
            put_text(out, detail);
        }
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let process = input.u64()?;
        let monotonic = Duration::from_nanos(input.u64()?);
        let wall = Duration::from_nanos(input.u64()?);
        let stall = if input.bool()? { Some((input.text()?, input.text()?)) } else { None };
        Ok(Self { clock: ClockReading { process, monotonic, wall }, stall })
    }
}

/// A request for the report of one member.
pub(super) struct Poll {
    node: NodeId,
    address: String,
    /// The size of its body, which the member ignores.
    padding: usize,
}

/// The results of polling one member.
#[derive(Debug, Default)]
pub(super) struct PolledMember {
    /// The start of the last call.
    polled_at: Option<AwakeTime>,
    is_polling: bool,
    /// Whether a call is in flight, or the last one failed.
    pub(super) is_response_due: bool,
    pub(super) responses: u64,
    /// Whether the last completed call had a response.
    is_reachable: bool,
    pub(super) stall: Option<(String, String)>,
    disk: Option<DiskReport>,
    /// The cause and the description, if the handshake of the last call failed.
    handshake_failure: Option<(&'static str, String)>,
    clock: ClockComparison,
}

/// The results of polling all other members.
#[derive(Debug, Default)]
pub(super) struct MemberReports(BTreeMap<NodeId, PolledMember>);

impl MemberReports {
    pub(super) fn get(&self, node: NodeId) -> Option<&PolledMember> {
        self.0.get(&node)
    }

    /// Forgets a stall from before the member became the leader.
    pub(super) fn forget_stall(&mut self, leader: Option<NodeId>) {
        if let Some(member) = leader.and_then(|leader| self.0.get_mut(&leader)) {
            member.stall = None;
        }
    }

    /// Returns the polls to send now.
    pub(super) fn take_due(&mut self, now: AwakeTime, status: &Status, is_member: bool) -> Vec<Poll> {
        let members = &status.membership.members;
        self.0.retain(|node, _| is_member && members.contains_key(node));
        let mut due = Vec::new();
        for (node, member) in members.iter().filter(|(node, _)| is_member && **node != status.node) {
            let polled = self.0.entry(*node).or_default();
            let leads = status.leader == Some(*node);
            let period = if leads { POLL_PERIOD / 2 } else { POLL_PERIOD };
            // A new member is polled at once, because it counts for no quorum until it has reported.
            let is_due = polled.polled_at.is_none_or(|at| period <= now - at + READ_PERIOD / 2);
            if is_due && !polled.is_polling {
                // A link that drops full packets passes small calls again on each new connection. So after a failure, only a
                // full packet shows that the leader is reachable.
                let padding = if leads && polled.is_response_due { PACKET_BYTES_MAX } else { 0 };
                polled.polled_at = Some(now);
                polled.is_polling = true;
                polled.is_response_due = true;
                due.push(Poll { node: *node, address: member.peer.clone(), padding });
            }
        }
        due
    }

    /// Returns the conditions of the members that respond.
    pub(super) fn conditions(&self) -> Conditions {
        let present = self.0.iter().filter(|(_, member)| member.is_reachable);
        present
            .map(|(node, member)| {
                let disk = member.disk.unwrap_or(DiskReport { has_space: true, sync: None });
                (*node, condition(member.stall.as_ref().map(|(cause, _)| cause.as_str()), disk))
            })
            .collect()
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = HealthProblem> {
        self.0.iter().flat_map(|(node, member)| {
            let handshake =
                member.handshake_failure.clone().map(|(cause, detail)| (cause.to_owned(), detail));
            let clock = member.clock.describe().map(|detail| ("clock".to_owned(), detail));
            let is_full = member.is_reachable && member.disk.is_some_and(|disk| !disk.has_space);
            let space = is_full.then(|| {
                ("space".to_owned(), "has a nearly full disk; free up space or expand its volume".to_owned())
            });
            let all = [member.stall.clone(), space, handshake, clock].into_iter().flatten();
            all.map(|(cause, detail)| HealthProblem { node: *node, cause, detail })
        })
    }

    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates, and fractions do not matter")]
    pub(super) fn clock_offsets_ms(&self, status: &Status) -> Vec<i64> {
        let offset_ms = |voter: NodeId| {
            let member = self.0.get(&voter).filter(|member| member.clock.has_sample());
            let seconds = member.map(|member| member.clock.offset_seconds().unwrap_or(0.0));
            seconds.or((voter == status.node).then_some(0.0)).map(|seconds| (1e3 * seconds).ceil() as i64)
        };
        status.membership.voters().into_iter().filter_map(offset_ms).collect()
    }

    pub(super) fn median_clock_offset_ms(&self, status: &Status) -> i64 {
        let mut offsets = self.clock_offsets_ms(status);
        offsets.sort_unstable();
        offsets.get(offsets.len() / 2).copied().unwrap_or(0)
    }
}

/// Returns the condition of a member from the cause of its stall and its disk report.
pub(super) fn condition(stall: Option<&str>, DiskReport { has_space, sync }: DiskReport) -> Condition {
    let impairment = stall.map(|cause| match cause {
        "commit" | "replication" => Impairment::Starved,
        _ => Impairment::Stalled,
    });
    Condition { impairment, sync: sync.unwrap_or_default(), has_space }
}

/// Returns the cause and the description of a handshake that fails until an administrator acts.
#[expect(clippy::wildcard_enum_match_arm, reason = "any other error can also be an outage")]
fn handshake_failure(error: &CallError) -> Option<(&'static str, String)> {
    let CallError::NotSent(NotSent::Unreachable(error)) = error else { return None };
    match error {
        // Only TLS itself reports this kind. A peer that has no TLS, or exits, only closes the connection.
        DialError::Tls { cause, .. } if cause.kind() == ErrorKind::InvalidData => Some((
            "certificate",
            format!(
                "fails the TLS handshake with this node: {cause}; check the certificates, CAs and clocks of both"
            ),
        )),
        DialError::TooOld { cause, .. } => Some(("version", cause.to_string())),
        _ => None,
    }
}

impl Handle {
    /// Returns this node's report. It waits for neither Raft nor the disk.
    pub(crate) fn health_report(&self) -> HealthReport {
        let health = &self.inner.health;
        let stall = self.liveness().reported_stall.clone().map(|problem| (problem.cause, problem.detail));
        HealthReport { clock: health.clock.read(), stall }
    }

    pub(super) async fn poll_member(&self, Poll { node, address, padding }: Poll) {
        let pool = &self.inner.pool;
        let health = &self.inner.health;
        // The pool may know a newer address than the membership does.
        let peer = pool.latest(node).unwrap_or_else(|| pool.peer(node, &address));
        let sent = health.clock.read();
        let body = Bytes::from(vec![0; padding]);
        let result = peer.call(CallChannel::Append, KIND_HEALTH, body, 2 * health.timeouts.stall).await;
        let received = health.clock.read();
        let disk = if result.is_ok() {
            tokio::join!(disk_report_of(&peer), self.poll_space(node, &peer)).0
        } else {
            None
        };
        let mut members = health.members.lock();
        let Some(member) = members.0.get_mut(&node) else { return };
        member.is_polling = false;
        member.disk = disk.or(member.disk);
        // A full window shows only that the connection is busy.
        member.is_reachable = matches!(result, Ok(_) | Err(CallError::NotSent(NotSent::WindowFull)));
        member.is_response_due = !member.is_reachable;
        member.responses += u64::from(member.is_reachable);
        member.handshake_failure = result.as_ref().err().and_then(handshake_failure);
        match result.ok().and_then(|response| decode_response(&response).ok()) {
            Some(HealthReport { clock, stall }) => {
                member.stall = stall;
                member.clock.record(ClockSample { sent, remote: clock, received });
            }
            None => (member.stall, member.clock) = Default::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn a_member_that_reports_no_clock_does_not_agree_with_this_node() {
        let [this, ahead, old] = [1, 2, 3].map(|number| NodeId::new(number).unwrap());
        let mut status = Status::initial(this);
        status.membership.voter_sets = vec![[this, ahead, old].into()];
        let reachable = || PolledMember { is_reachable: true, ..PolledMember::default() };
        let at = |seconds| ClockReading {
            process: 1,
            monotonic: Duration::ZERO,
            wall: Duration::from_secs(seconds),
        };
        let mut sampled = reachable();
        sampled.clock.record(ClockSample { sent: at(0), remote: at(600), received: at(0) });
        assert_eq!(
            MemberReports([(ahead, sampled), (old, reachable())].into()).median_clock_offset_ms(&status),
            600_000
        );
    }

    #[test]
    fn golden_bytes_of_a_report() {
        let clock =
            ClockReading { process: 1, monotonic: Duration::from_nanos(2), wall: Duration::from_nanos(3) };
        let clocks = [1_u64, 2, 3].map(u64::to_le_bytes).concat();
        let stall = ("a".to_owned(), "bc".to_owned());
        for (stall, bytes) in [(None, &b"\0"[..]), (Some(stall), b"\x01\x01\0\0\0a\x02\0\0\0bc")] {
            let report = HealthReport { clock, stall };
            let record = codec::encode(&[], &report);
            assert_eq!((record[0], &record[5..]), (1, &[&clocks[..], bytes].concat()[..]));
            assert_eq!(codec::decode(&[], &record), Ok(report));
        }
    }
}
