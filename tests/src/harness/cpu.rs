//! Shares the CPUs between the tests that run side by side.
//!
//! Most scenarios wait for timers, so a few can run at once: every [`Cluster`](super::Cluster) takes some permits. Too many would
//! slow each other down until a bound on failover measured the machine instead of the service. A test that bounds a latency or
//! saturates the CPUs therefore takes [`half`] or [`all`] of the permits, before it starts its cluster.

use std::cell::RefCell;
use std::io::Write as _;
use std::sync::{Arc, Weak};
use std::time::Instant;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::harness::soak::amount;

/// Sized for two cores, whatever the machine has.
const PERMITS: u32 = 12;

static SEMAPHORE: Semaphore = Semaphore::const_new(PERMITS as usize);

thread_local! {
    /// The permits of the test that runs on this thread. Waiting for more while holding some could deadlock.
    static HELD: RefCell<Weak<SemaphorePermit<'static>>> = const { RefCell::new(Weak::new()) };
}

/// A test's permits, which are returned when the last copy is dropped.
#[derive(Debug)]
#[must_use]
pub struct CpuShare {
    _permits: Arc<SemaphorePermit<'static>>,
}

/// Waits until no other cluster runs.
pub async fn all() -> CpuShare {
    take(PERMITS).await
}

/// Waits for half of the CPUs; for all of them in a full-size run.
pub async fn half() -> CpuShare {
    take(amount(PERMITS / 2, PERMITS)).await
}

/// Waits for a sixth of the CPUs, or a quarter in a full-size run, unless the test has a share.
pub(super) async fn some() -> CpuShare {
    match HELD.with_borrow(Weak::upgrade) {
        Some(permits) => CpuShare { _permits: permits },
        None => take(amount(PERMITS / 6, PERMITS / 4)).await,
    }
}

async fn take(count: u32) -> CpuShare {
    assert!(HELD.with_borrow(Weak::upgrade).is_none(), "a test takes its share once, before its clusters");
    let began = Instant::now();
    let permits = Arc::new(SEMAPHORE.acquire_many(count).await.expect("the semaphore is never closed"));
    HELD.set(Arc::downgrade(&permits));
    let waited = began.elapsed().as_secs_f64();
    if 0.1 < waited {
        // `.ci/test-report` subtracts this from the test's time. Not through `println!`, which the test runner captures.
        let _ = writeln!(
            std::io::stdout(),
            "queued {} {waited:.1}",
            std::thread::current().name().unwrap_or("-")
        );
    }
    CpuShare { _permits: permits }
}
