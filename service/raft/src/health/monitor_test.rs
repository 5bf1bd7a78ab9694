//! The monitor in the situations of a cluster of three, with the default timeouts and no Raft.

use std::time::Duration;

use holdfast_core::{LeaderId, Member, NodeId, Term};
use holdfast_runtime::awake::{AwakeClock, AwakeTime};
use holdfast_runtime::serving::Serving;

use super::leader_contact::Contact;
use super::monitor::{Action, Monitor, Signals, Tick};
use super::progress::LogPositions;
use super::timeouts::Timeouts;
use super::verdict::{Condition, Impairment};
use crate::{DiskReport, Role, Status};

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn node(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

/// The status of node 1, with this leader.
fn status(leader: u64) -> Status {
    let mut status = Status { term: 2, leader: Some(node(leader)), ..Status::initial(node(1)) };
    status.membership.members = [1, 2, 3].map(|id| (node(id), Member::default())).into();
    status.membership.voter_sets = vec![[1, 2, 3].map(node).into()];
    if leader == 1 {
        status.role = Role::Leader;
        status.leading = Some(LeaderId { term: Term(2), node: node(1) });
    }
    status
}

/// A node that has just heard its leader or its quorum, and whose members are all well.
fn healthy(status: &Status) -> Signals<'_> {
    let leads = status.role == Role::Leader;
    let well = Condition { impairment: None, sync: ms(1), has_space: true };
    Signals {
        status,
        role: None,
        quorum_silence: leads.then_some(ms(0)),
        contact: (!leads).then_some(Contact { leader: node(2), silence: ms(0), is_regular: true }),
        awaited_response: None,
        log: LogPositions::default(),
        votes: [None; 2],
        disk: DiskReport { has_space: true, sync: Some(ms(1)) },
        is_full: false,
        slow_sync: None,
        members: [(node(2), well), (node(3), well)].into(),
        completed: None,
    }
}

/// Makes the last message this many real milliseconds old.
fn silent_for(seen: &mut Signals<'_>, silence_ms: u64) {
    seen.quorum_silence = seen.quorum_silence.map(|_| ms(silence_ms));
    seen.contact = seen.contact.map(|contact| Contact { silence: ms(silence_ms), ..contact });
}

/// Ticks every 100 ms of awake time, for 8 s. `change` gets that time. Actions never complete, unless `change` says so.
fn run(status: &Status, change: impl Fn(u64, &mut Signals<'_>)) -> Vec<Tick> {
    let start: AwakeTime = AwakeClock::new(tokio::time::Instant::now()).read().awake;
    let mut monitor = Monitor::new(Timeouts::of_election(ms(400), ms(800)), start);
    let tick = |at_ms| {
        let mut seen = healthy(status);
        change(at_ms, &mut seen);
        monitor.tick(start + ms(at_ms), &seen)
    };
    (0..8_000).step_by(100).map(tick).collect()
}

/// Returns the times at which a finding begins and ends.
fn changes(ticks: &[Tick], finding: impl Fn(&Tick) -> bool) -> Vec<u64> {
    let mut before = false;
    let is_change = |(_, tick): &(u64, &Tick)| std::mem::replace(&mut before, finding(tick)) != before;
    (0..).step_by(100).zip(ticks).filter(is_change).map(|(at_ms, _)| at_ms).collect()
}

fn actions(ticks: &[Tick]) -> Vec<(u64, Action)> {
    (0..)
        .step_by(100)
        .zip(ticks)
        .flat_map(|(at_ms, tick)| tick.actions.iter().map(move |action| (at_ms, *action)))
        .collect()
}

fn is_isolated(tick: &Tick) -> bool {
    tick.liveness.serving == Serving::Isolated
}

#[test]
fn a_healthy_node_serves_and_does_nothing() {
    for leader in [1, 2] {
        let ticks = run(&status(leader), |_, _| {});
        assert!(ticks.iter().all(|tick| tick.is_in_service && tick.liveness == super::Liveness::default()));
        assert_eq!(actions(&ticks), []);
    }
}

#[test]
fn a_leader_without_a_quorum_alternates_between_quiet_and_sending() {
    // The time of the response to its pings, that of the next acknowledgement, and when it is quiet and without a quorum.
    let table: [(u64, u64, &[u64], &[u64]); 4] = [
        (u64::MAX, u64::MAX, &[800, 3_200, 5_600], &[1_600]),
        (900, u64::MAX, &[800, 900, 1_700, 4_100, 6_500], &[1_600]),
        (900, 1_000, &[800, 900], &[]),
        (u64::MAX, 3_500, &[800, 3_200], &[1_600, 3_500]),
    ];
    for (pinged_ms, acked_ms, quiet, lost) in table {
        let ticks = run(&status(1), |at_ms, seen| {
            silent_for(seen, if at_ms < acked_ms { at_ms } else { 0 });
            seen.completed = (at_ms == pinged_ms).then_some(Action::PingVoters);
        });
        assert_eq!(changes(&ticks, |tick| tick.liveness.is_quiet), quiet);
        assert_eq!(changes(&ticks, |tick| tick.liveness.has_lost_quorum), lost);
        assert_eq!(changes(&ticks, is_isolated), lost);
        assert_eq!(actions(&ticks), [(800, Action::PingVoters)]);
    }
}

#[test]
fn a_follower_replaces_a_silent_leader_once_and_then_asks_whether_it_was_removed() {
    let probes = [(1_600, Action::ProbeMembers), (3_000, Action::ProbeMembers)];
    for (is_regular, failover) in [(true, &[(600, Action::ReplaceSilent(node(2)))][..]), (false, &[])] {
        let ticks = run(&status(2), |at_ms, seen| {
            seen.contact = Some(Contact { leader: node(2), silence: ms(at_ms), is_regular });
            seen.completed = (at_ms == 2_000).then_some(Action::ProbeMembers);
        });
        assert_eq!(actions(&ticks), [failover, &probes].concat());
        assert_eq!(changes(&ticks, is_isolated), [2_400]);
        assert_eq!(changes(&ticks, |tick| tick.is_in_service), [0, 800]);
    }
}

#[test]
fn a_pause_is_no_reason_for_suspicion_but_ends_the_service_at_once() {
    // The process is paused for a minute after 1 s, and reads its first message 300 ms after that.
    let thawed = |at_ms, seen: &mut Signals<'_>| {
        silent_for(seen, if (1_100..1_400).contains(&at_ms) { 60_000 + at_ms - 1_000 } else { 0 });
    };
    for (leader, expected) in [(1, &[][..]), (2, &[(1_100, Action::ProbeMembers)])] {
        let ticks = run(&status(leader), thawed);
        assert!(ticks.iter().all(|tick| tick.liveness == super::Liveness::default()));
        assert_eq!(actions(&ticks), expected);
        assert_eq!(changes(&ticks, |tick| tick.is_in_service), [0, 1_100, 1_400]);
    }
}

#[test]
fn a_follower_replaces_an_unfit_leader_only_while_it_is_fit_itself() {
    fn stall_leader(seen: &mut Signals<'_>) {
        seen.members.get_mut(&node(2)).unwrap().impairment = Some(Impairment::Stalled);
    }
    type Fault = fn(&mut Signals<'_>);
    // The fault, and the times from which the node campaigns and reports that it lacks a fit leader.
    let table: [(Fault, &[u64], &[u64]); 5] = [
        (stall_leader, &[1_200], &[]),
        (|seen| seen.awaited_response = Some(7), &[3_200], &[5_600]),
        (
            |seen| {
                stall_leader(seen);
                seen.is_full = true;
            },
            &[],
            &[],
        ),
        (
            |seen| {
                stall_leader(seen);
                seen.log.is_syncing = true;
            },
            &[],
            &[],
        ),
        (
            |seen| {
                stall_leader(seen);
                seen.members.remove(&node(3));
            },
            &[],
            &[],
        ),
    ];
    for (fault, unfit, lacking) in table {
        let ticks = run(&status(2), |_, seen| fault(seen));
        assert_eq!(changes(&ticks, |tick| tick.liveness.unfit_leader == Some(node(2))), unfit);
        assert_eq!(changes(&ticks, |tick| tick.liveness.lacks_fit_leader), lacking);
        assert_eq!(
            actions(&ticks),
            Vec::from_iter(unfit.iter().map(|at_ms| (*at_ms, Action::ReplaceUnfit(node(2)))))
        );
    }
}

#[test]
fn a_stalled_node_leaves_the_service_unless_its_role_says_more() {
    for (role, serving, reported) in [
        (None, Serving::Stalled, &[2_400][..]),
        (Some(Serving::Retired), Serving::Retired, &[2_400]),
        (Some(Serving::Standby), Serving::Standby, &[]),
    ] {
        let ticks = run(&status(2), |_, seen| {
            seen.role = role;
            seen.log.is_syncing = true;
        });
        assert_eq!(changes(&ticks, |tick| tick.liveness.reported_stall.is_some()), reported);
        assert_eq!(ticks[24].liveness.serving, serving);
    }
}

#[test]
fn slow_disks_put_off_a_campaign_for_three_syncs() {
    let ticks = run(&status(2), |at_ms, seen| {
        silent_for(seen, at_ms);
        seen.disk.sync = Some(ms(500));
        seen.members.values_mut().for_each(|member| member.sync = ms(500));
    });
    assert_eq!(changes(&ticks, |tick| tick.liveness.defers_campaign), [0, 1_500]);
}
