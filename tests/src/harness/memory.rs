//! The peak memory of nodes, as a container's limit counts it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::harness::cluster::Cluster;
use crate::harness::node::Node;

const SAMPLE_PERIOD: Duration = Duration::from_millis(20);

/// Samples the anonymous memory of a cluster's running nodes, with their schema workers, until it is dropped.
#[derive(Debug)]
pub struct PeakMemory(Arc<AtomicU64>);

fn anonymous_mib(process: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?;
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).ok()?.flatten();
    let children: String =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok()).collect();
    // Until it has started its program, a child shows the memory of its parent.
    let is_worker = |child: &u32| {
        std::fs::read(format!("/proc/{child}/cmdline")).is_ok_and(|line| line.ends_with(b"__schema-worker\0"))
    };
    let workers = children.split_whitespace().filter_map(|child| child.parse().ok()).filter(is_worker);
    Some((kib.parse::<u64>().ok()? >> 10) + workers.filter_map(anonymous_mib).sum::<u64>())
}

impl PeakMemory {
    /// Starts with the current memory.
    pub fn watch(cluster: &Cluster) -> Self {
        let processes: Vec<_> = cluster.nodes().iter().filter_map(Node::process_id).collect();
        let largest = move || processes.iter().copied().filter_map(anonymous_mib).max().unwrap_or(0);
        let peak = Arc::new(AtomicU64::new(largest()));
        let shared = Arc::downgrade(&peak);
        std::thread::spawn(move || {
            while shared.upgrade().map(|peak| peak.fetch_max(largest(), Ordering::Relaxed)).is_some() {
                std::thread::sleep(SAMPLE_PERIOD);
            }
        });
        Self(peak)
    }

    /// Returns the most that one node has had, in MiB.
    pub fn mib(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
