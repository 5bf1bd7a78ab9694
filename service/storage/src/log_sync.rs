//! Group commit: one thread that makes writes of the log durable.
//!
//! The thread takes *all* queued requests, flushes the write-ahead log once, and completes them in order. The next
//! group forms during that flush. There is no timer: a lone write waits for one fsync, and a thousand concurrent ones
//! share one.
//!
//! The first failed flush is final: every queued and later request gets that error, and nothing is retried.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use holdfast_runtime::seeded_bugs::{SeededBug, active};
use parking_lot::Mutex;

use crate::sticky_error::{StickyError, StorageError};

/// Called once, on the sync thread, when all writes before the request are durable or have failed. It must not block.
pub type FlushCallback = Box<dyn FnOnce(Result<(), StorageError>) + Send>;

/// A write-ahead log that the thread flushes.
pub(super) trait Wal: Send + Sync + 'static {
    /// Marks the writes so far, which the next flush makes durable. Returns whether there are new ones.
    fn mark(&self) -> bool;

    /// Makes everything written so far durable.
    fn flush(&self) -> Result<(), StorageError>;

    /// Publishes that the marked writes are durable.
    fn publish(&self);

    /// Starts a new write-ahead log if one is due. Runs after the requests have completed.
    fn rotate_if_due(&self) -> Result<(), StorageError>;
}

/// Upper bounds of the buckets of [`SyncStats::durations`], in microseconds; the last bucket has none.
pub const SYNC_DURATION_US_MAX: [u64; 13] =
    [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000];

/// Counters of the sync thread since it started.
#[derive(Debug, Default)]
pub struct SyncStats {
    syncs: AtomicU64,
    appends: AtomicU64,
    duration_us_sum: AtomicU64,
    durations: [AtomicU64; SYNC_DURATION_US_MAX.len() + 1],
    recent: Mutex<RecentSyncs>,
}

#[derive(Debug, Default)]
struct RecentSyncs {
    /// The fastest sync that made appends durable, since the last [`SyncStats::take_fastest`].
    fastest: Option<Duration>,
    /// The start of the sync in progress.
    begun: Option<Instant>,
    last_two: [Duration; 2],
    /// Its duration and its end. A sync with nothing to write can be fast on a slow disk.
    last_with_writes: Option<(Duration, Instant)>,
}

impl SyncStats {
    /// The number of syncs for queued requests.
    pub fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// The number of appends that those syncs made durable.
    pub fn appends(&self) -> u64 {
        self.appends.load(Ordering::Relaxed)
    }

    /// The time spent in them, in microseconds.
    pub fn duration_us_sum(&self) -> u64 {
        self.duration_us_sum.load(Ordering::Relaxed)
    }

    /// The histogram of sync durations over [`SYNC_DURATION_US_MAX`]. It is not cumulative, and the last bucket is
    /// unbounded.
    pub fn durations(&self) -> [u64; SYNC_DURATION_US_MAX.len() + 1] {
        self.durations.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// Returns the fastest sync of appends since the previous call, `period` ago, or else the age of a sync that was
    /// in progress for that whole period. `None` if there was neither.
    pub fn take_fastest(&self, period: Duration) -> Option<Duration> {
        let mut recent = self.recent.lock();
        let lasting = recent.begun.map(|begun| begun.elapsed()).filter(|lasting| period <= *lasting);
        recent.fastest.take().or(lasting)
    }

    /// Returns the time that the next sync may take: the longest of the latest ones, including the one in progress.
    pub fn expected(&self) -> Duration {
        // A quiet node has no further writes that could show that its disk has recovered.
        const WRITE_AGE_MAX: Duration = Duration::from_secs(5);
        let recent = self.recent.lock();
        let lasting = recent.begun.map(|begun| begun.elapsed());
        let written = recent
            .last_with_writes
            .and_then(|(duration, end)| (end.elapsed() < WRITE_AGE_MAX).then_some(duration));
        recent.last_two.into_iter().chain(lasting).chain(written).max().unwrap_or_default()
    }

    /// Returns the shorter of the last two syncs, which one spike does not change.
    pub fn typical(&self) -> Duration {
        let [last, before] = self.recent.lock().last_two;
        last.min(before)
    }

    fn time<T>(&self, has_writes: bool, sync: impl FnOnce() -> T) -> (T, Duration) {
        let begun = Instant::now();
        self.recent.lock().begun = Some(begun);
        let result = sync();
        let duration = begun.elapsed();
        let mut recent = self.recent.lock();
        recent.begun = None;
        recent.last_two = [duration, recent.last_two[0]];
        if has_writes {
            recent.last_with_writes = Some((duration, Instant::now()));
        }
        (result, duration)
    }

    fn record(&self, appends: u64, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = SYNC_DURATION_US_MAX.partition_point(|bound| *bound < micros);
        self.syncs.fetch_add(1, Ordering::Relaxed);
        self.appends.fetch_add(appends, Ordering::Relaxed);
        self.duration_us_sum.fetch_add(micros, Ordering::Relaxed);
        self.durations[bucket].fetch_add(1, Ordering::Relaxed);
        // A sync without appends may have had nothing to write, so it does not measure the disk.
        if appends != 0 {
            let mut recent = self.recent.lock();
            recent.fastest = Some(recent.fastest.map_or(duration, |fastest| fastest.min(duration)));
        }
    }
}

/// A request that waits for the next flush.
pub(super) enum SyncRequest {
    /// Rows were appended.
    Append(FlushCallback),
    /// Any other write, or a plain sync.
    Other(FlushCallback),
}

impl SyncRequest {
    fn complete(self, result: Result<(), StorageError>) {
        match self {
            Self::Append(done) | Self::Other(done) => done(result),
        }
    }

    fn is_append(&self) -> bool {
        match self {
            Self::Append(_) => true,
            Self::Other(_) => false,
        }
    }
}

/// The handle of the sync thread. Dropping it completes the queued requests, then stops the thread.
pub(super) struct LogSync {
    /// Not bounded here: each request belongs to a write that its caller awaits or that the Raft core has accepted, and
    /// the core's own queues are bounded.
    queue: Option<Sender<SyncRequest>>,
    thread: Option<JoinHandle<()>>,
    path: PathBuf,
    stats: Arc<SyncStats>,
}

impl LogSync {
    pub(super) fn start(
        wal: Arc<impl Wal>,
        sticky_error: StickyError,
        path: &Path,
    ) -> Result<Self, StorageError> {
        let (queue, requests) = channel();
        let stats = Arc::new(SyncStats::default());
        let shared_stats = Arc::clone(&stats);
        let thread = thread::Builder::new()
            .name("log-sync".to_owned())
            .spawn(move || run(&*wal, &sticky_error, &requests, &shared_stats))
            .map_err(|error| StorageError::failed("start the log sync thread", path, &error))?;
        Ok(Self { queue: Some(queue), thread: Some(thread), path: path.to_owned(), stats })
    }

    /// Queues a request behind all earlier ones.
    pub(super) fn request(&self, request: SyncRequest) {
        let unsent = match &self.queue {
            Some(queue) => queue.send(request).err().map(|error| error.0),
            None => Some(request),
        };
        if let Some(request) = unsent {
            request.complete(Err(StorageError::Stopped { path: self.path.clone() }));
        }
    }

    pub(super) fn stats(&self) -> Arc<SyncStats> {
        Arc::clone(&self.stats)
    }
}

impl Drop for LogSync {
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            // A callback may hold the last handle, and a thread cannot wait for itself.
            if thread.thread().id() != thread::current().id() && thread.join().is_err() {
                tracing::error!(path = %self.path.display(), "log sync thread panicked");
            }
        }
    }
}

fn run(wal: &impl Wal, sticky_error: &StickyError, requests: &Receiver<SyncRequest>, stats: &SyncStats) {
    let mut group = Vec::new();
    while let Ok(first) = requests.recv() {
        group.push(first);
        group.extend(requests.try_iter());
        serve(wal, sticky_error, &mut group, stats);
    }
}

fn serve(wal: &impl Wal, sticky_error: &StickyError, group: &mut Vec<SyncRequest>, stats: &SyncStats) {
    let result = sticky_error.check().and_then(|()| {
        let has_writes = wal.mark();
        if active(SeededBug::AnswerBeforeFsync) {
            wal.publish();
            group.extract_if(.., |request| request.is_append()).for_each(|append| append.complete(Ok(())));
        }
        let appends = group.iter().filter(|request| request.is_append()).count();
        let (flushed, duration) = stats.time(has_writes, || {
            if active(SeededBug::SlowDisk) {
                thread::sleep(SLOW_DISK_SYNC);
            }
            wal.flush()
        });
        flushed.map_err(|error| sticky_error.fail(error))?;
        stats.record(u64::try_from(appends).unwrap_or(u64::MAX), duration);
        wal.publish();
        Ok(())
    });
    for request in group.drain(..) {
        request.complete(result.clone());
    }
    if result.is_ok()
        && let Err(error) = wal.rotate_if_due()
    {
        sticky_error.fail(error);
    }
}

/// How long a sync takes with the seeded bug `slow-disk`.
const SLOW_DISK_SYNC: Duration = Duration::from_millis(400);

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::time::Duration;

    use super::{LogSync, StorageError, SyncRequest, Wal};
    use crate::sticky_error::StickyError;

    /// A log whose flushes the test lets pass one by one.
    struct GatedWal {
        flushing: Mutex<Sender<()>>,
        gate: Mutex<Receiver<()>>,
        failing: AtomicBool,
        flushes: AtomicU64,
    }

    impl Wal for GatedWal {
        fn mark(&self) -> bool {
            true
        }

        fn flush(&self) -> Result<(), StorageError> {
            self.flushing.lock().send(()).unwrap();
            self.gate.lock().recv().unwrap();
            self.flushes.fetch_add(1, Ordering::SeqCst);
            if self.failing.load(Ordering::SeqCst) {
                return Err(StorageError::failed(
                    "flush the log",
                    Path::new("/log"),
                    &std::io::Error::other("input/output error"),
                ));
            }
            Ok(())
        }

        fn publish(&self) {}

        fn rotate_if_due(&self) -> Result<(), StorageError> {
            Ok(())
        }
    }

    struct Fixture {
        wal: Arc<GatedWal>,
        sticky_error: StickyError,
        sync: LogSync,
        flushing: Receiver<()>,
        gate: Sender<()>,
        completions: Receiver<(u64, bool)>,
        complete: Sender<(u64, bool)>,
    }

    fn fixture() -> Fixture {
        let (flushing, flushing_seen) = channel();
        let (gate, gate_passed) = channel();
        let (complete, completions) = channel();
        let wal = Arc::new(GatedWal {
            flushing: Mutex::new(flushing),
            gate: Mutex::new(gate_passed),
            failing: AtomicBool::new(false),
            flushes: AtomicU64::new(0),
        });
        let sticky_error = StickyError::default();
        let sync = LogSync::start(Arc::clone(&wal), sticky_error.clone(), Path::new("/log")).unwrap();
        Fixture { wal, sticky_error, sync, flushing: flushing_seen, gate, completions, complete }
    }

    impl Fixture {
        fn request(&self, number: u64) {
            let complete = self.complete.clone();
            let done =
                move |result: Result<(), StorageError>| complete.send((number, result.is_ok())).unwrap();
            self.sync.request(SyncRequest::Append(Box::new(done)));
        }

        fn completions(&self, count: usize) -> Vec<(u64, bool)> {
            self.completions.iter().take(count).collect()
        }
    }

    #[test]
    fn requests_during_a_flush_share_the_next_one_and_complete_in_order() {
        let fixture = fixture();
        fixture.request(0);
        fixture.flushing.recv().unwrap();
        for number in 1..=64 {
            fixture.request(number);
        }
        fixture.gate.send(()).unwrap();
        assert_eq!(fixture.completions(1), [(0, true)]);
        fixture.flushing.recv().unwrap();
        assert!(fixture.completions.try_recv().is_err(), "no request completes before the flush has ended");
        fixture.gate.send(()).unwrap();
        assert_eq!(fixture.completions(64), (1..=64).map(|number| (number, true)).collect::<Vec<_>>());
        assert_eq!(fixture.wal.flushes.load(Ordering::SeqCst), 2);
        let stats = fixture.sync.stats();
        assert_eq!((stats.syncs(), stats.appends()), (2, 65));
        assert_eq!(stats.durations().iter().sum::<u64>(), 2);
        assert!(stats.take_fastest(Duration::ZERO).is_some());
        assert_eq!(stats.take_fastest(Duration::ZERO), None, "each sync is reported once");
    }

    #[test]
    fn a_slow_sync_is_reported_while_in_progress() {
        let fixture = fixture();
        let stats = fixture.sync.stats();
        fixture.request(0);
        fixture.flushing.recv().unwrap();
        let long = Duration::from_secs(3_600);
        let short = Duration::from_millis(1);
        std::thread::sleep(short);
        assert_eq!(stats.take_fastest(long), None, "it has not lasted for so long");
        assert!(stats.take_fastest(short).is_some_and(|lasting| short <= lasting));
        fixture.gate.send(()).unwrap();
        assert_eq!(fixture.completions(1), [(0, true)]);
    }

    #[test]
    fn a_failed_flush_fails_all_later_requests_and_is_not_retried() {
        let fixture = fixture();
        fixture.wal.failing.store(true, Ordering::SeqCst);
        fixture.request(0);
        fixture.flushing.recv().unwrap();
        fixture.request(1);
        fixture.gate.send(()).unwrap();
        assert_eq!(fixture.completions(2), [(0, false), (1, false)]);
        fixture.wal.failing.store(false, Ordering::SeqCst);
        fixture.request(2);
        assert_eq!(fixture.completions(1), [(2, false)]);
        assert_eq!(fixture.wal.flushes.load(Ordering::SeqCst), 1);
        assert_eq!(
            fixture.sticky_error.error().unwrap().to_string(),
            "cannot flush the log in /log: input/output error"
        );
    }

    #[test]
    fn stopping_the_thread_completes_queued_requests() {
        let fixture = fixture();
        fixture.request(0);
        fixture.flushing.recv().unwrap();
        fixture.request(1);
        fixture.gate.send(()).unwrap();
        fixture.gate.send(()).unwrap();
        drop(fixture.sync);
        assert_eq!(fixture.completions.try_iter().collect::<Vec<_>>(), [(0, true), (1, true)]);
    }
}
