//! Partial connectivity between five nodes. As long as one node reaches a quorum, there is a serving leader.
//!
//! ```text
//!   split   0 1 │ 2 3 4    the leader keeps one follower, and no quorum
//!   bridge  0 1 │2│ 3 4    two halves that only node 2 connects
//!   ring    0─1─2─3─4─0    every node reaches a different quorum
//!   star    0,1,3,4 ─ 2    only node 2 reaches a quorum, and it follows a leader that reaches none
//! ```

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::partitions::scenario::{FAILOVER_MAX, LEASE, PartitionedCluster, run_scenario};

const NODES: usize = 5;
/// The position that connects the others in a bridge and in a star.
const MIDDLE: usize = 2;

/// The links between the nodes. The leader has position 0.
struct Topology {
    name: &'static str,
    /// Whether the nodes at two positions are connected.
    connects: fn(usize, usize) -> bool,
    /// The longest allowed time without a serving leader.
    outage_max: Duration,
    /// The positions that reach no leader with a quorum, and so must reject writes.
    leaderless: &'static [usize],
}

const TOPOLOGIES: [Topology; 4] = [
    Topology { name: "split", connects: are_on_one_side, outage_max: FAILOVER_MAX, leaderless: &[0, 1] },
    Topology { name: "bridge", connects: is_bridged, outage_max: FAILOVER_MAX, leaderless: &[3, 4] },
    Topology { name: "ring", connects: are_neighbours, outage_max: FAILOVER_MAX, leaderless: &[2, 3] },
    // The middle node receives heartbeats until the old leader's lease ends, and its election timeout starts only then.
    Topology {
        name: "star",
        connects: is_middle,
        outage_max: LEASE.saturating_add(FAILOVER_MAX),
        leaderless: &[],
    },
];

fn is_middle(one: usize, other: usize) -> bool {
    one == MIDDLE || other == MIDDLE
}

fn are_on_one_side(one: usize, other: usize) -> bool {
    (one < MIDDLE) == (other < MIDDLE)
}

fn is_bridged(one: usize, other: usize) -> bool {
    is_middle(one, other) || are_on_one_side(one, other)
}

fn are_neighbours(one: usize, other: usize) -> bool {
    (one + 1) % NODES == other || (other + 1) % NODES == one
}

#[test]
fn partially_connected_nodes_have_a_serving_leader() -> Result<()> {
    run_scenario("partial sight", NODES, async |fixture: &PartitionedCluster| -> Result<()> {
        for topology in &TOPOLOGIES {
            restrict(fixture, topology).await.context(topology.name)?;
        }
        Ok(())
    })
}

async fn restrict(fixture: &PartitionedCluster, topology: &Topology) -> Result<()> {
    let Topology { connects, outage_max, leaderless, .. } = topology;
    let leader = fixture.cluster.wait_leader().await?;
    let position = |node: usize| (node + NODES - leader) % NODES;
    let cut = fixture.cut(|from, to| !connects(position(from), position(to)))?;
    fixture.probe.wait_write(cut, *outage_max).await?;
    for position in *leaderless {
        fixture.probe.wait_rejected_by((leader + position) % NODES, cut).await?;
    }
    let gap = fixture.probe.longest_gap(cut);
    ensure!(gap <= *outage_max, "no write was acknowledged for {gap:?}");
    if leaderless.is_empty() {
        let successor = fixture.cluster.wait_leader().await?;
        ensure!(position(successor) == MIDDLE, "n{successor} leads after n{leader}, and reaches no quorum");
    }
    fixture.heal().await
}
