//! Runs the console's work on blocking threads. Parsing, escaping and rendering grow with the data, and would delay keepalives
//! and heartbeats on an async worker.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use holdfast_node::service::{Permit, ServiceError};
use tokio::sync::Notify;

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Polls a future on the threads of a request's account. It occupies none while it waits.
pub(crate) async fn offload<T: Send + 'static>(
    permit: &Permit,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, ServiceError> {
    let mut work = Box::pin(work);
    let woken = Arc::new(Woken(Notify::new()));
    loop {
        let waker = Waker::from(Arc::clone(&woken));
        match permit.offload(move || (work.as_mut().poll(&mut Context::from_waker(&waker)), work)).await? {
            (Poll::Ready(output), _) => return Ok(output),
            (Poll::Pending, rest) => work = rest,
        }
        woken.0.notified().await;
    }
}
