//! The number of async worker threads, and periodic timers.

use std::num::NonZeroUsize;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

/// Builds the runtime of a node. It has one worker less than the process has CPUs, unless `TOKIO_WORKER_THREADS` is set.
///
/// The last CPU is left to the threads that sync the log, compact and scan. On two CPUs, a second worker costs more in
/// wake-ups than it contributes.
///
/// # Errors
/// If the threads cannot be started.
pub fn node_runtime() -> std::io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        builder.worker_threads((cpus - 1).max(1));
    }
    if cfg!(debug_assertions) {
        // Without optimization, as in a first `make run`, the frames of nested futures are several times larger.
        builder.thread_stack_size(16 << 20);
    }
    builder.enable_all().build()
}

/// Returns the next multiple of `period` on a clock that the whole process shares. Periodic tasks that sleep until then
/// wake an idle process once instead of once each.
pub fn next_tick(period: Duration) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    tick_after(*ORIGIN, Instant::now(), period)
}

fn tick_after(origin: Instant, now: Instant, period: Duration) -> Instant {
    let into_period = (now - origin).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    now + period - Duration::from_nanos(u64::try_from(into_period).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_multiples_of_the_period_and_lie_ahead() {
        let origin = Instant::now();
        let ms = Duration::from_millis;
        for (now, tick) in [(0, 100), (1, 100), (99, 100), (100, 200), (1_234, 1_300)] {
            assert_eq!(tick_after(origin, origin + ms(now), ms(100)), origin + ms(tick));
        }
    }
}
