//! The seeded bugs that distort what a node knows of the members' health.

use std::time::Duration;

use holdfast_runtime::seeded_bugs::{SeededBug, active};

use super::verdict::{Conditions, Impairment};
use crate::Status;

pub(super) fn distort(members: &mut Conditions, status: &Status) {
    for (node, member) in members {
        let leads = status.leader == Some(*node);
        let is_this = status.node == *node;
        member.impairment.take_if(|impairment| match impairment {
            Impairment::Stalled if leads => active(SeededBug::HungLeaderStays),
            Impairment::Starved if leads => active(SeededBug::StarvedLeaderStays),
            Impairment::Stalled if is_this => active(SeededBug::StalledFollowerReady),
            Impairment::Stalled => active(SeededBug::SlowDiskIsDead),
            Impairment::Starved | Impairment::Slow(_) | Impairment::Unreachable => false,
        });
        if active(SeededBug::SlowDiskIsDead) {
            member.sync = Duration::ZERO;
        }
    }
}
