//! The Rust client's queue for the tasks of one session, in cases that a driver cannot set up.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use holdfast_api::ErrorCode;
use holdfast_api::client::Client;
use holdfast_api::query::ReadQuery;
use holdfast_tests::harness::{Cluster, Polled, poll};

const WAIT: Duration = Duration::from_secs(20);

#[tokio::test]
async fn a_free_lock_is_not_refused_for_another_acquire_in_flight() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = Client::new([cluster.nodes()[0].api_url()])?;
    let session = client.session(WAIT).start().await?;
    for request in [client.lock("default", "a").shared(), client.lock("default", "b").permits(1, 4)] {
        let guards = try_join_all((0..4).map(|_| request.clone().session(&session).acquire())).await?;
        ensure!(guards.iter().all(holdfast_api::client::LockGuard::is_held));
    }
    Ok(())
}

#[tokio::test]
async fn a_task_ahead_does_not_hide_a_deadlock_with_another_session() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = Client::new([cluster.nodes()[0].api_url()])?;
    let own = client.session(WAIT).start().await?;
    let other = client.session(WAIT).start().await?;
    let acquire = |name, session| client.lock("default", name).session(session).wait(WAIT).acquire();
    let a = acquire("a", &own).await?;
    let outer = acquire("b", &other);
    let inner = acquire("a", &other);
    let rival = tokio::spawn(async move {
        let b = Box::pin(outer).await?;
        Box::pin(inner).await?.release().await?;
        b.release().await
    });
    poll("the rival's claim", WAIT, async || {
        match client.get_lock_status("default", "a", &ReadQuery::default()).await {
            Ok(status) if status.value.lock.queue.len() == 1 => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await?;
    let ahead = tokio::spawn(acquire("b", &own));
    tokio::task::yield_now().await;
    let refused = acquire("b", &own).await.err().and_then(|error| error.code());
    assert_eq!(refused, Some(ErrorCode::WouldDeadlock));
    a.release().await?;
    rival.await??;
    ensure!(ahead.await??.is_held());
    Ok(())
}
