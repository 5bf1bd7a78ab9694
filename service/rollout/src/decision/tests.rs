//! The cases that a rollout must get right, with the defaults: first the good releases, and then the bad ones.

use holdfast_api::releases::LABEL_EXIT_CODE;
use holdfast_core::domain::{Cohort, RolloutStep};

use super::world::{End, NEW, Process, World};
use crate::places::{Gate, Places};

/// Each step of a rollout with one share, and a second early and late in it.
const MOMENTS: [(usize, u64); 4] = [(1, 3), (1, 55), (2, 3), (2, 55)];

fn is_at(world: &World, moment: (usize, u64)) -> bool {
    (world.rollout.begun, world.step_second) == moment
}

fn first_holder(world: &World) -> usize {
    world.processes.iter().find(|it| world.has_place(it)).unwrap().slot
}

fn replace(world: &mut World, ended: Vec<Process>, keeps_name: bool) {
    for Process { slot, report, .. } in ended {
        world.start(slot, keeps_name.then_some(report.name));
    }
}

fn expect(mut world: World, end: End, script: impl FnMut(&mut World)) -> World {
    let found = world.run(script);
    assert_eq!(found, end, "in step {} after {} s: {}", world.rollout.begun, world.second, world.said);
    world
}

#[test]
fn good_beside_a_program_that_a_plain_sigterm_or_an_exit_ends() {
    for (pods, is_replaced, keeps_name) in
        [(1, true, true), (1, true, false), (3, true, false), (10, false, false)]
    {
        for moment in MOMENTS {
            let script = |world: &mut World| {
                if is_at(world, moment) {
                    let slot = first_holder(world);
                    let ended = world.kill(|it| it.slot == slot);
                    replace(world, ended.into_iter().filter(|_| is_replaced).collect(), keeps_name);
                }
            };
            expect(World::new(pods, &[20]), End::Current, script);
        }
    }
}

#[test]
fn good_beside_one_sigkill_among_fifty() {
    for moment in MOMENTS {
        let script = |world: &mut World| {
            if is_at(world, moment) {
                let slot = first_holder(world);
                world.kill(|it| it.slot == slot);
            }
        };
        let world = expect(World::new(50, &[20]), End::Current, script);
        assert!(world.second < 130, "it waited for {}", world.said);
    }
}

#[test]
fn good_beside_a_drain_of_eight_seconds_under_a_health_check() {
    for (pods, (step, second)) in [3, 20].into_iter().flat_map(|pods| MOMENTS.map(|moment| (pods, moment))) {
        let mut drained = 0;
        let script = |world: &mut World| {
            if is_at(world, (step, second)) {
                let slot = first_holder(world);
                world.processes.iter_mut().filter(|it| it.slot == slot).for_each(|it| it.is_ill = true);
            }
            drained += u64::from(world.processes.iter().any(|it| it.is_ill));
            let ended = world.stop(|it| it.is_ill && drained > 8);
            replace(world, ended, false);
        };
        expect(World::new(pods, &[20]), End::Current, script);
    }
}

#[test]
fn good_beside_one_pod_in_twenty_that_was_ill_before() {
    for slot in 0..20 {
        let mut world = World::new(20, &[20, 50]);
        world.processes[slot].is_ill = true;
        expect(world, End::Current, |_| {});
    }
}

#[test]
fn good_beside_two_workers_that_are_recycled() {
    for (pods, life) in [(1, 20), (1, 45), (5, 20), (5, 45)] {
        let mut world = World::new(pods, &[20]);
        (0..pods).for_each(|slot| world.start(slot, Some(format!("old-{slot}"))).age = 3);
        let script = |world: &mut World| {
            let ended = world.kill(|it| it.age >= life);
            replace(world, ended, true);
        };
        assert!(expect(world, End::Current, script).second < 130);
    }
}

#[test]
fn good_beside_a_rolling_restart_that_surges() {
    for (pods, reports_end) in [(3, true), (10, true), (10, false), (400, false)] {
        for (begin, changes_leader) in
            [2, 30, 50, 58, 65, 110].into_iter().flat_map(|at| [(at, false), (at, true)])
        {
            // A quarter of the fleet starts every 10 s, and the pods that it replaces stop 15 s later.
            let wave = |slot: usize| begin + 10 * (slot * 4 / pods) as u64;
            let script = |world: &mut World| {
                let second = world.second;
                (0..pods).filter(|slot| wave(*slot) == second).for_each(|slot| _ = world.start(slot, None));
                let is_due =
                    |it: &Process| it.report.name.starts_with("old-") && wave(it.slot) + 15 == second;
                if reports_end {
                    world.stop(is_due)
                } else {
                    world.kill(is_due)
                };
                if changes_leader && second == begin + 25 {
                    world.change_leader();
                }
            };
            expect(World::new(pods, &[20]), End::Current, script);
        }
    }
}

#[test]
fn good_beside_an_autoscaler() {
    let sizes: [&[(u64, usize)]; 4] = [&[(10, 20)], &[(10, 8)], &[(10, 20), (70, 10)], &[(70, 20), (90, 9)]];
    for changes in sizes {
        let script = |world: &mut World| {
            for &(_, size) in changes.iter().filter({
                let second = world.second;
                move |(at, _)| *at == second
            }) {
                world.stop(|it| size <= it.slot);
                (world.processes.len()..size).for_each(|slot| _ = world.start(slot, None));
            }
        };
        expect(World::new(10, &[20]), End::Current, script);
    }
}

#[test]
fn a_fleet_that_halves_in_the_last_step_looks_like_a_fatal_release_so_the_status_names_the_option() {
    let halve = |world: &mut World| drop(world.stop(|it| it.slot >= 5 && it.tested > 0 && it.age > 70));
    let world = expect(World::new(10, &[20]), End::Deadline, halve);
    assert!(world.said.contains("--tolerance"), "{}", world.said);
    let mut tolerant = World::new(10, &[20]);
    tolerant.options.tolerance_percent = Some(50);
    expect(tolerant, End::Current, halve);
}

/// Starts a job every 30 s, which ends after 3 s with the code that `exits_with` has for its release.
fn cron(world: &mut World, exits_with: fn(u64) -> u8) {
    if world.second.is_multiple_of(30) {
        world.start(99, None).report.once = true;
    }
    for Process { mut report, .. } in world.kill(|it| it.report.once && it.age >= 3) {
        report.leaving = true;
        if exits_with(report.received) == 0 {
            report.labels.insert(LABEL_EXIT_CODE.to_owned(), "0".to_owned());
        } else {
            report.applied = 0;
            report.failed = true;
        }
        world.send(&report);
    }
}

#[test]
fn good_with_only_cron_jobs() {
    let world = expect(World::new(0, &[20]), End::Current, |world| cron(world, |_| 0));
    assert!(world.second >= 120 && world.reached.len() >= 2);
}

#[test]
fn good_beside_a_consumer_that_stops_during_an_outage() {
    for (pods, is_replaced) in [(3, true), (10, false)] {
        for moment in MOMENTS {
            let script = |world: &mut World| {
                if is_at(world, moment) {
                    let slot = first_holder(world);
                    let ended = world.kill(|it| it.slot == slot);
                    world.change_leader();
                    replace(world, ended.into_iter().filter(|_| is_replaced).collect(), false);
                }
            };
            expect(World::new(pods, &[20]), End::Current, script);
        }
    }
}

#[test]
fn bad_if_it_ends_eight_of_ten_programs() {
    for (survivors, changes_leader) in (0..9).flat_map(|at| [(at..at + 2, false), (at..at + 2, true)]) {
        let script = |world: &mut World| {
            world.stop(|it| it.tested >= 2 && !survivors.contains(&it.slot));
            if changes_leader && world.second.is_multiple_of(100) {
                world.change_leader();
            }
        };
        let world = expect(World::new(10, &[20]), End::Deadline, script);
        assert!(world.rollout.begun == 2 || world.elders_reached() <= 3, "{:?}", world.reached);
    }
}

#[test]
fn bad_if_they_return_under_new_names() {
    for survivors in (0..9).map(|at| at..at + 2) {
        let script = |world: &mut World| {
            let ended = world.stop(|it| it.tested >= 2 && !survivors.contains(&it.slot));
            replace(world, ended, false);
        };
        let world = expect(World::new(10, &[20]), End::Death, script);
        assert!(world.rollout.begun == 2 || world.elders_reached() <= 2, "{:?}", world.reached);
    }
}

#[test]
fn bad_if_it_crashes_its_canary_again_and_again() {
    for (life, back_off) in [(1, 1), (5, 1), (45, 1), (2, 40)] {
        let mut waiting = Vec::new();
        let script = |world: &mut World| {
            let second = world.second;
            let due = waiting.extract_if(.., |(at, _)| *at <= second).map(|(_, process)| process).collect();
            replace(world, due, true);
            waiting.extend(world.kill(|it| it.tested >= life).into_iter().map(|it| (second + back_off, it)));
        };
        let world = expect(World::new(5, &[20]), End::Death, script);
        assert!(world.elders_reached() <= 2 && world.said.contains("--pause"), "{}", world.said);
    }
}

#[test]
fn bad_if_it_fails_each_start_under_exec_beside_a_healthy_sidecar() {
    expect(World::new(1, &[]), End::Failure, |world| cron(world, |release| u8::from(release == NEW)));
}

#[test]
fn bad_if_it_kills_the_consumers_of_a_later_step() {
    for (pods, changes_leader) in [(10, false), (10, true), (1_000, true)] {
        let script = |world: &mut World| {
            if is_at(world, (2, 3)) {
                world.kill(|it| it.tested < 10);
                if changes_leader {
                    world.change_leader();
                }
            }
        };
        expect(World::new(pods, &[20]), End::Deadline, script);
    }
}

#[test]
fn bad_if_it_kills_the_consumers_that_have_just_replaced_others() {
    for second in [42, 50, 58] {
        let script = |world: &mut World| {
            if is_at(world, (1, second)) {
                let ended = world.kill(|it| it.tested == 0);
                replace(world, ended, false);
            }
            world.kill(|it| it.tested > 0 && it.report.name.starts_with("new-"));
        };
        expect(World::new(4, &[20]), End::Deadline, script);
    }
}

#[test]
fn bad_if_it_fails_the_health_checks_of_its_share() {
    let world = World::new(10, &[20]);
    let script =
        |world: &mut World| world.processes.iter_mut().for_each(|it| it.is_ill = it.report.received == NEW);
    let world = expect(world, End::Failure, script);
    assert!(world.second < 20 && world.elders_reached() == 2);
}

#[test]
fn a_share_is_rounded_up_at_every_size() {
    for (pods, share) in [(3, 1), (41, 13), (1_000, 300)] {
        let world = World::new(pods, &[30]);
        let script = |world: &mut World| assert!(!is_at(world, (1, 50)) || world.reached.len() == share);
        expect(world, End::Current, script);
    }
}

#[test]
fn a_step_without_consumers_keeps_a_chosen_pause_and_needs_one_if_it_has_a_successor() {
    let mut mistyped = World::new(3, &[20]);
    mistyped.rollout.steps[0] = RolloutStep::Labels([("zone".to_owned(), "none".to_owned())].into());
    expect(mistyped, End::Deadline, |_| {});
    expect(World::new(0, &[50]), End::Deadline, |_| {});
    for (pause_ms, seconds) in [(5_000, 0), (600_000, 599)] {
        let mut world = World::new(0, &[]);
        world.rollout.pause_ms = pause_ms;
        assert_eq!(expect(world, End::Current, |_| {}).second, seconds);
    }
}

#[test]
fn a_manual_step_waits_beyond_its_deadline_and_its_leader() {
    let mut world = World::new(4, &[50]);
    world.options.is_manual = true;
    let script = |world: &mut World| match world.step_second {
        100 => world.change_leader(),
        1_000 => {
            let places = Places::from(&world.cohort);
            assert_eq!((places.gate, world.reached.len()), (Gate::Passed, 2 * world.rollout.begun));
            world.cohort = Cohort::from(&Places { gate: Gate::Continued, ..places });
        }
        _ => {}
    };
    assert_eq!(expect(world, End::Current, script).second, 2_002);
}

#[test]
fn a_manual_step_that_has_passed_ends_only_while_its_places_are_healthy() {
    let mut world = World::new(4, &[50]);
    world.options.is_manual = true;
    let script = |world: &mut World| match world.second {
        // Restarts that are far apart do not add up.
        200 | 400 | 600 | 800 => {
            let ended = world.stop(|it| it.tested > 0);
            replace(world, ended, world.second < 500);
        }
        1_000 => drop(world.kill(|_| true)),
        1_002 => {
            world.cohort = Cohort::from(&Places { gate: Gate::Continued, ..Places::from(&world.cohort) })
        }
        1_500 => {
            assert!(
                world.rollout.begun == 1 && world.said.contains("2 of 2 places are vacant"),
                "{}",
                world.said
            );
            (0..2).for_each(|slot| _ = world.start(slot, None));
        }
        2_200 => {
            world.cohort = Cohort::from(&Places { gate: Gate::Continued, ..Places::from(&world.cohort) })
        }
        _ => {}
    };
    assert_eq!(expect(world, End::Current, script).second, 2_201);

    let mut world = World::new(4, &[50]);
    world.options.is_manual = true;
    let world = expect(world, End::Deadline, |world| drop(world.kill(|it| it.tested > 1_000)));
    assert!(world.second > 1_780 && world.elders_reached() == 3, "{}", world.second);
}

#[test]
fn places_survive_their_storage_and_those_of_an_older_leader_are_fixed_anew() {
    let places = Places {
        step: 17,
        gate: Gate::Continued,
        holders: [3, u64::MAX].into(),
        rank_max: Some(9),
        elders: [1 << 40, u64::MAX].into(),
        has_passed_to_elder: true,
        fleet: 100_000,
        spare: 128,
    };
    assert_eq!(Places::from(&Cohort::from(&places)), places);
    let released = Cohort { ranks: [3].into(), rank_max: None, notes: [u64::MAX].into(), flag: true };
    assert_eq!(Places::from(&released), Places { holders: [3].into(), ..Places::default() });
}
