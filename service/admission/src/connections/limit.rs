//! The connection limit of a server, which leaves file descriptors for the log, the state and the peers.
//!
//! At the limit, idle connections are closed, and new ones get overflow slots. When those are taken too, a new connection
//! replaces the one that has had its chance to send a keepalive.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::connections::{Activity, paced};

/// The limit of the REST API and the etcd API together, if the process may open enough files.
const CONNECTIONS_MAX: usize = 20_000;
/// The limit of the ops port, for probes and scrapes, if the process may open 16 times as many files.
const OPS_CONNECTIONS_MAX: usize = 256;
/// The file descriptors reserved for the databases, the peers and the ops port.
const OTHER_FILES_MAX: u64 = 2_048;
/// Overflow connections beyond the limit. Each serves one request, so that keepalives and releases work while
/// other clients hold all regular connections.
const OVERFLOW_MAX: usize = 256;
/// For each overflow slot, the time before an overflow connection can be replaced. Its inverse is the least rate at which
/// the listen backlog drains.
const OVERFLOW_GRACE_PER_SLOT: Duration = Duration::from_millis(1);
/// The time before an overflow connection can be replaced while it waits for the response to a keepalive.
const OVERFLOW_GRACE_PROTECTED: Duration = Duration::from_millis(500);
/// The idle timeout at the connection limit.
const IDLE_TIMEOUT_AT_LIMIT: Duration = Duration::from_secs(1);
/// The same for a connection on which a lock or a session depends. A client that renews less often has time to reconnect.
const PROTECTED_IDLE_TIMEOUT_AT_LIMIT: Duration = Duration::from_secs(10);
/// The least time between two searches for idle connections.
const IDLE_SCAN_PERIOD: Duration = Duration::from_millis(250);

/// The request extension that marks a request on an overflow connection.
#[derive(Debug, Clone, Copy)]
pub struct OverflowConnection;

/// The connection limit and count of one server.
#[derive(Debug)]
pub struct ConnectionLimit {
    max: usize,
    open: Mutex<OpenConnections>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct OpenConnections {
    regular: HashMap<u64, Activity>,
    overflow: HashMap<u64, Activity>,
    last_id: u64,
    last_scan: Option<Instant>,
}

impl OpenConnections {
    const fn of_kind(&mut self, is_overflow: bool) -> &mut HashMap<u64, Activity> {
        if is_overflow { &mut self.overflow } else { &mut self.regular }
    }

    fn close_idle(&mut self, now: Instant) {
        if self.last_scan.is_some_and(|last_scan| now < last_scan + IDLE_SCAN_PERIOD) {
            return;
        }
        self.last_scan = Some(now);
        for activity in self.regular.values() {
            let timeout =
                if activity.is_protected() { PROTECTED_IDLE_TIMEOUT_AT_LIMIT } else { IDLE_TIMEOUT_AT_LIMIT };
            if activity.idle_since().is_some_and(|since| since + timeout <= now) {
                activity.close().cancel();
            }
        }
    }

    /// Aborts the overflow connection that is due first, if it is due.
    fn replace_overflow(&self, now: Instant) {
        let grace = OVERFLOW_GRACE_PER_SLOT * u32::try_from(self.overflow.len()).unwrap_or(u32::MAX);
        let due = |activity: &Activity| match activity.idle_count() {
            // It has sent its response.
            Some(1..) => activity.opened_at(),
            None if activity.is_protected() => activity.opened_at() + OVERFLOW_GRACE_PROTECTED,
            Some(0) | None => activity.opened_at() + grace,
        };
        match self.overflow.values().map(|activity| (due(activity), activity)).min_by_key(|(due, _)| *due) {
            Some((due, activity)) if due <= now => activity.abort().cancel(),
            Some(_) | None => {}
        }
    }
}

/// The slot of a connection, freed when it is dropped.
#[derive(Debug)]
#[must_use = "dropping a slot frees it"]
pub struct ConnectionSlot {
    connections: Arc<ConnectionLimit>,
    id: u64,
    activity: Activity,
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
        Self::up_to(usize::try_from(raise_open_files() / 16).unwrap_or(usize::MAX).min(OPS_CONNECTIONS_MAX))
    }

    fn up_to(max: usize) -> Arc<Self> {
        Arc::new(Self { max, open: Mutex::default(), freed: Notify::new() })
    }

    /// Returns the limit, without the overflow connections.
    pub const fn max(&self) -> usize {
        self.max
    }

    /// Returns the number of open connections.
    pub fn open(&self) -> usize {
        let open = self.open.lock();
        open.regular.len() + open.overflow.len()
    }

    /// Returns whether even the overflow connections are taken.
    pub fn is_full(&self) -> bool {
        self.max + self.overflow_max() <= self.open()
    }

    fn overflow_max(&self) -> usize {
        // A low limit also gets fewer overflow connections.
        OVERFLOW_MAX.min(self.max.div_ceil(4))
    }

    /// Returns a slot for a new connection, or `None` if the overflow slots are taken too.
    pub fn admit(self: &Arc<Self>) -> Option<ConnectionSlot> {
        self.try_admit(false, &CancellationToken::new())
    }

    fn try_admit(self: &Arc<Self>, is_excess: bool, stop: &CancellationToken) -> Option<ConnectionSlot> {
        let mut open = self.open.lock();
        let is_at_limit = self.max <= open.regular.len();
        if is_at_limit {
            open.close_idle(Instant::now());
        }
        let is_overflow = is_excess || is_at_limit;
        if is_overflow && self.overflow_max() <= open.overflow.len() {
            return None;
        }
        open.last_id += 1;
        let id = open.last_id;
        let activity = Activity::new(stop);
        open.of_kind(is_overflow).insert(id, activity.clone());
        Some(ConnectionSlot { connections: Arc::clone(self), id, activity, is_overflow })
    }

    /// Waits for a slot, and replaces another connection if it must. One that `is_excess` gets only an overflow slot.
    pub(super) async fn make_room(
        self: &Arc<Self>,
        is_excess: bool,
        stop: &CancellationToken,
    ) -> ConnectionSlot {
        loop {
            let freed = self.freed.notified();
            if let Some(slot) = self.try_admit(is_excess, stop) {
                return slot;
            }
            self.open.lock().replace_overflow(Instant::now());
            // A timeout means that another connection may be due now.
            let _ = tokio::time::timeout(OVERFLOW_GRACE_PER_SLOT, freed).await;
        }
    }
}

impl ConnectionSlot {
    /// Returns what the connection is doing. Its server records each exchange there, and obeys [`Activity::close`].
    pub const fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Keeps the slot while a future serves its connection. The future is dropped if a new connection needs the slot.
    pub async fn hold(self, serving: impl Future<Output = ()>) {
        let serving = std::pin::pin!(serving);
        let serving = paced(serving);
        if self.is_overflow {
            self.activity.abort().run_until_cancelled(serving).await;
        } else {
            serving.await;
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.connections.open.lock().of_kind(self.is_overflow).remove(&self.id);
        self.connections.freed.notify_waiters();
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
    use super::*;

    #[test]
    fn at_the_limit_idle_connections_are_closed_and_those_of_holders_last() {
        let connections = ConnectionLimit::for_api(64);
        let [idle, holder, busy] = [(); 3].map(|()| connections.admit().unwrap());
        holder.activity.protect();
        let _exchange = busy.activity.begin_exchange();
        let closed_after = |time| {
            connections.open.lock().close_idle(busy.activity.opened_at() + time);
            [&idle, &holder, &busy].map(|slot| slot.activity.close().is_cancelled())
        };
        assert_eq!(closed_after(Duration::ZERO), [false; 3]);
        assert_eq!(closed_after(IDLE_TIMEOUT_AT_LIMIT), [true, false, false]);
        assert_eq!(closed_after(PROTECTED_IDLE_TIMEOUT_AT_LIMIT), [true, true, false]);
    }

    #[test]
    fn an_overflow_connection_is_replaced_after_its_response_or_its_time_and_a_keepalive_last() {
        let connections = ConnectionLimit::for_api(64);
        let stop = CancellationToken::new();
        let [renewing, silent, done] = [(); 3].map(|()| connections.try_admit(true, &stop).unwrap());
        renewing.activity.protect();
        let _exchange = renewing.activity.begin_exchange();
        let is_replaced = |slot: ConnectionSlot, now| {
            connections.open.lock().replace_overflow(now);
            slot.activity.abort().is_cancelled()
        };
        connections.open.lock().replace_overflow(renewing.activity.opened_at());
        assert!([&renewing, &silent, &done].iter().all(|slot| !slot.activity.abort().is_cancelled()));
        drop(done.activity.begin_exchange());
        let later = Instant::now() + OVERFLOW_GRACE_PROTECTED;
        assert!([done, silent, renewing].map(|slot| is_replaced(slot, later)) == [true; 3]);
    }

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
        assert!(raise_open_files() > 0);
    }
}
