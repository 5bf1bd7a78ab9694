//! Blocks under a lock whose futures are dropped at random moments.

use std::time::{Duration, Instant};

use holdfast_api::client::{ClientError, LockRequest};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{sleep, timeout};

/// The time that a block spends under its lock.
const WORK: Duration = Duration::from_millis(2);

/// Runs blocks with these requests in turn, and returns how many did not end normally.
pub(super) async fn run(requests: &[LockRequest], rounds: u64, seed: u64) -> u64 {
    let mut random = StdRng::seed_from_u64(seed);
    let usual = usual_time(requests).await;
    let mut interrupted = 0;
    for (_, request) in (0..rounds).zip(requests.iter().cycle()) {
        let moment = usual.mul_f64(random.random_range(0.0..1.2));
        let is_normal = matches!(timeout(moment, block(request)).await, Ok(Ok(())));
        interrupted += u64::from(!is_normal);
    }
    interrupted
}

/// Returns the median time of a block that is not interrupted.
async fn usual_time(requests: &[LockRequest]) -> Duration {
    let mut times = Vec::new();
    for request in requests {
        let began = Instant::now();
        // A block that fails takes time too.
        let _ = block(request).await;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    times[times.len() / 2]
}

async fn block(request: &LockRequest) -> Result<(), ClientError> {
    let guard = Box::pin(request.clone().acquire()).await?;
    sleep(WORK).await;
    guard.release().await
}
