//! Gives a successor the chance to retire this cluster before it serves again after an outage.
//!
//! A standby may have been promoted by force meanwhile. It then tries to retire its old primary several times a second, so a leader
//! that waits briefly hears from it, if the network allows. So the old primary needs no credential for the standby, and no route to it.
//!
//! A cluster that is cut off from all standbys and clients keeps its quorum, but may be replaced all the same. So that is an outage too.
//!
//! A cluster without standbys can be restored from a backup. It waits only after a start that follows a long downtime. A cluster that
//! has replaced another by force waits after every restart, for the responses to its own notices.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::NodeId;
use holdfast_core::domain::{KnownStandby, RetireRight};
use holdfast_core::limits::STANDBYS_MAX;
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Handle;

/// The time for which a leader waits.
const WINDOW: Duration = Duration::from_secs(2);
/// A time without any request that is this long is an outage. A standby that follows polls several times in it.
const ISOLATION_MIN: Duration = Duration::from_secs(3);
/// The longest time between two calls of a member that runs.
const REDIAL_MAX: Duration = Duration::from_secs(5);
/// A standby counts for this long after it was last seen, in replicated milliseconds. It may be cut off, and still be promoted.
const STANDBY_COUNTS_MS: u64 = 7 * 24 * 3_600_000;
/// The interval at which the time of a standby that follows is recorded again.
const STANDBY_NOTE_PERIOD_MS: u64 = 3_600_000;

/// The times that tell whether this node's cluster has just had an outage.
#[derive(Debug, Default)]
pub(crate) struct FencingWindow(Mutex<Times>);

#[derive(Debug, Default)]
struct Times {
    /// Without further news of a leader, an outage begins at this time.
    in_service_until: Option<Instant>,
    /// The end of the wait after the last outage.
    window_end: Option<Instant>,
    /// The last request. A node that does not lead assumes that its leader gets some.
    reached_at: Option<Instant>,
    /// The last request that this node may have served as the leader.
    served_at: Option<Instant>,
    /// Whether a rival may have begun to serve before this process did, until the end of its first wait.
    was_down: bool,
    /// The last call from an unknown member of a cluster that this one has replaced.
    old_member: Option<(NodeId, Instant)>,
}

impl Times {
    fn is_waiting(&self, now: Instant) -> bool {
        self.in_service_until.is_none_or(|until| until < now) || self.window_end.is_some_and(|end| now < end)
    }
}

impl Handle {
    /// Records that the cluster has a leader with a quorum. A gap of the contact timeout between two calls is an outage.
    pub(crate) fn note_service(&self) {
        let now = Instant::now();
        // Only the state of a leader is sure to be complete.
        let follows = self.status().leading.is_none();
        let may_have_standbys = follows || self.may_have_standbys();
        let mut times = self.inner.fencing.0.lock();
        times.was_down &= times.window_end.is_none_or(|end| now < end);
        if (may_have_standbys || times.was_down) && times.in_service_until.is_none_or(|until| until < now) {
            times.window_end = Some(now + WINDOW);
        }
        times.in_service_until = Some(now + self.contact_timeout());
        if follows || times.reached_at.is_none() {
            times.reached_at = Some(now);
        }
    }

    /// Returns whether the cluster has a leader with a quorum, as far as this node knows.
    pub fn is_in_service(&self) -> bool {
        self.inner.fencing.0.lock().in_service_until.is_some_and(|until| Instant::now() <= until)
    }

    /// Records the call of a member that a replaced cluster has got since the data of this one was written.
    pub fn note_old_member(&self, member: NodeId) {
        self.inner.fencing.0.lock().old_member = Some((member, Instant::now()));
    }

    /// Returns such a member, if it still calls. Its API address is unknown, so no notice reaches it.
    pub fn calling_old_member(&self) -> Option<NodeId> {
        let (member, at) = self.inner.fencing.0.lock().old_member?;
        (at.elapsed() < REDIAL_MAX).then_some(member)
    }

    /// Records that a rival may have begun to grant locks while this node was down.
    pub fn note_downtime(&self) {
        self.inner.fencing.0.lock().was_down = true;
    }

    /// Records that a request of a client or a standby has reached this leader.
    pub fn note_request(&self) {
        let may_have_standbys = self.may_have_standbys();
        let is_retired = self.is_retired();
        let now = Instant::now();
        let mut times = self.inner.fencing.0.lock();
        let was_isolated = times.reached_at.replace(now).is_some_and(|last| last + ISOLATION_MIN < now);
        if may_have_standbys && was_isolated && !active(SeededBug::IsolationUnnoticed) {
            times.window_end = Some(now + WINDOW);
        }
        if !(is_retired || ((may_have_standbys || times.was_down) && times.is_waiting(now))) {
            times.served_at = Some(now);
        }
    }

    /// Returns the time since this process last served a request as the leader.
    pub fn since_service(&self) -> Option<Duration> {
        self.inner.fencing.0.lock().served_at.map(|at| at.elapsed())
    }

    /// Records that this standby has just asked its primary, so that its takeover does not count as the end of an outage.
    pub fn note_takeover(&self) {
        let times = Times { in_service_until: Some(Instant::now() + WINDOW), ..Times::default() };
        *self.inner.fencing.0.lock() = times;
    }

    /// Returns whether this leader must still wait for a successor's call.
    pub fn may_be_replaced(&self) -> bool {
        let may_have_standbys = self.may_have_standbys();
        let times = self.inner.fencing.0.lock();
        (may_have_standbys || times.was_down) && times.is_waiting(Instant::now())
    }

    /// A store from below the floor has no record of its standbys.
    fn may_have_standbys(&self) -> bool {
        self.is_below_floor() || self.has_standbys()
    }

    /// Returns whether the cluster has a record of a standby, which may have been promoted.
    pub fn has_standbys(&self) -> bool {
        self.lineage()
            .succession
            .standbys
            .first()
            .is_some_and(|newest| self.is_recent(newest, STANDBY_COUNTS_MS))
    }

    /// Returns the API addresses of the other standbys, as far as this node's state has them.
    pub fn standby_addresses(&self) -> BTreeSet<String> {
        let own = self.status().node;
        let lineage = self.lineage();
        let others = lineage
            .succession
            .standbys
            .iter()
            .filter(|it| it.node != own && self.is_recent(it, STANDBY_COUNTS_MS));
        others.filter_map(|standby| standby.api.clone()).collect()
    }

    /// Returns whether the cluster should record that this standby follows it.
    pub fn is_standby_note_due(&self, node: NodeId, api: Option<&str>, right: Option<&RetireRight>) -> bool {
        let standbys = &self.lineage().succession.standbys;
        let is_current = |known: &KnownStandby| self.is_recent(known, STANDBY_NOTE_PERIOD_MS);
        let is_due = match standbys.iter().find(|known| known.node == node) {
            Some(known) => !is_current(known) || known.api.as_deref() != api || known.right.as_ref() != right,
            // Too many standbys would displace each other at every poll.
            None => !standbys.get(STANDBYS_MAX - 1).is_some_and(is_current),
        };
        is_due && !self.is_retired()
    }

    fn is_recent(&self, standby: &KnownStandby, age_ms_max: u64) -> bool {
        self.applied().time.ms_since(standby.seen) <= age_ms_max
    }
}
