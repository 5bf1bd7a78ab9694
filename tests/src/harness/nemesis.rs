//! Injects faults on a seeded schedule, and records which nodes they hit.
//!
//! The seed determines the schedule but not the affected nodes, because leadership moves. Every injected fault is
//! therefore recorded, so that a test can fail when too few of them hit the leader.

use std::time::{Duration, Instant};

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::harness::cluster::Cluster;

/// A kind of fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum FaultAction {
    /// SIGKILL to the leader; restarted after a while.
    KillLeader {
        /// How long it stays down once the others have a leader.
        down_ms: u64,
    },
    /// SIGKILL to one node, whatever its role.
    KillNode {
        /// Its index.
        node: usize,
        /// How long it stays down.
        down_ms: u64,
    },
    /// SIGSTOP to the leader; resumed after a while.
    PauseLeader {
        /// How long it is stopped.
        pause_ms: u64,
    },
    /// SIGSTOP to one node.
    PauseNode {
        /// Its index.
        node: usize,
        /// How long it is stopped.
        pause_ms: u64,
    },
    /// SIGKILL to all nodes, restarted at once.
    KillAll,
}

/// A fault and the delay before it, counted from the end of the previous one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledFault {
    /// The delay.
    pub after_ms: u64,
    /// The fault.
    pub action: FaultAction,
}

/// The relative frequency of each kind of fault, and the limits of its timing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultMix {
    /// Weight of leader kills.
    pub kill_leader: u32,
    /// Weight of kills of any node.
    pub kill_node: u32,
    /// Weight of leader pauses.
    pub pause_leader: u32,
    /// Weight of pauses of any node.
    pub pause_node: u32,
    /// Weight of kills of all nodes.
    pub kill_all: u32,
    /// Maximum delay before a fault.
    pub gap_ms_max: u64,
    /// Maximum time for which a node stays down or paused.
    pub down_ms_max: u64,
}

impl Default for FaultMix {
    fn default() -> Self {
        Self {
            kill_leader: 5,
            kill_node: 2,
            pause_leader: 3,
            pause_node: 2,
            kill_all: 1,
            gap_ms_max: 1_500,
            down_ms_max: 3_000,
        }
    }
}

/// A sequence of faults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The faults, in order.
    pub faults: Vec<ScheduledFault>,
}

impl Schedule {
    /// Generates `count` faults for `nodes` nodes. Equal arguments give equal schedules. If all weights are zero, the
    /// schedule is empty.
    pub fn seeded(seed: u64, count: usize, nodes: usize, mix: FaultMix) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let total = mix.kill_leader + mix.kill_node + mix.pause_leader + mix.pause_node + mix.kill_all;
        if total == 0 || nodes == 0 {
            return Self::default();
        }
        let faults = (0..count).map(|_| {
            let after_ms = rng.random_range(0..=mix.gap_ms_max);
            let down_ms = rng.random_range(0..=mix.down_ms_max);
            let node = rng.random_range(0..nodes);
            let kinds = [
                (mix.kill_leader, FaultAction::KillLeader { down_ms }),
                (mix.kill_node, FaultAction::KillNode { node, down_ms }),
                (mix.pause_leader, FaultAction::PauseLeader { pause_ms: down_ms }),
                (mix.pause_node, FaultAction::PauseNode { node, pause_ms: down_ms }),
                (mix.kill_all, FaultAction::KillAll),
            ];
            ScheduledFault { after_ms, action: pick(rng.random_range(0..total), kinds) }
        });
        Self { faults: faults.collect() }
    }
}

/// The kind whose share of the weights contains `point`, which lies below their sum.
fn pick(mut point: u32, kinds: [(u32, FaultAction); 5]) -> FaultAction {
    for (weight, action) in kinds {
        if point < weight {
            return action;
        }
        point -= weight;
    }
    FaultAction::KillAll
}

/// A fault that was injected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InjectedFault {
    /// The fault.
    pub action: FaultAction,
    /// The nodes that it hit, by index.
    pub nodes: Vec<usize>,
    /// Whether the leader was among them.
    pub hit_leader: bool,
    /// The time until a leader served again, if the fault killed the leader.
    pub leaderless_ms: Option<u64>,
}

/// Runs fault schedules.
#[derive(Debug, Default)]
pub struct Nemesis {
    injected: Vec<InjectedFault>,
}

impl Nemesis {
    /// Injects faults until the schedule ends or `stop` is cancelled, and leaves all nodes running and serving.
    pub async fn run(
        &mut self,
        schedule: &Schedule,
        cluster: &mut Cluster,
        stop: &CancellationToken,
    ) -> Result<()> {
        for fault in &schedule.faults {
            let wait = tokio::time::sleep(Duration::from_millis(fault.after_ms));
            if stop.run_until_cancelled(wait).await.is_none() {
                break;
            }
            let hit = inject(&fault.action, cluster).await.map_err(|error| cluster.explain(error))?;
            self.injected.push(hit);
        }
        cluster.wait_serving().await
    }

    /// The injected faults, in order.
    pub fn injected(&self) -> &[InjectedFault] {
        &self.injected
    }

    /// The number of kills that hit the leader.
    pub fn leader_kills(&self) -> usize {
        self.count(|action| match action {
            FaultAction::KillLeader { .. } | FaultAction::KillNode { .. } | FaultAction::KillAll => true,
            FaultAction::PauseLeader { .. } | FaultAction::PauseNode { .. } => false,
        })
    }

    /// The number of pauses that hit the leader.
    pub fn leader_pauses(&self) -> usize {
        self.count(|action| match action {
            FaultAction::PauseLeader { .. } | FaultAction::PauseNode { .. } => true,
            FaultAction::KillLeader { .. } | FaultAction::KillNode { .. } | FaultAction::KillAll => false,
        })
    }

    fn count(&self, counts: impl Fn(&FaultAction) -> bool) -> usize {
        self.injected.iter().filter(|hit| hit.hit_leader && counts(&hit.action)).count()
    }
}

async fn inject(action: &FaultAction, cluster: &mut Cluster) -> Result<InjectedFault> {
    let leader = cluster.wait_leader().await?;
    let all: Vec<usize> = (0..cluster.nodes().len()).collect();
    let (nodes, leaderless_ms) = match action {
        FaultAction::KillLeader { down_ms } => (vec![leader], kill(cluster, leader, leader, *down_ms).await?),
        FaultAction::KillNode { node, down_ms } => {
            (vec![*node], kill(cluster, *node, leader, *down_ms).await?)
        }
        FaultAction::PauseLeader { pause_ms } => (vec![leader], pause(cluster, leader, *pause_ms).await?),
        FaultAction::PauseNode { node, pause_ms } => (vec![*node], pause(cluster, *node, *pause_ms).await?),
        FaultAction::KillAll => {
            cluster.kill_all()?;
            let killed = Instant::now();
            cluster.start_all()?;
            cluster.wait_leader().await?;
            (all, Some(millis(killed.elapsed())))
        }
    };
    let hit_leader = nodes.contains(&leader);
    Ok(InjectedFault { action: action.clone(), nodes, hit_leader, leaderless_ms })
}

/// Kills one node and restarts it later. A single node has no successor, so it is restarted at once.
async fn kill(cluster: &mut Cluster, node: usize, leader: usize, down_ms: u64) -> Result<Option<u64>> {
    cluster.node_mut(node).kill()?;
    let killed = Instant::now();
    let is_alone = cluster.nodes().len() == 1;
    if is_alone {
        cluster.node_mut(node).start()?;
    }
    cluster.wait_leader().await?;
    let leaderless_ms = (node == leader).then(|| millis(killed.elapsed()));
    if !is_alone {
        tokio::time::sleep(Duration::from_millis(down_ms)).await;
        cluster.node_mut(node).start()?;
    }
    Ok(leaderless_ms)
}

async fn pause(cluster: &mut Cluster, node: usize, pause_ms: u64) -> Result<Option<u64>> {
    cluster.node_mut(node).pause()?;
    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    cluster.node_mut(node).resume()?;
    Ok(None)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_is_a_function_of_its_seed() {
        let mix = FaultMix::default();
        let schedule = Schedule::seeded(7, 200, 3, mix);
        assert_eq!(schedule, Schedule::seeded(7, 200, 3, mix));
        assert_ne!(schedule, Schedule::seeded(8, 200, 3, mix));
        assert_eq!(schedule.faults.len(), 200);
    }

    #[test]
    fn a_schedule_follows_its_weights() {
        let mix = FaultMix { pause_leader: 0, pause_node: 0, kill_all: 0, ..FaultMix::default() };
        let schedule = Schedule::seeded(1, 500, 3, mix);
        let leader_kills = schedule
            .faults
            .iter()
            .filter(|fault| match fault.action {
                FaultAction::KillLeader { down_ms } => {
                    assert!(down_ms <= mix.down_ms_max);
                    true
                }
                FaultAction::KillNode { node, .. } => {
                    assert!(node < 3);
                    false
                }
                FaultAction::PauseLeader { .. } | FaultAction::PauseNode { .. } | FaultAction::KillAll => {
                    panic!("{fault:?} has no weight")
                }
            })
            .count();
        // 5 of 7 shares: 357 on average, with a deviation of 10.
        assert!((300..420).contains(&leader_kills), "{leader_kills} leader kills");
    }

    #[test]
    fn only_faults_on_the_leader_count_as_leader_faults() {
        let hit =
            |action, hit_leader| InjectedFault { action, nodes: vec![0], hit_leader, leaderless_ms: None };
        let injected = vec![
            hit(FaultAction::KillLeader { down_ms: 0 }, true),
            hit(FaultAction::KillNode { node: 0, down_ms: 0 }, false),
            hit(FaultAction::PauseNode { node: 0, pause_ms: 0 }, true),
            hit(FaultAction::KillAll, true),
        ];
        let nemesis = Nemesis { injected };
        assert_eq!((nemesis.leader_kills(), nemesis.leader_pauses()), (2, 1));
    }
}
