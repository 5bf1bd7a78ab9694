//! Decides whether this node and its leader are alive. It has no clock and does no I/O: the [driver](super::driver) gives it both.
//!
//! The signals have real ages. A finding that only suspects another node turns them into [awake time](holdfast_runtime::awake).
//! One that lets this node serve or lead uses them as they are.
//!
//! The followers replace an unfit leader, because the leader may be unable to do anything but send heartbeats. Each acts on
//! its own observation, and an election needs a quorum of them, so one follower's broken link causes none.

use std::time::Duration;

use holdfast_core::{LeaderId, NodeId};
use holdfast_runtime::awake::{AwakeTime, READ_PERIOD};
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_runtime::serving::Serving;

use super::leader_contact::Contact;
use super::members::condition;
use super::progress::{LogPositions, Progress, Wait};
use super::quorum::Sending;
use super::timeouts::Timeouts;
use super::verdict::{Condition, Conditions, FAST_SYNC_MAX, Impairment, judge};
use super::{HealthProblem, seeded};
use crate::replication::network::VOTE_TIMEOUT;
use crate::types::Vote;
use crate::{DiskReport, Role, Status};

/// On slow disks, the election timeout is this many syncs: a vote can wait for one sync before its own.
const ELECTION_SYNCS: u32 = 3;
/// The pause between the pre-votes of a follower whose leader is unfit.
const CAMPAIGN_PAUSE: Duration = Duration::from_millis(500);
/// The pause between two probes for a removal. A probe costs each member one handshake.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// All that a node observes at one moment.
pub(super) struct Signals<'a> {
    pub(super) status: &'a Status,
    /// The state in which the node serves whatever its contacts are: removed, withdrawn, a standby, or retired.
    pub(super) role: Option<Serving>,
    /// On a leader, the time since a quorum acknowledged it.
    pub(super) quorum_silence: Option<Duration>,
    /// The last message from any leader.
    pub(super) contact: Option<Contact>,
    /// While a call to the leader has no response, the number of its earlier responses.
    pub(super) awaited_response: Option<u64>,
    pub(super) log: LogPositions,
    /// The vote that is being saved, and the last durable one. A node can vote several times in one term.
    pub(super) votes: [Option<Vote>; 2],
    pub(super) disk: DiskReport,
    /// Whether the disk has no space for any entry.
    pub(super) is_full: bool,
    /// The fastest sync of the last seconds, if even that was slow.
    pub(super) slow_sync: Option<Duration>,
    /// The other members that respond.
    pub(super) members: Conditions,
    /// The action that has just been completed.
    pub(super) completed: Option<Action>,
}

/// Work that the monitor asks for. The driver does not wait for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Ping the voters until a quorum responds.
    PingVoters,
    /// Campaign at once, because this leader is silent.
    ReplaceSilent(NodeId),
    /// Campaign, although this leader sends heartbeats.
    ReplaceUnfit(NodeId),
    /// Make a handshake with each member, which shows whether this node was removed.
    ProbeMembers,
}

/// The findings. Everything else in the node reads only these.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Liveness {
    pub(crate) serving: Serving,
    /// Whether this node leads, and no quorum has acknowledged it for longer than an election takes.
    pub(crate) has_lost_quorum: bool,
    /// Whether appends and heartbeats are held back.
    pub(crate) is_quiet: bool,
    /// Whether this node has waited for its own disk or state machine for half of the stall timeout, and so should not lead.
    pub(crate) is_slow: bool,
    /// The stall that this node reports to the others.
    pub(crate) reported_stall: Option<HealthProblem>,
    /// The stall that keeps this node from serving.
    pub(crate) stall: Option<HealthProblem>,
    /// The leader that this node tries to replace.
    pub(crate) unfit_leader: Option<NodeId>,
    /// Whether the leader has been unreachable for so long that it should have been replaced.
    pub(crate) lacks_fit_leader: bool,
    /// The voters to which the leader should give way, the best first.
    pub(crate) successors: Vec<NodeId>,
    /// Whether full voters prevent a quorum, even if the leader has space.
    pub(crate) quorum_lacks_space: bool,
    /// The time that slow disks add to a step of an election.
    pub(crate) election_delay: Duration,
    /// Whether this node's election timeout has passed only because the disks are slow.
    pub(crate) defers_campaign: bool,
}

/// The result of one tick.
#[derive(Debug)]
pub(super) struct Tick {
    pub(super) liveness: Liveness,
    /// Whether the cluster has a leader with a quorum right now.
    pub(super) is_in_service: bool,
    pub(super) actions: Vec<Action>,
    /// The latest time for the next tick.
    pub(super) next: AwakeTime,
}

/// The state that one tick leaves to the next.
pub(super) struct Monitor {
    timeouts: Timeouts,
    started: AwakeTime,
    leadership: (u64, Option<NodeId>, Option<LeaderId>),
    /// On a leader, the last acknowledgement by a quorum.
    acked_at: AwakeTime,
    sending: Sending,
    /// The last message from a leader, and whether the silence after it has started a fast failover.
    heard: Option<(AwakeTime, bool)>,
    /// The last time at which this node had a leader, or needed none.
    led_at: AwakeTime,
    /// The times from which these actions may start again. `None` while one runs.
    next_probe: Option<AwakeTime>,
    next_campaign: Option<AwakeTime>,
    progress: Progress,
    /// The time for which this node has been able to take over.
    fit: Wait<()>,
    /// The time without a response from the leader, while its heartbeats arrive.
    unanswered: Wait<(u64, Option<u64>)>,
    /// The time since this node began or finished saving a vote.
    vote: Wait<[Option<Vote>; 2]>,
}

impl Monitor {
    pub(super) fn new(timeouts: Timeouts, now: AwakeTime) -> Self {
        Self {
            timeouts,
            started: now,
            leadership: Default::default(),
            acked_at: now,
            sending: Sending::Acknowledged,
            heard: None,
            led_at: now,
            next_probe: Some(now),
            next_campaign: Some(now),
            progress: Progress::default(),
            fit: Wait::default(),
            unanswered: Wait::default(),
            vote: Wait::default(),
        }
    }

    pub(super) fn tick(&mut self, now: AwakeTime, seen: &Signals<'_>) -> Tick {
        let liveness = Liveness::default();
        let mut tick = Tick { liveness, is_in_service: false, actions: Vec::new(), next: now + READ_PERIOD };
        match seen.completed {
            Some(Action::ProbeMembers) => self.next_probe = Some(now + PROBE_PAUSE),
            Some(Action::ReplaceUnfit(_)) => self.next_campaign = Some(now + CAMPAIGN_PAUSE),
            Some(Action::PingVoters | Action::ReplaceSilent(_)) | None => {}
        }
        self.check_quorum(now, seen, &mut tick);
        self.check_leader(now, seen, &mut tick);
        // The log of a standby waits for its primary, which is no stall.
        if seen.role != Some(Serving::Standby) {
            self.check_progress(now, seen, &mut tick);
        }
        tick.liveness.serving = seen.role.unwrap_or(if self.timeouts.isolation <= now - self.led_at {
            Serving::Isolated
        } else if tick.liveness.stall.is_some() {
            Serving::Stalled
        } else {
            Serving::Member
        });
        assert!(now < tick.next, "a deadline that has passed would make the driver spin");
        tick
    }

    /// Judges this node as a leader.
    fn check_quorum(&mut self, now: AwakeTime, seen: &Signals<'_>, tick: &mut Tick) {
        let Timeouts { lease, contact, isolation, .. } = self.timeouts;
        let status = seen.status;
        // Winning the election counts as an acknowledgement, and so does the commit of the first entry.
        if std::mem::replace(&mut self.leadership, status.leadership()) != status.leadership() {
            self.acked_at = now;
        }
        // After a pause, the real age points to before the time that an earlier tick has recorded. So the pause does not count.
        self.acked_at = seen.quorum_silence.map_or(self.acked_at, |silence| self.acked_at.max(now - silence));

        let before = self.sending;
        self.sending = if status.role != Role::Leader {
            Sending::Acknowledged
        } else if now < self.acked_at + lease {
            tick.next = tick.next.min(self.acked_at + lease);
            Sending::Acknowledged
        } else {
            before.next(now, seen.completed == Some(Action::PingVoters), &self.timeouts)
        };
        tick.liveness.is_quiet = self.sending.is_quiet();
        if before == Sending::Acknowledged && self.sending.is_quiet() {
            tick.actions.push(Action::PingVoters);
        }

        if status.leading.is_some() {
            let is_lost = contact <= now - self.acked_at && !active(SeededBug::LeadershipUnconfirmed);
            tick.liveness.has_lost_quorum = is_lost;
            // It is isolated at once, and stays so as a follower until it hears a leader.
            self.led_at = if is_lost { now - isolation } else { now };
            // In awake time, a leader that has just thawed would count as in service, and skip its wait for a successor's call.
            tick.is_in_service = seen.quorum_silence.map_or(!is_lost, |silence| silence < contact);
        }
    }

    /// Judges the messages from the leader.
    fn check_leader(&mut self, now: AwakeTime, seen: &Signals<'_>, tick: &mut Tick) {
        let Signals { status, role, contact, .. } = seen;
        if status.membership.members.is_empty() {
            // It waits to be added, or is a standby.
            self.led_at = now;
            self.started = now;
        }
        if let Some(Contact { leader, silence, is_regular }) = *contact {
            tick.is_in_service |= silence < self.timeouts.lease;
            self.heard.take_if(|(heard_at, _)| *heard_at < now - silence);
            let (heard_at, has_failed_over) = self.heard.get_or_insert((now - silence, false));
            if !tick.liveness.has_lost_quorum {
                self.led_at = self.led_at.max(*heard_at);
            }
            let due = *heard_at + self.timeouts.fast_failover;
            if now < due {
                tick.next = tick.next.min(due);
            } else if is_regular && !std::mem::replace(has_failed_over, true) {
                tick.actions.push(Action::ReplaceSilent(leader));
            }
        }
        // A probe does no harm, so it counts real time: a node that was removed during a pause learns that at once.
        let silence = contact.map_or(now - self.started, |contact| contact.silence);
        let may_be_removed = self.timeouts.contact <= silence
            && status.role != Role::Leader
            && *role != Some(Serving::Removed);
        if may_be_removed && self.next_probe.take_if(|due| *due <= now).is_some() {
            tick.actions.push(Action::ProbeMembers);
        }
    }

    /// Judges the progress of this node, and compares it with that of the other members.
    fn check_progress(&mut self, now: AwakeTime, seen: &Signals<'_>, tick: &mut Tick) {
        let Timeouts { stall: timeout, unreachable, .. } = self.timeouts;
        let status = seen.status;
        let found = &mut tick.liveness;
        let is_recent = |silence: Option<Duration>| silence.is_some_and(|silence| silence < timeout / 2);
        let leader_silence = seen.contact.map(|contact| contact.silence);
        let leads = status.role == Role::Leader;
        let hears_leader = !leads && is_recent(leader_silence);
        let is_member = status.membership.members.contains_key(&status.node);

        let leader_commit = seen.log.leader_commit.filter(|_| hears_leader && is_member);
        let leads_quorum = leads && is_recent(seen.quorum_silence);
        self.progress.check(now, &LogPositions { leader_commit, leads_quorum, ..seen.log });
        found.is_slow = self.progress.is_slow(timeout);
        found.reported_stall = self.progress.stall(timeout).map(|stall| stall.problem(status.node));

        let is_awaited = hears_leader && seen.awaited_response.is_some();
        let unanswered = self.unanswered.measure(now, is_awaited, (status.term, seen.awaited_response));
        found.lacks_fit_leader = unreachable + timeout <= unanswered;

        let mut members = seen.members.clone();
        let mut own = condition(found.reported_stall.as_ref().map(|stall| stall.cause.as_str()), seen.disk);
        own.impairment = own.impairment.or(seen.slow_sync.filter(|_| leads).map(Impairment::Slow));
        members.insert(status.node, own);
        if let Some(leader) = status.leader.filter(|_| unreachable <= unanswered) {
            members.insert(
                leader,
                Condition {
                    impairment: Some(Impairment::Unreachable),
                    sync: Duration::ZERO,
                    has_space: true,
                },
            );
        }
        seeded::distort(&mut members, status);
        let verdict = judge(status.node, status.leader, &status.membership.voter_sets, &members);
        let leader = status.leader.and_then(|leader| members.get(&leader));
        let blocking = self.progress.blocking_stall(timeout).filter(|_| verdict.leaves_service);
        found.stall = blocking.map(|stall| stall.problem(status.node));

        // The last report of the leader may date from a stall that this node shared or caused.
        let is_fit = timeout / 2 <= self.fit.measure(now, !found.is_slow && !seen.is_full, ());
        // A silent leader is replaced anyway, and a full one transfers its leadership.
        let is_unfit = hears_leader && leader.is_some_and(|leader| leader.impairment.is_some());
        let replaces = is_unfit && is_fit && verdict.successors.contains(&status.node);
        found.unfit_leader = status.leader.filter(|_| replaces);
        if let Some(leader) = found.unfit_leader
            && self.next_campaign.take_if(|due| *due <= now).is_some()
        {
            tick.actions.push(Action::ReplaceUnfit(leader));
        }

        if verdict.vote_time > FAST_SYNC_MAX {
            found.election_delay = VOTE_TIMEOUT.min(verdict.vote_time * ELECTION_SYNCS);
        }
        // An election may still be under way, and a leader whose process runs may be waiting for its disk. openraft publishes a
        // vote only once it is durable, and its election timer has expired by then.
        let waited =
            leader.and(leader_silence).unwrap_or(Duration::MAX).min(self.vote.measure(now, true, seen.votes));
        let defers = !replaces && waited < found.election_delay && status.membership.voters().len() > 1;
        found.defers_campaign = defers || (leads && active(SeededBug::TransferNeverEnds));
        found.quorum_lacks_space = verdict.quorum_lacks_space;
        found.successors = verdict.successors;
    }
}
