//! Five nodes of which each sees only some of the others. As long as one sees a majority, there is a leader that serves.
//!
//! ```text
//!   split   0 1 │ 2 3 4    the leader keeps one follower, and no majority
//!   bridge  0 1 │2│ 3 4    two halves that only node 2 connects
//!   ring    0─1─2─3─4─0    every node sees another majority
//!   star    0,1,3,4 ─ 2    only node 2 sees a majority, and it hears a leader that sees none
//! ```

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::partitions::scene::{FAILOVER_MAX, LEASE, Scene, play};

const NODES: usize = 5;
/// The place that connects the others in a bridge and in a star.
const MIDDLE: usize = 2;

/// What the nodes see of each other. Their places are counted from the leader's.
struct Sight {
    name: &'static str,
    /// Whether the nodes at two places see each other.
    connects: fn(usize, usize) -> bool,
    /// The longest time without a leader that serves.
    outage_max: Duration,
    /// The places of those that see no leader with a majority: they must refuse.
    blind: &'static [usize],
}

const SIGHTS: [Sight; 4] = [
    Sight { name: "split", connects: are_on_one_side, outage_max: FAILOVER_MAX, blind: &[0, 1] },
    Sight { name: "bridge", connects: is_bridged, outage_max: FAILOVER_MAX, blind: &[3, 4] },
    Sight { name: "ring", connects: are_neighbours, outage_max: FAILOVER_MAX, blind: &[2, 3] },
    // The one in the middle hears the old leader until that one's lease ends, and waits from then on.
    Sight { name: "star", connects: is_middle, outage_max: LEASE.saturating_add(FAILOVER_MAX), blind: &[] },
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
fn nodes_that_see_only_some_of_the_others_have_a_leader_that_serves() -> Result<()> {
    play("partial sight", NODES, async |scene: &Scene| -> Result<()> {
        for sight in &SIGHTS {
            restrict(scene, sight).await.context(sight.name)?;
        }
        Ok(())
    })
}

async fn restrict(scene: &Scene, sight: &Sight) -> Result<()> {
    let Sight { connects, outage_max, blind, .. } = sight;
    let leader = scene.cluster.wait_leader().await?;
    let place = |node: usize| (node + NODES - leader) % NODES;
    let cut = scene.cut(|from, to| !connects(place(from), place(to)))?;
    scene.pulse.goes_on(cut, *outage_max).await?;
    for place in *blind {
        scene.pulse.refused_by((leader + place) % NODES, cut).await?;
    }
    let gap = scene.pulse.longest_gap(cut);
    ensure!(gap <= *outage_max, "no write was acknowledged for {gap:?}");
    if blind.is_empty() {
        let successor = scene.cluster.wait_leader().await?;
        ensure!(place(successor) == MIDDLE, "n{successor} leads after n{leader}, and sees no majority");
    }
    scene.heal().await
}
