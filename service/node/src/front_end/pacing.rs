//! Keeps the tasks of clients from delaying Raft, with which they share the async workers.
//!
//! Tokio runs ready tasks in order, and looks at sockets and timers only after dozens of them. A heartbeat passes several tasks,
//! and each would wait for a whole burst of TLS handshakes or large responses.

use std::cell::Cell;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use parking_lot::Mutex;

/// Shorter polls are not counted, so that ordinary requests cause no pauses.
const SLOW_POLL: Duration = Duration::from_micros(100);
/// The time of slow polls after which a worker pauses the tasks of clients.
const TIME_SLICE: Duration = Duration::from_millis(10);

thread_local! {
    static USED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// During a pause, the tasks that wait for its end. Another worker may end it.
    static PAUSED: Arc<Mutex<Option<Vec<Waker>>>> = Arc::default();
}

/// Wraps a task that serves a client. After each time slice, all such tasks let the other tasks of their worker run first.
pub fn paced<F: Future + Unpin>(mut task: F) -> impl Future<Output = F::Output> {
    std::future::poll_fn(move |context| {
        if USED.get() >= TIME_SLICE {
            let wait = |waiting: &mut Vec<_>| waiting.push(context.waker().clone());
            if PAUSED.with(|paused| paused.lock().as_mut().map(wait)).is_some() {
                return Poll::Pending;
            }
            USED.take();
        }
        let began = Instant::now();
        let polled = task.poll_unpin(context);
        let elapsed = began.elapsed();
        if elapsed >= SLOW_POLL {
            USED.set(USED.get() + elapsed);
            if USED.get() >= TIME_SLICE {
                pause();
            }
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
