//! Transfers leadership from a leader with a full or slow disk, if the [verdict](super::verdict) names successors.
//!
//! Each second is represented by its fastest sync, and a disk is slow only if several consecutive seconds are slow: a briefly
//! busy machine still has an occasional fast one. A cooldown keeps leadership from flapping.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::NodeId;
use holdfast_runtime::scheduling::next_tick;
use holdfast_storage::space::Fullness;
use tokio::time::Instant;

use super::Liveness;
use crate::Handle;
use crate::disk::disk_report_of;

/// Interval at which a node evaluates its disk.
pub(super) const PERIOD: Duration = Duration::from_secs(1);
/// Number of seconds with writes that an evaluation needs.
const WINDOW_SECONDS: usize = 5;
/// After this many seconds without writes, earlier measurements are discarded.
const IDLE_SECONDS_MAX: usize = 10;
/// Minimum time as leader before a slow disk can cause a transfer, and the pause after a failed
/// transfer.
const TRANSFER_COOLDOWN: Duration = Duration::from_secs(10);

/// The fastest fsync of each of the last seconds with writes.
#[derive(Debug, Default)]
pub(super) struct LatencyWindow {
    seconds: VecDeque<Duration>,
    idle: usize,
}

impl LatencyWindow {
    /// Records one second, and returns the minimum over the window. Returns `None`
    /// until the window is full.
    pub(super) fn record(&mut self, fastest: Option<Duration>) -> Option<Duration> {
        match fastest {
            Some(fastest) => {
                self.idle = 0;
                self.seconds.push_back(fastest);
                if self.seconds.len() > WINDOW_SECONDS {
                    self.seconds.pop_front();
                }
            }
            None => {
                self.idle += 1;
                if self.idle >= IDLE_SECONDS_MAX {
                    self.seconds.clear();
                }
            }
        }
        if self.seconds.len() < WINDOW_SECONDS {
            return None;
        }
        self.seconds.iter().min().copied()
    }
}

impl Handle {
    /// Leaves out the successors that have become full since their last report. Disks that hold the same data fill together.
    async fn still_better(&self, successors: Vec<NodeId>) -> Vec<NodeId> {
        if self.disk_report().has_space {
            return successors;
        }
        let has_space = async |node: NodeId| {
            let report = disk_report_of(&self.inner.pool.latest(node)?).await?;
            report.has_space.then_some(node)
        };
        join_all(successors.into_iter().map(has_space)).await.into_iter().flatten().collect()
    }

    /// Transfers the leadership when that is due. A job of the leader.
    pub async fn transfer_on_bad_disk(&self) {
        let is_exhausted = || self.inner.data.space().fullness == Fullness::Exhausted;
        let mut since = Instant::now();
        let mut has_tried = false;
        let mut was_exhausted = is_exhausted();
        loop {
            tokio::time::sleep_until(next_tick(PERIOD)).await;
            // If the same has struck the others, they cannot save a vote. They need a period to measure and report that.
            let is_exhausted = is_exhausted();
            if !std::mem::replace(&mut was_exhausted, is_exhausted) && is_exhausted {
                continue;
            }
            // A full leader refuses writes, and its successor has space, so leadership cannot flap.
            let cooldown = if has_tried || self.disk_report().has_space { TRANSFER_COOLDOWN } else { PERIOD };
            let Liveness { successors, reported_stall, .. } = self.liveness().clone();
            // The followers replace a stalled leader.
            if reported_stall.is_some() || since.elapsed() < cooldown {
                continue;
            }
            let mut successors = self.still_better(successors).await;
            if successors.is_empty() && is_exhausted {
                successors = self.quorum_for_releases().await;
            }
            if successors.is_empty() {
                continue;
            }
            let why =
                if self.disk_report().has_space { "leader's disk is slow" } else { "leader's disk is full" };
            tracing::warn!(to = %successors[0], why, "transferring leadership");
            // All of them, because the one with the best disk may not reach all other members.
            // A task of its own, because this job ends halfway through, and a successor that fails needs the rest.
            let handle = self.clone();
            if let Ok(Err(error)) =
                tokio::spawn(async move { handle.transfer_to_one_of(&successors).await }).await
            {
                tracing::warn!(%error, "leadership transfer failed");
            }
            since = Instant::now();
            has_tried = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, IDLE_SECONDS_MAX, LatencyWindow};

    #[test]
    fn a_disk_is_slow_only_when_no_fsync_in_the_window_was_fast() {
        let mut window = LatencyWindow::default();
        let ms = |ms| Some(Duration::from_millis(ms));
        let latency = [900, 800, 700, 900, 900, 5].map(|sync| window.record(ms(sync)));
        assert_eq!(latency, [None, None, None, None, ms(700), ms(5)]);
        for _ in 0..4 {
            assert_eq!(window.record(ms(900)), ms(5));
        }
        assert_eq!(window.record(None), ms(5), "a second without writes says nothing");
        assert_eq!(window.record(ms(900)), ms(900));
        let idle: Vec<_> = (0..IDLE_SECONDS_MAX).map(|_| window.record(None)).collect();
        assert_eq!((idle[0], idle[IDLE_SECONDS_MAX - 1]), (ms(900), None));
    }
}
