//! The connection limit of a server, which leaves file descriptors for the log, the state and the peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The limit of the REST API and the etcd API together, if the process may open enough files.
const CONNECTIONS_MAX: usize = 20_000;
/// The limit of the ops port, for probes and scrapes.
const OPS_CONNECTIONS_MAX: usize = 256;
/// The file descriptors reserved for the databases, the peers and the ops port.
const OTHER_FILES_MAX: u64 = 2_048;
/// Overflow connections beyond the limit. Each serves one request, so that keepalives and releases work while
/// other clients hold all regular connections.
const OVERFLOW_MAX: usize = 256;

/// The request extension that marks a request on an overflow connection.
#[derive(Debug, Clone, Copy)]
pub struct OverflowConnection;

/// The connection limit and count of one server.
#[derive(Debug)]
pub struct ConnectionLimit {
    max: usize,
    open: AtomicUsize,
}

/// The slot of a connection, freed when it is dropped.
#[derive(Debug)]
#[must_use = "dropping a slot frees it"]
pub struct ConnectionSlot {
    connections: Arc<ConnectionLimit>,
    /// Whether this is an overflow connection, which serves a single request.
    pub is_overflow: bool,
}

impl ConnectionLimit {
    /// Returns the limit of the REST API in a process that may open `files` files. Each connection may need a
    /// second one, to the leader. With a low file limit, half of the files are reserved for other uses.
    pub fn for_api(files: u64) -> Arc<Self> {
        let max = (files - OTHER_FILES_MAX.min(files / 2)) / 2;
        Self::up_to(usize::try_from(max).unwrap_or(usize::MAX).min(CONNECTIONS_MAX))
    }

    /// Returns the limit of the ops port.
    pub fn for_ops() -> Arc<Self> {
        Self::up_to(OPS_CONNECTIONS_MAX)
    }

    fn up_to(max: usize) -> Arc<Self> {
        Arc::new(Self { max, open: AtomicUsize::new(0) })
    }

    /// Returns the limit, without the overflow connections.
    pub const fn max(&self) -> usize {
        self.max
    }

    /// Returns the number of open connections.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Returns whether even the overflow connections are taken.
    pub fn is_full(&self) -> bool {
        self.max_with_overflow() <= self.open()
    }

    fn max_with_overflow(&self) -> usize {
        // A low limit also gets fewer overflow connections.
        self.max + OVERFLOW_MAX.min(self.max / 4)
    }

    /// Returns a slot for a new connection, or `None` if the overflow slots are taken too.
    pub fn admit(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let added = |open: usize| (open < self.max_with_overflow()).then_some(open + 1);
        let before = self.open.fetch_update(Ordering::Relaxed, Ordering::Relaxed, added).ok()?;
        Some(ConnectionSlot { connections: Arc::clone(self), is_overflow: self.max <= before })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.connections.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Raises the limit of open files to the hard limit, and returns it.
pub fn raise_open_files() -> u64 {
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
    use super::{CONNECTIONS_MAX, ConnectionLimit, raise_open_files};

    #[test]
    fn overflow_slots_follow_the_limit_and_are_limited_too() {
        let connections = ConnectionLimit::for_api(64);
        let slots: Vec<_> = (0..20).map(|_| connections.admit().unwrap()).collect();
        let overflow: Vec<_> = slots.iter().map(|slot| slot.is_overflow).collect();
        assert_eq!((&overflow[..16], &overflow[16..]), (&[false; 16][..], &[true; 4][..]));
        assert!(connections.admit().is_none());
        drop(slots);
        assert_eq!(connections.open(), 0);
        assert!(!connections.admit().unwrap().is_overflow);
    }

    #[test]
    fn enough_files_allow_all_connections() {
        assert_eq!(ConnectionLimit::for_api(u64::MAX).max, CONNECTIONS_MAX);
        assert_eq!((ConnectionLimit::for_api(20_000).max, ConnectionLimit::for_api(1_024).max), (8_976, 256));
        assert!(0 < raise_open_files());
    }
}
