//! One-way partitions. A node that misses messages must not disrupt the nodes that still reach each other, and a leader
//! that cannot make progress must not block the election of another.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::soak::amount;

use crate::partitions::scenario::{FAILOVER_MAX, PartitionedCluster, run_scenario};

/// The minimum length of a harmless partition: longer than a lease and an election timeout.
const CUT: Duration = Duration::from_secs(2);
/// The directions between three nodes, each followed by its reverse. The leader has position 0.
const DIRECTIONS: [LinkDirection; 6] = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
/// Partitions per cluster; with more, its history would take long to check.
const SETS_PER_CLUSTER: usize = 6;

/// The positions of a sender and a receiver.
type LinkDirection = (usize, usize);

#[test]
fn a_leader_that_cannot_send_or_cannot_receive_is_replaced() -> Result<()> {
    run_scenario(
        "one direction of the leader is cut",
        3,
        async |fixture: &PartitionedCluster| -> Result<()> {
            let leader = fixture.cluster.wait_leader().await?;
            let cut = fixture.cut(|from, _| from == leader)?;
            fixture.probe.wait_write(cut, FAILOVER_MAX).await?;
            fixture.probe.wait_rejected_by(leader, cut).await?;
            fixture.heal().await?;

            // It keeps sending heartbeats until its lease ends, and the others' election timeouts start only then.
            let leader = fixture.cluster.wait_leader().await?;
            let cut = fixture.cut(|_, to| to == leader)?;
            fixture.probe.wait_write(cut, FAILOVER_MAX).await?;
            fixture.probe.wait_rejected_by(leader, cut).await?;
            fixture.heal().await
        },
    )
}

#[test]
fn a_partition_that_leaves_the_leader_a_quorum_causes_no_disruption() -> Result<()> {
    run_scenario("the leader keeps its quorum", 3, async |fixture: &PartitionedCluster| -> Result<()> {
        let leader = fixture.cluster.wait_leader().await?;
        let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let term = fixture.term().await?;

        let cut = fixture.cut(|from, to| (from, to) == (other, follower))?;
        tokio::time::sleep(CUT).await;
        let between_followers = fixture.probe.longest_gap(cut);

        let to_follower = fixture.cut(|from, to| (from, to) == (leader, follower))?;
        tokio::time::sleep(CUT).await;
        let to_a_follower = fixture.probe.longest_gap(to_follower);

        let cut = fixture.cut(|from, to| (from == follower) != (to == follower))?;
        fixture.probe.wait_rejected_by(follower, to_follower).await?;
        let around_a_follower = fixture.probe.longest_gap(cut);

        fixture.heal().await?;
        for gap in [between_followers, to_a_follower, around_a_follower] {
            ensure!(gap <= FAILOVER_MAX, "no write was acknowledged for {gap:?}");
        }
        // A busy machine may cause one election; a node that keeps campaigning causes many.
        let after = fixture.term().await?;
        ensure!(after <= term + 1, "harmless cuts led from term {term} to {after}");
        Ok(())
    })
}

/// All sets of directions whose loss leaves two of three nodes connected both ways.
fn tolerable_partitions() -> Vec<Vec<LinkDirection>> {
    let leaves_a_pair = |bits: &u8| [0b11, 0b11 << 2, 0b11 << 4].iter().any(|pair| bits & pair == 0);
    let directions = |bits: u8| {
        let cut = DIRECTIONS.iter().enumerate().filter(|(bit, _)| bits & (1 << bit) != 0);
        cut.map(|(_, direction)| *direction).collect()
    };
    (1..1 << DIRECTIONS.len()).filter(leaves_a_pair).map(directions).collect()
}

#[test]
fn two_connected_nodes_serve_under_any_one_way_partition() -> Result<()> {
    let all = tolerable_partitions();
    ensure!(all.len() == 36, "{all:?}");
    let tried: Vec<_> = all.into_iter().rev().step_by(usize::try_from(amount(12, 1))?).collect();
    for sets in tried.chunks(SETS_PER_CLUSTER).map(<[_]>::to_vec) {
        run_scenario("any directions are cut", 3, async move |fixture: &PartitionedCluster| -> Result<()> {
            for directions in sets {
                check_partition(fixture, &directions).await.with_context(|| format!("cut {directions:?}"))?;
            }
            Ok(())
        })?;
    }
    Ok(())
}

async fn check_partition(fixture: &PartitionedCluster, directions: &[LinkDirection]) -> Result<()> {
    let leader = fixture.cluster.wait_leader().await?;
    let position = |node: usize| (node + 3 - leader) % 3;
    let cut = fixture.cut(|from, to| directions.contains(&(position(from), position(to))))?;
    // A leader may step down only after a while, so the partition must outlast the bound for that to show.
    tokio::time::sleep(CUT + FAILOVER_MAX).await;
    let gap = fixture.probe.longest_gap(cut);
    ensure!(gap <= FAILOVER_MAX, "no write was acknowledged for {gap:?}");
    fixture.heal().await
}
