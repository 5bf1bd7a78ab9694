//! One direction is cut: whoever does not hear somebody must not disturb those who hear each other, and a leader that is of no
//! use to anybody must not stay in the way of another one.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::soak::amount;

use crate::partitions::scene::{FAILOVER_MAX, Scene, play};

/// How long a harmless cut lasts at least: longer than a lease and an election timeout.
const CUT: Duration = Duration::from_secs(2);
/// The directions between three nodes, each followed by the opposite one. Places are counted from the leader's.
const DIRECTIONS: [Direction; 6] = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
/// Sets of cuts that one cluster suffers: more would make its history long to judge.
const SETS_PER_CLUSTER: usize = 6;

/// From one place to another.
type Direction = (usize, usize);

#[test]
fn a_leader_that_is_not_heard_or_does_not_hear_is_replaced() -> Result<()> {
    play("one direction of the leader is cut", 3, async |scene: &Scene| -> Result<()> {
        let leader = scene.cluster.wait_leader().await?;
        let cut = scene.cut(|from, _| from == leader)?;
        scene.pulse.goes_on(cut, FAILOVER_MAX).await?;
        scene.pulse.refused_by(leader, cut).await?;
        scene.heal().await?;

        // It calls itself leader until its lease ends, and the others wait from then on.
        let leader = scene.cluster.wait_leader().await?;
        let cut = scene.cut(|_, to| to == leader)?;
        scene.pulse.goes_on(cut, FAILOVER_MAX).await?;
        scene.pulse.refused_by(leader, cut).await?;
        scene.heal().await
    })
}

#[test]
fn a_cut_that_leaves_the_leader_its_majority_disturbs_nobody() -> Result<()> {
    play("the leader keeps its majority", 3, async |scene: &Scene| -> Result<()> {
        let leader = scene.cluster.wait_leader().await?;
        let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let term = scene.term().await?;

        let cut = scene.cut(|from, to| (from, to) == (other, follower))?;
        tokio::time::sleep(CUT).await;
        let between_followers = scene.pulse.longest_gap(cut);

        let unheard = scene.cut(|from, to| (from, to) == (leader, follower))?;
        tokio::time::sleep(CUT).await;
        let to_a_follower = scene.pulse.longest_gap(unheard);

        let cut = scene.cut(|from, to| (from == follower) != (to == follower))?;
        scene.pulse.refused_by(follower, unheard).await?;
        let around_a_follower = scene.pulse.longest_gap(cut);

        scene.heal().await?;
        for gap in [between_followers, to_a_follower, around_a_follower] {
            ensure!(gap <= FAILOVER_MAX, "no write was acknowledged for {gap:?}");
        }
        // One election may be the machine's; a node that stands for them all the time makes many.
        let after = scene.term().await?;
        ensure!(after <= term + 1, "harmless cuts led from term {term} to {after}");
        Ok(())
    })
}

/// All sets of directions that can be cut so that two of three nodes still hear each other.
fn bearable_cuts() -> Vec<Vec<Direction>> {
    let leaves_a_pair = |bits: &u8| [0b11, 0b11 << 2, 0b11 << 4].iter().any(|pair| bits & pair == 0);
    let directions = |bits: u8| {
        let cut = DIRECTIONS.iter().enumerate().filter(|(bit, _)| bits & (1 << bit) != 0);
        cut.map(|(_, direction)| *direction).collect()
    };
    (1..1 << DIRECTIONS.len()).filter(leaves_a_pair).map(directions).collect()
}

#[test]
fn whichever_directions_are_cut_two_nodes_that_hear_each_other_serve() -> Result<()> {
    let all = bearable_cuts();
    ensure!(all.len() == 36, "{all:?}");
    let tried: Vec<_> = all.into_iter().rev().step_by(usize::try_from(amount(12, 1))?).collect();
    for sets in tried.chunks(SETS_PER_CLUSTER).map(<[_]>::to_vec) {
        play("any directions are cut", 3, async move |scene: &Scene| -> Result<()> {
            for directions in sets {
                bear(scene, &directions).await.with_context(|| format!("cut {directions:?}"))?;
            }
            Ok(())
        })?;
    }
    Ok(())
}

async fn bear(scene: &Scene, directions: &[Direction]) -> Result<()> {
    let leader = scene.cluster.wait_leader().await?;
    let place = |node: usize| (node + 3 - leader) % 3;
    let cut = scene.cut(|from, to| directions.contains(&(place(from), place(to))))?;
    // A leader may lose its place only after a while, and the cut must outlast the bound for that to show.
    tokio::time::sleep(CUT + FAILOVER_MAX).await;
    let gap = scene.pulse.longest_gap(cut);
    ensure!(gap <= FAILOVER_MAX, "no write was acknowledged for {gap:?}");
    scene.heal().await
}
