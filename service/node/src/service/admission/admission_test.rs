//! Which requests are admitted, and that every permit is returned.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::Priority::{Admin, Exempt, Normal};
use super::{
    ADMIN_MAX, Account, Admission, BODIES_BYTES_MAX, DECODED_BYTES_MAX, Demand, Limit, Permit, Pool,
    Priority, QUEUED_MAX, RESPONSES_BYTES_MAX, SMALL_BYTES_MAX, WAITING_MAX, WORK_MAX,
};
use crate::service::ServiceError;

async fn admit_many(
    admission: &Arc<Admission>,
    priority: Priority,
    bytes: usize,
    count: usize,
) -> Vec<Permit> {
    let mut permits = Vec::new();
    for _ in 0..count {
        permits.push(admission.admit(priority, bytes).await.unwrap());
    }
    permits
}

const DEADLINE: Duration = Duration::from_millis(50);

async fn rejection(admission: &Arc<Admission>, priority: Priority, bytes: usize) -> ServiceError {
    admission.admit_demand(None, Demand::new(priority, bytes).within(DEADLINE)).await.unwrap_err()
}

fn error(limit: Limit) -> ServiceError {
    ServiceError::Overloaded(limit.detail().to_owned())
}

#[tokio::test]
async fn a_body_of_unknown_size_is_charged_as_it_arrives_until_the_request_waits() {
    let admission = Arc::new(Admission::default());
    let waiter = admission.admit(Normal, 0).await.unwrap();
    assert!([5_000, 10_000, 10_001].into_iter().all(|received| waiter.charge_body(received)));
    assert_eq!(admission.body_bytes(), 10_001);
    waiter.reserve_wait().unwrap();
    assert_eq!(admission.body_bytes(), 0);
    let _all = admission.admit(Normal, BODIES_BYTES_MAX).await.unwrap();
    let other = admission.admit(Normal, 0).await.unwrap();
    assert!(other.charge_body(SMALL_BYTES_MAX) && !other.is_body_rejected());
    assert!(!other.charge_body(SMALL_BYTES_MAX + 1) && other.is_body_rejected());
}

#[tokio::test]
async fn keepalives_and_releases_are_admitted_when_every_budget_is_exhausted() {
    let admission = Arc::new(Admission::default());
    let _all = Pool::ALL.map(|pool| admission.pools.try_take(pool, pool.limit().0).unwrap());
    let permits = admit_many(&admission, Exempt, 0, WAITING_MAX + 1).await;
    permits[WAITING_MAX].while_waiting(async {}).await.unwrap();
}

#[tokio::test]
async fn normal_work_never_takes_the_permits_of_administrators() {
    let admission = Arc::new(Admission::default());
    let mut permits = admit_many(&admission, Normal, 0, WORK_MAX).await;
    let began = Instant::now();
    assert_eq!(rejection(&admission, Normal, 0).await, error(Limit::Work));
    assert!(DEADLINE <= began.elapsed(), "it is rejected only at its deadline");
    let admins = admit_many(&admission, Admin, 0, ADMIN_MAX).await;
    assert_eq!(rejection(&admission, Admin, 0).await, error(Limit::Work));
    drop((admins, permits.pop()));
    drop(admission.admit(Normal, 0).await.unwrap());
}

#[tokio::test]
async fn a_free_permit_goes_to_the_request_that_came_first() {
    let admission = Arc::new(Admission::default());
    let mut permits = admit_many(&admission, Normal, 0, WORK_MAX).await;
    let mut first = Box::pin(admission.admit(Normal, 0));
    assert!(futures_util::poll!(first.as_mut()).is_pending());
    drop(permits.pop());
    assert_eq!(rejection(&admission, Normal, 0).await, error(Limit::Work));
    drop(first.await.unwrap());
}

#[tokio::test]
async fn large_bodies_share_a_budget_and_small_ones_need_none() {
    let admission = Arc::new(Admission::default());
    let permits = admit_many(&admission, Normal, 1 << 20, BODIES_BYTES_MAX >> 20).await;
    assert_eq!(admission.body_bytes(), BODIES_BYTES_MAX);
    assert_eq!(rejection(&admission, Normal, 1 << 20).await, error(Limit::Bodies));
    drop(admission.admit(Normal, 1_000).await.unwrap());
    drop(permits);
    assert_eq!(admission.body_bytes(), 0);
}

#[tokio::test]
async fn a_waiting_request_returns_its_work_permit_and_gets_one_again() {
    let admission = Arc::new(Admission::default());
    let mut permits = admit_many(&admission, Normal, 0, WORK_MAX).await;
    let waiter = permits.pop().unwrap();
    let resumed = waiter.while_waiting(async {
        assert_eq!(admission.waiting(), 1);
        let other = admission.admit(Normal, 0).await.unwrap();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(20)).await;
            drop(other);
        });
    });
    resumed.await.unwrap();
    assert_eq!(rejection(&admission, Normal, 0).await, error(Limit::Work));
}

#[tokio::test]
async fn a_request_that_will_wait_is_rejected_before_it_does_anything() {
    let admission = Arc::new(Admission::default());
    let mut waiting = Vec::new();
    for _ in 0..WAITING_MAX {
        let permit = admission.admit(Normal, 0).await.unwrap();
        permit.reserve_wait().unwrap();
        permit.begin_wait();
        waiting.push(permit);
    }
    let one_more = admission.admit(Normal, 0).await.unwrap();
    assert_eq!(one_more.reserve_wait(), Err(error(Limit::Waits)));
    assert_eq!(admission.rejected(Limit::Waits), 1);
    drop(waiting.pop());
    one_more.reserve_wait().unwrap();
}

#[tokio::test]
async fn reserved_response_bytes_belong_to_their_request() {
    let admission = Arc::new(Admission::default());
    let permits = admit_many(&admission, Normal, 0, 2).await;
    permits[0].reserve_response(RESPONSES_BYTES_MAX / 2).await.unwrap();
    let _rest = permits[0].take_response(usize::MAX).await.unwrap();
    assert!(permits[1].reserve_response(1 << 20).now_or_never().is_none());
    assert!(permits[1].charge_response(1 << 20).is_none());
    let _charge = permits[0].charge_response(1 << 20).unwrap();
    assert_eq!(admission.response_bytes(), RESPONSES_BYTES_MAX / 2 + (1 << 20));
}

#[tokio::test]
async fn the_scans_of_one_account_run_one_at_a_time() {
    let admission = Arc::new(Admission::default());
    let mut permits = admit_many(&admission, Normal, 0, 2).await;
    let (first, second) = (permits.remove(0), permits.remove(0));
    first.scan(|| ()).await.unwrap();
    first.scan(|| ()).await.unwrap();
    let mut next = Box::pin(second.take_scan());
    assert!(futures_util::poll!(next.as_mut()).is_pending());
    drop(first);
    drop(next.await.unwrap());
}

#[tokio::test]
async fn a_scan_leaves_the_runtime_free_and_keeps_its_permit_when_its_request_is_cancelled() {
    let admission = Arc::new(Admission::default());
    let mut permits = admit_many(&admission, Normal, 0, 2).await;
    let (first, second) = (permits.remove(0), permits.remove(0));
    let (finish, finished) = std::sync::mpsc::channel();
    let mut scan = Box::pin(first.scan(move || finished.recv_timeout(Duration::from_secs(60))));
    assert!(futures_util::poll!(scan.as_mut()).is_pending());
    drop(scan);
    drop(first);
    let mut next = Box::pin(second.take_scan());
    assert!(futures_util::poll!(next.as_mut()).is_pending());
    finish.send(()).unwrap();
    drop(next.await.unwrap());
}

#[tokio::test]
async fn an_account_that_exhausts_its_share_of_each_pool_leaves_the_rest_to_others() {
    let admission = Arc::new(Admission::default());
    let [shop, billing] = ["shop", "billing"].map(|name| Account {
        name: name.to_owned(),
        writes_per_second: 1,
        write_bytes_per_second: 1,
    });
    let admit = async |account, bytes| {
        admission.admit_demand(Some(account), Demand::new(Normal, bytes).within(DEADLINE)).await
    };
    let mut waiters = Vec::new();
    for _ in 0..WAITING_MAX / 4 {
        let permit = admit(&shop, 0).await.unwrap();
        permit.reserve_wait().unwrap();
        permit.begin_wait();
        waiters.push(permit);
    }
    let mut workers = vec![admit(&shop, BODIES_BYTES_MAX / 4).await.unwrap()];
    let _response = workers[0].charge_response(RESPONSES_BYTES_MAX / 4).unwrap();
    let _stream = workers[0].share_stream(4).unwrap();
    let _connection = admission.share_connection(&shop, 4).unwrap();
    assert!(admit(&shop, SMALL_BYTES_MAX + 1).await.is_err());
    while let Ok(permit) = admit(&shop, 0).await {
        workers.push(permit);
    }
    assert_eq!((workers.len(), admission.rejected(Limit::Account)), (WORK_MAX / 4, 2));
    drop(admission.admit_for(Some(&shop), Exempt, 0).await.unwrap());

    let other = admit(&billing, BODIES_BYTES_MAX / 4).await.unwrap();
    for (account, permit, has_capacity) in [(&shop, &workers[1], false), (&billing, &other, true)] {
        assert_eq!(permit.reserve_wait().is_ok(), has_capacity);
        assert_eq!(permit.charge_response(1).is_some(), has_capacity);
        assert_eq!(permit.share_stream(4).is_ok(), has_capacity);
        assert_eq!(admission.share_connection(account, 4).is_ok(), has_capacity);
    }
}

fn account(name: &str) -> Account {
    Account { name: name.to_owned(), writes_per_second: 1_000, write_bytes_per_second: 1 << 20 }
}

#[tokio::test]
async fn a_burst_beyond_the_permits_and_the_write_rate_is_slowed_down_and_not_rejected() {
    let (admission, began) = (Arc::new(Admission::default()), Instant::now());
    let mut burst = tokio::task::JoinSet::new();
    for _ in 0..1_501 {
        let admission = Arc::clone(&admission);
        burst.spawn(async move {
            let demand = Demand::new(Normal, 0).within(Duration::MAX);
            let permit = admission.admit_demand(Some(&account("shop")), demand).await?;
            permit.charge_write(1, false).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
            Ok::<_, ServiceError>(())
        });
    }
    assert!(burst.join_all().await.iter().all(Result::is_ok));
    assert!(Duration::from_millis(500) <= began.elapsed() && admission.waiting() == 0);
}

#[tokio::test]
async fn a_request_that_finds_the_queue_full_is_rejected_before_its_deadline() {
    let admission = Arc::new(Admission::default());
    let _working = admit_many(&admission, Normal, 0, WORK_MAX).await;
    let demand = Demand::new(Normal, 0).within(Duration::MAX);
    let mut queued = Box::pin(admission.admit_demand(None, demand));
    assert!(futures_util::poll!(queued.as_mut()).is_pending());
    let _rest = admission.pools.try_take(Pool::Queue, QUEUED_MAX - 1).unwrap();
    assert_eq!(admission.admit_demand(None, demand).await.unwrap_err(), error(Limit::Work));
    assert!(futures_util::poll!(queued.as_mut()).is_pending());
}

#[tokio::test]
async fn a_lock_request_needs_nothing_that_other_requests_can_take() {
    let (admission, shop) = (Arc::new(Admission::default()), account("shop"));
    admission.admit_for(Some(&shop), Normal, 0).await.unwrap().charge_write(1 << 30, false).await.unwrap();
    let _all =
        [Pool::Work, Pool::Admin, Pool::Queue, Pool::Scans, Pool::Bodies, Pool::Decoded, Pool::Responses]
            .map(|pool| admission.pools.try_take(pool, pool.limit().0).unwrap());
    let permit =
        admission.admit_demand(Some(&shop), Demand::new(Normal, 60_000).for_locks(true)).await.unwrap();
    permit.charge_write(0, false).await.unwrap();
    permit.reserve_wait().unwrap();
    permit.while_waiting(async {}).await.unwrap();
}

#[tokio::test]
async fn a_request_waits_for_the_memory_to_decode_without_its_work_permit() {
    let admission = Arc::new(Admission::default());
    let mut permits = admit_many(&admission, Normal, 0, 3).await;
    let last = permits.remove(2);
    for permit in &permits {
        permit.reserve_decoded(DECODED_BYTES_MAX / 2).await.unwrap();
    }
    let mut decoding = Box::pin(last.reserve_decoded(1 << 20));
    assert!(futures_util::poll!(decoding.as_mut()).is_pending());
    assert_eq!(admission.pools.used(Pool::Work), 2);
    drop(permits);
    decoding.await.unwrap();
    assert_eq!([Pool::Work, Pool::Decoded].map(|pool| admission.pools.used(pool)), [1, 1 << 20]);
}

#[tokio::test]
async fn a_long_scan_delays_no_other_account_and_ends_with_its_request() {
    let admission = Arc::new(Admission::default());
    let admit = async |name| admission.admit_for(Some(&account(name)), Normal, 0).await.unwrap();
    let (long, runtime) = (admit("shop").await, tokio::runtime::Handle::current());
    let mut scan = Box::pin(long.scan_until_cancelled(move |token| runtime.block_on(token.cancelled())));
    assert!(futures_util::poll!(scan.as_mut()).is_pending());
    admit("billing").await.scan(|| ()).await.unwrap();
    drop(scan);
    drop(long);
    admit("shop").await.scan(|| ()).await.unwrap();
}
