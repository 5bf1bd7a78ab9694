//! Which requests are admitted, and that every permit is returned.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Priority::{Admin, Exempt, Normal};
use super::{
    ADMIN_MAX, Account, Admission, BODIES_BYTES_MAX, Limit, Permit, Priority, QUEUE_TIMEOUT,
    RESPONSES_BYTES_MAX, SMALL_BYTES_MAX, WAITING_MAX, WORK_MAX,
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
    for budget in admission.pools.semaphores.iter().chain([&admission.backups]) {
        budget.forget_permits(usize::MAX);
    }
    let permits = admit_many(&admission, Exempt, 0, WAITING_MAX + 1).await;
    permits[WAITING_MAX].while_waiting(async {}).await.unwrap();
}

#[tokio::test]
async fn normal_work_never_takes_the_permits_of_administrators() {
    let admission = Arc::new(Admission::default());
    let mut permits = admit_many(&admission, Normal, 0, WORK_MAX).await;
    let began = Instant::now();
    assert_eq!(admission.admit(Normal, 0).await.unwrap_err(), error(Limit::Work));
    assert!(QUEUE_TIMEOUT <= began.elapsed(), "a client that retries at once is slowed down");
    let admins = admit_many(&admission, Admin, 0, ADMIN_MAX).await;
    assert_eq!(admission.admit(Admin, 0).await.unwrap_err(), error(Limit::Work));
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
    assert_eq!(admission.admit(Normal, 0).await.unwrap_err(), error(Limit::Work));
    drop(first.await.unwrap());
}

#[tokio::test]
async fn large_bodies_share_a_budget_and_small_ones_need_none() {
    let admission = Arc::new(Admission::default());
    let permits = admit_many(&admission, Normal, 1 << 20, BODIES_BYTES_MAX >> 20).await;
    assert_eq!(admission.body_bytes(), BODIES_BYTES_MAX);
    assert_eq!(admission.admit(Normal, 1 << 20).await.unwrap_err(), error(Limit::Bodies));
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
    assert_eq!(admission.admit(Normal, 0).await.unwrap_err(), error(Limit::Work));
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
    permits[0].reserve_response(RESPONSES_BYTES_MAX).await.unwrap();
    assert_eq!(permits[1].reserve_response(1 << 20).await, Err(error(Limit::Responses)));
    assert!(permits[1].charge_response(1 << 20).is_none());
    assert!(permits[0].charge_response(1 << 20).is_some());
}

#[tokio::test]
async fn scans_run_one_at_a_time() {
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
    let admit = async |account, bytes| admission.admit_for(Some(account), Normal, bytes).await;
    let mut waiters = Vec::new();
    for _ in 0..WAITING_MAX / 4 {
        let permit = admit(&shop, 0).await.unwrap();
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
