//! Shares the CPUs between the tests that run side by side.
//!
//! Most scenarios wait for timers, so a few can run at once: every [`Cluster`](super::Cluster) takes some permits. Too many would
//! slow each other down until a bound on failover measured the machine instead of the service. A test that bounds a latency or
//! saturates the CPUs therefore takes [`half`] or [`all`] of the permits, before it starts its cluster.

use std::cell::RefCell;
use std::io::Write as _;
use std::sync::{Arc, Weak};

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

/// Waits until no other cluster runs. That stops all other tests, so a comment above the call must give the reason.
pub async fn all() -> CpuShare {
    take(PERMITS).await
}

/// Waits for half of the CPUs; for all of them in a full-size run.
pub async fn half() -> CpuShare {
    take(amount(PERMITS / 2, PERMITS)).await
}

/// Waits for half of the CPUs at any size. For a test whose full size adds waits for timers, and no load.
pub async fn half_at_any_size() -> CpuShare {
    take(PERMITS / 2).await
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
    let permits =
        Arc::new(queued(SEMAPHORE.acquire_many(count)).await.expect("the semaphore is never closed"));
    HELD.set(Arc::downgrade(&permits));
    report(&format!("{:.3}", f64::from(count) / f64::from(PERMITS)));
    CpuShare { _permits: permits }
}

/// Waits for something that other tests hold. That time counts neither toward this test's deadline nor toward its budget.
pub async fn queued<T>(wait: impl Future<Output = T>) -> T {
    report("waits");
    let acquired = wait.await;
    report("runs");
    acquired
}

/// Writes a line for `.ci/checks/runner.py`. Not through `println!`, which libtest captures.
fn report(state: &str) {
    if std::env::var_os("HOLDFAST_REPORT_CPU").is_some() {
        let _ = writeln!(std::io::stdout(), "cpu {} {state}", std::thread::current().name().unwrap_or("-"));
    }
}
