//! The leader's heartbeats, with a timeout that is independent of their interval.
//!
//! openraft has one setting for both, so it discards every acknowledgement that takes longer than a heartbeat interval: the
//! leader of distant followers then loses its quorum. It is therefore given the timeout, and [`send`] keeps the interval.

use std::sync::Arc;
use std::time::Duration;

use holdfast_runtime::scheduling::next_tick;
use openraft::Config;
use tokio::sync::watch;

use crate::HoldfastRaft;
use crate::status::{Role, Status};

/// The time that a follower has to acknowledge a heartbeat, in milliseconds: a round trip of 150 ms, and a margin for jitter.
const ACK_TIMEOUT_MS: u64 = 250;

/// Returns openraft's default configuration with this timing.
pub(super) fn timing(heartbeat_ms: u64, election_ms_min: u64, election_ms_max: u64) -> Config {
    let timeout_ms = ACK_TIMEOUT_MS.min(election_ms_min * 2 / 3).max(heartbeat_ms);
    // openraft checks the election timer five times per `heartbeat_interval`. The coarser check must not delay failover.
    let coarser_ms = (timeout_ms - heartbeat_ms) / 5;
    Config {
        enable_heartbeat: false,
        heartbeat_interval: timeout_ms,
        election_timeout_min: election_ms_min - coarser_ms,
        election_timeout_max: election_ms_max,
        ..Config::default()
    }
}

/// Sends heartbeats while this node leads, the first one as soon as it is elected. Returns when Raft stops.
pub(super) async fn send(raft: HoldfastRaft, mut status: watch::Receiver<Arc<Status>>, interval: Duration) {
    while status.wait_for(|now| now.role == Role::Leader).await.is_ok() {
        if raft.trigger().heartbeat().await.is_err() {
            return;
        }
        tokio::time::sleep_until(next_tick(interval)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::timing;

    #[test]
    fn the_timeout_covers_the_interval_and_stays_below_the_election_timeout() {
        for (heartbeat_ms, election_ms_min, timeout_ms) in
            [(100, 400, 250), (10, 30, 20), (10, 376, 250), (100, 30_000, 250), (10_000, 30_000, 10_000)]
        {
            let config = timing(heartbeat_ms, election_ms_min, election_ms_min + 1);
            assert_eq!(config.validate().unwrap().heartbeat_interval, timeout_ms);
        }
    }
}
