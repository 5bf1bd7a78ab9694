//! The Rust client's test node, and the parts of its guards that a driver does not reach.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::client::testing::{TestNode, TestNodeError};
use holdfast_api::client::{Client, ClientError, Lost};
use holdfast_api::query::{ListQuery, ReadQuery};
use holdfast_tests::harness::{Polled, poll};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, timeout};

const PROGRAM: &str = env!("CARGO_BIN_EXE_holdfast");
/// A TTL that no test outlasts, so that only a release frees a lock.
const LONG: Duration = Duration::from_secs(3_600);
const TIMEOUT: Duration = Duration::from_secs(60);

async fn wait_until_all_locks_are_free(client: &Client) -> Result<()> {
    poll("all locks to be free", TIMEOUT, async || {
        match client.list_locks("default", &ListQuery::default()).await {
            Ok(list)
                if list.value.items.iter().all(|lock| lock.holders.is_empty() && lock.queue.is_empty()) =>
            {
                Polled::Ready(())
            }
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await
}

#[tokio::test]
async fn a_test_node_serves_revokes_and_stops() -> Result<()> {
    let node = TestNode::start_program(PROGRAM)?;
    let client = node.client();
    let guard = client.lock("default", "job").ttl(Duration::from_secs(6)).acquire().await?;
    node.revoke("job").await?;
    assert_eq!(timeout(TIMEOUT, guard.lost()).await?, Lost::SessionEnded);
    ensure!(matches!(node.revoke("job").await, Err(TestNodeError::NotHeld(_))));
    node.stop();
    let read = client.with_deadline(Duration::from_millis(100)).cluster().await;
    ensure!(matches!(read, Err(ClientError::Unreachable { .. })), "{read:?}");
    Ok(())
}

#[test]
fn a_test_node_that_does_not_start_says_why() {
    let message = |program| TestNode::start_program(program).unwrap_err().to_string();
    let missing = message("/nonexistent/holdfast");
    assert!(missing.contains("HOLDFAST_BIN") && missing.contains("PATH"), "{missing}");
    // It rejects the arguments.
    let failed = message("cat");
    assert!(failed.contains("did not start: cat: "), "{failed}");
}

#[tokio::test]
async fn a_lock_set_has_a_token_for_each_lock_and_ends_with_its_guard() -> Result<()> {
    let node = TestNode::start_program(PROGRAM)?;
    let client = node.client();
    let set = client.lock("default", "b").also(["a", "c"]).ttl(LONG).acquire().await?;
    for name in ["a", "b", "c"] {
        let lock = client.get_lock("default", name, &ReadQuery::default()).await?.value;
        assert_eq!(set.fencing_token_of(name), Some(lock.holders[0].fencing_token));
    }
    assert_eq!(Some(set.fencing_token()), set.fencing_token_of("b"));
    drop(set);
    wait_until_all_locks_are_free(&client).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn futures_that_are_dropped_at_random_moments_leave_no_lock_behind() -> Result<()> {
    let node = TestNode::start_program(PROGRAM)?;
    let client = node.client();
    let session = client.session(LONG).start().await?;
    let block = async |round: u32| {
        let request = client.lock("default", format!("lock-{}", round % 7)).ttl(LONG).wait(Duration::MAX);
        let guard = match round % 5 {
            0 => request.acquire().await?,
            1 => request.session(&session).acquire().await?,
            2 => request.also(["other"]).acquire().await?,
            3 => request.also(["other"]).session(&session).acquire().await?,
            _ => request.clone().acquire_after(request.acquire().await?).await?,
        };
        guard.release().await
    };
    let began = Instant::now();
    for round in 0..10 {
        Box::pin(block(round)).await?;
    }
    let mut usual = began.elapsed() / 10;
    let mut random = StdRng::seed_from_u64(95);
    let mut dropped = 0;
    let mut round = 0;
    while dropped < 1_000 {
        let moment = usual.mul_f64(random.random_range(0.0..1.5));
        let round_began = Instant::now();
        match timeout(moment, Box::pin(block(round))).await {
            Ok(result) => {
                result?;
                // The moments follow the speed of the machine.
                usual = (usual * 3 + round_began.elapsed()) / 4;
            }
            Err(_) => dropped += 1,
        }
        round += 1;
    }
    wait_until_all_locks_are_free(&client).await?;
    ensure!(session.is_live());
    Ok(())
}
