//! The resources of a node, the rule by which accounts share each of them, and its fair queue.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use holdfast_core::limits::BATCH_ENTRY_BYTES_MAX;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::account::Usage;

/// Requests of one class that work. The log takes all waiting proposals in one write, so more would only wait longer.
const WORK_MAX: usize = 768;
/// Lock and session requests that only wait. Each costs little more than its connection.
const WAITING_MAX: usize = 15_000;
/// Jobs on blocking threads. A list can use a CPU for some hundred milliseconds.
const THREADS_MAX: usize = 6;
/// The memory of requests and responses.
pub(crate) const MEMORY_BYTES_MAX: usize = 384 << 20;
/// The memory that an account has for each purpose, whatever it holds for the others.
const PURPOSE_BYTES_MIN: usize = 8 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pool {
    Work,
    LockWork,
    Waits,
    Threads,
    Memory,
    /// The turn to hold one result that is too large for the memory budget.
    LargeResult,
}

/// For each pool, in the order of [`Pool`]: its size, and the minimum that an account has for each purpose.
pub(crate) const POOLS: [(usize, usize); 6] = [
    (WORK_MAX, 0),
    (WORK_MAX, 0),
    (WAITING_MAX, 0),
    (THREADS_MAX, 1),
    (MEMORY_BYTES_MAX, PURPOSE_BYTES_MIN),
    (1, 0),
];

/// The purpose of a charge: a request of one of the three classes, or a later stage of it.
///
/// The order matters: `Flow::fits` compares purposes, the first three index the write rates, and `Watch` must be last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    Renewal,
    Lock,
    Ordinary,
    Body,
    Decoded,
    Response,
    Watch,
}

pub(crate) type Pools = Arc<[Mutex<PoolState>; POOLS.len()]>;
pub(crate) type ByPurpose<T> = [T; Purpose::Watch as usize + 1];
type Queue = VecDeque<(usize, oneshot::Sender<Charge>)>;

/// The use of one pool, and its queues by account and purpose.
#[derive(Debug, Default)]
pub(crate) struct PoolState {
    used: usize,
    pub(crate) units: ByPurpose<usize>,
    /// The number of grants from the queues, which shows whether they move.
    grants: ByPurpose<u64>,
    queues: BTreeMap<(Arc<str>, Purpose), (Flow, Queue)>,
}

/// One account's use of a pool for one purpose.
#[derive(Debug, Clone)]
pub(crate) struct Flow {
    pub(crate) usage: Arc<Usage>,
    pub(crate) pool: Pool,
    pub(crate) purpose: Purpose,
}

impl Flow {
    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.usage.pools[self.pool as usize].lock()
    }

    /// Returns what it holds, which changes only while its pool is locked.
    pub(crate) fn held(&self) -> &AtomicUsize {
        &self.usage.held[self.pool as usize][self.purpose as usize]
    }

    pub(crate) fn account_held(&self) -> usize {
        self.usage.held[self.pool as usize].iter().map(|held| held.load(Relaxed)).sum()
    }

    /// Adds the copies of a body: the log, replication and apply each make one.
    fn weight(&self, units: usize) -> usize {
        units + if self.purpose == Purpose::Body { 3 * units.min(BATCH_ENTRY_BYTES_MAX) } else { 0 }
    }

    /// Returns whether it may take `more`. Nothing can be taken back, so an account always leaves a part for the next one.
    fn fits(&self, state: &PoolState, more: usize) -> bool {
        let (size, minimum) = POOLS[self.pool as usize];
        let held = self.held().load(Relaxed);
        let is_modest = held + more <= minimum;
        // A request waits only for a later purpose than those it holds units for. Always admitting one request for a purpose
        // that holds nothing therefore rules out a deadlock.
        state.units[self.purpose as usize] == 0
            || (is_modest && self.purpose <= Purpose::Lock)
            || size.checked_sub(state.used + more).is_some_and(|free| match self.purpose {
                _ if is_modest => held <= free,
                Purpose::Renewal | Purpose::Lock | Purpose::Ordinary => self.account_held() <= 2 * free,
                Purpose::Body | Purpose::Decoded | Purpose::Response | Purpose::Watch => {
                    self.account_held() <= free / 2
                }
            })
    }

    pub(crate) fn empty(self) -> Charge {
        Charge { flow: self, units: 0, since: Instant::now() }
    }

    /// Takes units if they fit, also past a larger request that waits.
    pub(crate) fn try_take(self, units: usize) -> Option<Charge> {
        let mut charge = self.empty();
        charge.try_resize(units).then_some(charge)
    }

    /// Waits for units, behind the earlier requests of this flow.
    pub(crate) async fn take(self, units: usize) -> Option<Charge> {
        // A request that is cancelled may have held up smaller ones. The guard is declared before the receiver, so that it
        // runs after the receiver is dropped and sees the request as cancelled.
        let _on_drop = scopeguard::guard((), |()| dispatch(self.state()));
        let (sender, granted) = oneshot::channel();
        {
            let mut state = self.state();
            let entry = state
                .queues
                .entry((Arc::clone(&self.usage.name), self.purpose))
                .or_insert_with(|| (self.clone(), Queue::new()));
            entry.1.push_back((units.min(MEMORY_BYTES_MAX), sender));
            dispatch(state);
        }
        granted.await.ok()
    }

    /// Like [`Self::take`], however long the queue is. Gives up only if no queued request for its purpose is granted for
    /// `stall_max`.
    pub(crate) async fn take_in_turn(self, units: usize, stall_max: Duration) -> Option<Charge> {
        let grants = || self.state().grants[self.purpose as usize];
        let mut taking = std::pin::pin!(self.clone().take(units));
        loop {
            let before = grants();
            match tokio::time::timeout(stall_max, &mut taking).await {
                Ok(charge) => return charge,
                Err(_) if grants() == before => return None,
                Err(_) => {}
            }
        }
    }

    fn record(&self, state: &mut PoolState, from: usize, to: usize) {
        state.units[self.purpose as usize] = state.units[self.purpose as usize] + to - from;
        state.used = state.used + self.weight(to) - self.weight(from);
        self.held().store(self.held().load(Relaxed) + self.weight(to) - self.weight(from), Relaxed);
    }
}

/// Grants what fits, first to the account whose recent requests cost least.
fn dispatch(mut state: MutexGuard<'_, PoolState>) {
    let mut granted = Vec::new();
    loop {
        state.queues.retain(|_, (_, queue)| {
            queue.drain(..queue.iter().take_while(|(_, sender)| sender.is_closed()).count());
            !queue.is_empty()
        });

        let ready = state.queues.values().filter(|(flow, queue)| flow.fits(&state, flow.weight(queue[0].0)));
        let Some(flow) =
            ready.map(|(flow, _)| flow).min_by_key(|flow| flow.usage.add_cost(Duration::ZERO)).cloned()
        else {
            break;
        };

        let first = state
            .queues
            .get_mut(&(Arc::clone(&flow.usage.name), flow.purpose))
            .and_then(|(_, queue)| queue.pop_front());
        let Some((units, sender)) = first else { break };
        flow.record(&mut state, 0, units);
        state.grants[flow.purpose as usize] += 1;
        granted.push((sender, Charge { flow, units, since: Instant::now() }));
    }

    // Dropping the charge of a cancelled request locks the pool again.
    drop(state);
    granted.into_iter().for_each(|(sender, charge)| drop(sender.send(charge)));
}

/// Units of one pool, which return to it when this is dropped.
#[derive(Debug)]
pub struct Charge {
    pub(crate) flow: Flow,
    units: usize,
    since: Instant,
}

impl Charge {
    /// Returns the units, such as bytes.
    pub const fn units(&self) -> usize {
        self.units
    }

    /// Sets its size. Returns `false`, and keeps the old size, if there is no capacity.
    pub(crate) fn try_resize(&mut self, units: usize) -> bool {
        let flow = &self.flow;
        let units = units.min(MEMORY_BYTES_MAX);
        if units != self.units {
            let mut state = flow.state();
            if self.units < units && !flow.fits(&state, flow.weight(units) - flow.weight(self.units)) {
                return false;
            }
            flow.record(&mut state, std::mem::replace(&mut self.units, units), units);
            dispatch(state);
        }
        true
    }

    /// Returns whether a request of its account, or of one that holds less, waits for such units.
    pub fn is_contended(&self) -> bool {
        let competes = |other: &Flow| {
            other.purpose == self.flow.purpose && other.account_held() <= self.flow.account_held()
        };
        self.flow.state().queues.values().any(|(other, _)| competes(other))
    }
}

impl Drop for Charge {
    #[expect(clippy::cast_precision_loss, reason = "it is an estimate")]
    fn drop(&mut self) {
        let part = self.units as f64 / POOLS[self.flow.pool as usize].0 as f64;
        // The cost comes first, because returning the units dispatches the queues, which are ranked by cost.
        self.flow.usage.add_cost(self.since.elapsed().mul_f64(part));
        self.try_resize(0);
    }
}
