//! Keeps the tasks of clients from delaying Raft, with which they share the async workers.
//!
//! Tokio runs ready tasks in order, and looks at sockets and timers only after dozens of them. A heartbeat passes several tasks,
//! and each would wait for a whole burst of TLS handshakes or large responses.
//!
//! So each worker has one account of the time that clients take, and they may have half of it. All slow work is charged by a
//! [`Timer`]. Tasks pause after each slice of it. While the account is in [`debt`], larger reads go to blocking threads, and
//! watches are woken later, with several revisions at once.

use std::cell::RefCell;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use parking_lot::Mutex;

/// Shorter work is free, so that ordinary requests cause no pauses.
const SLOW_WORK: Duration = Duration::from_micros(100);
/// The charged time after which a worker pauses the tasks of clients.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// Neither a paused process nor a slow disk leaves a lasting debt.
const DEBT_MAX: Duration = Duration::from_millis(50);
/// The debt above which a worker is busy. One large response must not cause that.
const BUSY_DEBT: Duration = Duration::from_millis(20);

thread_local! {
    static ACCOUNT: RefCell<TimeAccount> = RefCell::default();
    /// During a pause, the tasks that wait for its end. Another worker may end it.
    static PAUSED: Arc<Mutex<Option<Vec<Waker>>>> = Arc::default();
}

/// The time that clients have taken of one worker.
#[derive(Default)]
struct TimeAccount {
    total: Duration,
    /// The part of it since the last pause.
    in_slice: Duration,
    /// The time at which other work will have had as much.
    repaid_at: Option<Instant>,
}

impl TimeAccount {
    /// Charges work that has just ended.
    fn charge(&mut self, spent: Duration, now: Instant) {
        if spent < SLOW_WORK {
            return;
        }
        self.total += spent;
        self.in_slice += spent;
        // The time of this work has repaid nothing.
        let debt = self.debt(now.checked_sub(spent).unwrap_or(now)) + spent;
        self.repaid_at = Some(now + debt.min(DEBT_MAX));
    }

    fn debt(&self, now: Instant) -> Duration {
        self.repaid_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }
}

/// Charges the time until it is dropped to this worker, except for what other timers have charged meanwhile.
#[derive(Debug)]
pub struct Timer {
    began: Instant,
    total_before: Duration,
    /// The address of the account, because a task can move to another worker while it waits.
    account: usize,
}

impl Timer {
    pub fn start() -> Self {
        ACCOUNT.with(|account| Self {
            began: Instant::now(),
            total_before: account.borrow().total,
            account: account.as_ptr().addr(),
        })
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let now = Instant::now();
        ACCOUNT.with(|account| {
            let is_same = account.as_ptr().addr() == self.account;
            let mut account = account.borrow_mut();
            let charged =
                if is_same { account.total.saturating_sub(self.total_before) } else { Duration::ZERO };
            account.charge((now - self.began).saturating_sub(charged), now);
        });
    }
}

/// Returns the time that clients should now leave to the other work of this worker.
pub fn debt() -> Duration {
    ACCOUNT.with_borrow(|account| account.debt(Instant::now()))
}

/// Returns whether work that can run on another thread should.
pub(crate) fn is_busy() -> bool {
    debt() > BUSY_DEBT
}

/// Keeps this thread busy for the rest of a test.
#[cfg(test)]
pub(crate) fn make_busy() {
    ACCOUNT.with_borrow_mut(|account| account.charge(DEBT_MAX, Instant::now() + Duration::from_secs(3_600)));
}

fn is_slice_used() -> bool {
    ACCOUNT.with_borrow(|account| account.in_slice >= TIME_SLICE)
}

/// Wraps a task that serves a client. After each time slice, all such tasks let the other tasks of their worker run first.
pub fn paced<F: Future + Unpin>(mut task: F) -> impl Future<Output = F::Output> {
    std::future::poll_fn(move |context| {
        if is_slice_used() {
            let wait = |waiting: &mut Vec<_>| waiting.push(context.waker().clone());
            if PAUSED.with(|paused| paused.lock().as_mut().map(wait)).is_some() {
                return Poll::Pending;
            }
            ACCOUNT.with_borrow_mut(|account| account.in_slice = Duration::ZERO);
        }
        let timer = Timer::start();
        let polled = task.poll_unpin(context);
        drop(timer);
        if is_slice_used() {
            pause();
        }
        polled
    })
}

fn pause() {
    let paused = PAUSED.with(Arc::clone);
    paused.lock().get_or_insert_default();
    let resume = scopeguard::guard(paused, |paused| {
        let waiting = paused.lock().take();
        waiting.into_iter().flatten().for_each(Waker::wake);
    });
    tokio::spawn(async move {
        // The first lets the worker look at sockets and timers, and the second lets it run what they woke.
        tokio::task::yield_now().await;
        tokio::task::yield_now().await;
        drop(resume);
        // Tokio runs the task that was woken last next, which would always be the one that used up the slice.
        tokio::spawn(async {});
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_makes_a_worker_busy_for_a_short_time() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        let mut account = TimeAccount::default();
        account.charge(ms(15), start + ms(15));
        assert!(account.debt(start + ms(15)) <= BUSY_DEBT);
        account.charge(ms(15), start + ms(30));
        assert!(account.debt(start + ms(30)) > BUSY_DEBT);
        account.charge(ms(60_000), start + ms(60_030));
        assert_eq!(account.debt(start + ms(60_080)), Duration::ZERO);
    }

    #[test]
    fn fast_work_and_occasional_slow_work_build_up_no_debt() {
        let mut account = TimeAccount::default();
        let mut now = Instant::now();
        for step in 0..10_000 {
            let spent = Duration::from_micros(if step % 100 == 0 { 1_000 } else { 50 });
            now += spent;
            account.charge(spent, now);
            assert!(account.debt(now) <= Duration::from_millis(1), "step {step}");
        }
    }

    #[test]
    fn a_read_within_a_poll_is_charged_once() {
        let began = Instant::now();
        let poll = Timer::start();
        let read = Timer::start();
        std::thread::sleep(TIME_SLICE);
        drop(read);
        drop(poll);
        assert!((TIME_SLICE..=began.elapsed()).contains(&ACCOUNT.with_borrow(|account| account.total)));
    }

    /// Returns the order of the polls of clients that each use three whole slices, and of a task (`None`) that waits for a timer.
    async fn order_of_polls(clients: usize) -> Vec<Option<usize>> {
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = tokio::task::JoinSet::new();
        for client in 0..clients {
            let order = Arc::clone(&order);
            let mut left = 3;
            tasks.spawn(paced(std::future::poll_fn(move |context| {
                order.lock().push(Some(client));
                std::thread::sleep(TIME_SLICE);
                context.waker().wake_by_ref();
                left -= 1;
                if left == 0 { Poll::Ready(()) } else { Poll::Pending }
            })));
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        order.lock().push(None);
        tasks.join_all().await;
        order.lock().clone()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_timer_waits_for_one_slice_and_clients_take_turns() {
        let order = tokio::spawn(order_of_polls(8)).await.unwrap();
        assert!(order[..2].contains(&None), "{order:?}");
        let clients: Vec<_> = order.into_iter().flatten().collect();
        assert_eq!(clients, clients[..8].repeat(3));
    }
}
