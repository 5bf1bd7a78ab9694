//! How many connections a server keeps, so that files are left for the log, the state and the peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Connections of the REST API, where the process may open enough files.
const CONNECTIONS_MAX: usize = 20_000;
/// Connections of the ops port: probes and scrapes.
const OPS_CONNECTIONS_MAX: usize = 256;
/// Files that are left for everything else: the databases, the peers and the ops port.
const OTHER_FILES_MAX: u64 = 2_048;
/// Connections beyond those, for one request each, so that locks can be kept and released when others hold all the rest.
const SPARE_MAX: usize = 256;

/// Marks the requests of a connection that is there for one of them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Spare;

/// The connections of one server.
#[derive(Debug)]
pub(crate) struct Connections {
    max: usize,
    open: AtomicUsize,
}

/// The place of a connection, given back when it is dropped.
#[derive(Debug)]
#[must_use = "a place that is dropped is given back"]
pub(super) struct Seat {
    connections: Arc<Connections>,
    /// Whether it is one of those for a single request.
    pub(super) is_spare: bool,
}

impl Connections {
    /// Those of the REST API, in a process that may open so many files. Each may need a second one, to the leader. Where files
    /// are few, half of them are for everything else.
    pub(crate) fn of_api(files: u64) -> Arc<Self> {
        let max = (files - OTHER_FILES_MAX.min(files / 2)) / 2;
        Self::up_to(usize::try_from(max).unwrap_or(usize::MAX).min(CONNECTIONS_MAX))
    }

    /// Those of the ops port.
    pub(crate) fn of_ops() -> Arc<Self> {
        Self::up_to(OPS_CONNECTIONS_MAX)
    }

    fn up_to(max: usize) -> Arc<Self> {
        Arc::new(Self { max, open: AtomicUsize::new(0) })
    }

    /// How many are open.
    pub(crate) fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Returns whether even the overflow connections are taken.
    pub(super) fn is_full(&self) -> bool {
        self.max_with_overflow() <= self.open()
    }

    fn max_with_overflow(&self) -> usize {
        // With few files the spare ones are few, too.
        self.max + SPARE_MAX.min(self.max / 4)
    }

    /// A place for one more; none when even the spare ones are taken.
    pub(super) fn admit(self: &Arc<Self>) -> Option<Seat> {
        let added = |open: usize| (open < self.max_with_overflow()).then_some(open + 1);
        let before = self.open.fetch_update(Ordering::Relaxed, Ordering::Relaxed, added).ok()?;
        Some(Seat { connections: Arc::clone(self), is_spare: self.max <= before })
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.connections.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Lets this process open as many files as the system allows it, and says how many.
pub(crate) fn raise_open_files() -> u64 {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if setrlimit(Resource::Nofile, limit).is_err() {
        limit = getrlimit(Resource::Nofile);
    }
    // None means that there is no limit.
    limit.current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{CONNECTIONS_MAX, Connections, raise_open_files};

    #[test]
    fn beyond_the_bound_come_spare_ones_and_then_nobody() {
        let connections = Connections::of_api(64);
        let seats: Vec<_> = (0..20).map(|_| connections.admit().unwrap()).collect();
        let spare: Vec<_> = seats.iter().map(|seat| seat.is_spare).collect();
        assert_eq!((&spare[..16], &spare[16..]), (&[false; 16][..], &[true; 4][..]));
        assert!(connections.admit().is_none());
        drop(seats);
        assert_eq!(connections.open(), 0);
        assert!(!connections.admit().unwrap().is_spare);
    }

    #[test]
    fn enough_files_allow_all_connections() {
        assert_eq!(Connections::of_api(u64::MAX).max, CONNECTIONS_MAX);
        assert_eq!((Connections::of_api(20_000).max, Connections::of_api(1_024).max), (8_976, 256));
        assert!(0 < raise_open_files());
    }
}
