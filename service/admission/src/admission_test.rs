//! Which requests are admitted, in which order, and that every permit is returned.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, poll};
use holdfast_error::ServiceError;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use super::Priority::{Admin, Exempt, Normal};
use super::pool::MEMORY_BYTES_MAX;
use super::{
    Account, Admission, AllowanceKind, Charge, Demand, Limit, Permit, Pool, Priority, Purpose,
    SMALL_BYTES_MAX,
};

/// The limits of one account on an idle node.
const WORK_MAX: usize = 512;
const WAITING_MAX: usize = 10_000;
const BODIES_BYTES_MAX: usize = 32 << 20;
const PURPOSES: [Purpose; 7] = [
    Purpose::Body,
    Purpose::Decoded,
    Purpose::Response,
    Purpose::Watch,
    Purpose::Ordinary,
    Purpose::Lock,
    Purpose::Renewal,
];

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
    let _all = admit_many(&admission, Normal, 1 << 20, BODIES_BYTES_MAX >> 20).await;
    let other = admission.admit(Normal, 0).await.unwrap();
    assert!(other.charge_body(SMALL_BYTES_MAX) && !other.is_body_rejected());
    assert!(!other.charge_body(SMALL_BYTES_MAX + 1) && other.is_body_rejected());
}

#[tokio::test]
async fn normal_work_never_takes_the_permits_of_administrators() {
    let admission = Arc::new(Admission::default());
    let mut permits = admit_many(&admission, Normal, 0, WORK_MAX).await;
    let began = Instant::now();
    assert_eq!(rejection(&admission, Normal, 0).await, error(Limit::Work));
    assert!(began.elapsed() >= DEADLINE, "it is rejected only at its deadline");
    let admins = admit_many(&admission, Admin, 0, WORK_MAX).await;
    assert_eq!(rejection(&admission, Admin, 0).await, error(Limit::Work));
    drop((admins, permits.pop()));
    drop(admission.admit(Normal, 0).await.unwrap());
}

#[tokio::test]
async fn a_free_permit_goes_to_the_request_that_came_first() {
    let admission = Arc::new(Admission::default());
    let mut permits = admit_many(&admission, Normal, 0, WORK_MAX).await;
    let mut first = Box::pin(admission.admit(Normal, 0));
    assert!(poll!(first.as_mut()).is_pending());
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
async fn a_scan_leaves_the_runtime_free_and_keeps_its_permit_when_its_request_is_cancelled() {
    let admission = Arc::new(Admission::default());
    let mut permits = admit_many(&admission, Normal, 0, 3).await;
    let first = permits.remove(0);
    let second = permits.remove(0);
    permits[0].scan(|| ()).await.unwrap();
    let (finish, finished) = std::sync::mpsc::channel();
    let mut scan = Box::pin(first.scan(move || finished.recv_timeout(Duration::from_secs(60))));
    assert!(poll!(scan.as_mut()).is_pending());
    drop(scan);
    drop(first);
    let mut next = Box::pin(second.begin_scan());
    assert!(poll!(next.as_mut()).is_pending());
    finish.send(()).unwrap();
    drop(next.await.unwrap());
}

fn account(name: &str) -> Account {
    Account { name: name.to_owned(), writes_per_second: 1_000, write_bytes_per_second: 1 << 20 }
}

#[tokio::test]
async fn a_burst_beyond_the_permits_and_the_write_rate_is_slowed_down_and_not_rejected() {
    let admission = Arc::new(Admission::default());
    let began = Instant::now();
    let mut burst = tokio::task::JoinSet::new();
    for _ in 0..1_501 {
        let admission = Arc::clone(&admission);
        burst.spawn(async move {
            let demand = Demand::new(Normal, 0).within(Duration::MAX);
            let permit = admission.admit_demand(Some(&account("shop")), demand).await?;
            permit.charge_write(1, || false).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
            Ok::<_, ServiceError>(())
        });
    }
    assert!(burst.join_all().await.iter().all(Result::is_ok));
    assert!(began.elapsed() >= Duration::from_millis(500) && admission.waiting() == 0);
}

#[tokio::test]
async fn a_long_scan_delays_no_other_account_and_ends_with_its_request() {
    let admission = Arc::new(Admission::default());
    let admit = async |name| admission.admit_for(Some(&account(name)), Normal, 0).await.unwrap();
    let long = admit("shop").await;
    let runtime = tokio::runtime::Handle::current();
    let mut scan = Box::pin(long.scan_until_cancelled(move |token| runtime.block_on(token.cancelled())));
    assert!(poll!(scan.as_mut()).is_pending());
    admit("billing").await.scan(|| ()).await.unwrap();
    drop(scan);
    drop(long);
    admit("shop").await.scan(|| ()).await.unwrap();
}

async fn permit(admission: &Arc<Admission>, name: &str) -> Permit {
    admission.admit_for(Some(&account(name)), Normal, 0).await.unwrap()
}

/// Takes all that an account gets in some purposes.
fn exhaust(permit: &Permit, pool: Pool, purposes: &[Purpose], units: usize) -> Vec<Charge> {
    purposes
        .iter()
        .flat_map(|purpose| std::iter::from_fn(move || permit.flow(pool, *purpose).try_take(units)))
        .collect()
}

#[tokio::test]
async fn an_account_uses_an_idle_node_and_still_leaves_room_for_the_next() {
    let admission = Arc::default();
    let shop = permit(&admission, "shop").await;
    let billing = permit(&admission, "billing").await;
    assert_eq!(exhaust(&shop, Pool::Memory, &[Purpose::Response], 1 << 20).len(), 128);
    for first in 0..PURPOSES.len() {
        let mut purposes = PURPOSES;
        purposes.rotate_left(first);
        let _all = exhaust(&shop, Pool::Memory, &purposes, 1 << 20);
        assert!(
            PURPOSES.iter().all(|purpose| billing.try_take_memory(*purpose, 22 << 20).is_some()),
            "{purposes:?}"
        );
    }
    let _all = [Pool::Work, Pool::Waits].map(|pool| exhaust(&shop, pool, &[Purpose::Ordinary], 1));
    assert!(shop.reserve_wait().is_err() && permit(&admission, "billing").await.reserve_wait().is_ok());
    let refused =
        admission.admit_demand(Some(&account("shop")), Demand::new(Normal, 0).within(DEADLINE)).await;
    assert!(refused.is_err() && admission.rejected(Limit::Account) == 1);
}

#[tokio::test]
async fn no_number_of_accounts_takes_what_locks_and_renewals_need() {
    let admission = Arc::<Admission>::default();
    let mut all = Vec::new();
    for name in (0..100).map(|number| number.to_string()) {
        let greedy = admission.forwarded(Some(&account(&name)));
        all.extend(exhaust(&greedy, Pool::Memory, &PURPOSES, 1 << 20));
        all.extend(
            [Pool::Work, Pool::Threads].into_iter().flat_map(|pool| exhaust(&greedy, pool, &PURPOSES, 1)),
        );
    }
    let shop = account("shop");
    assert!(!admission.allowance(Some(&shop), AllowanceKind::Call).try_resize(1));
    let lock =
        admission.admit_demand(Some(&shop), Demand::new(Normal, 60_000).for_locks(true)).await.unwrap();
    lock.reserve_wait().unwrap();
    all.extend(
        [(Pool::Memory, 4 << 10), (Pool::Threads, 1), (Pool::LockWork, 1)]
            .into_iter()
            .flat_map(|(pool, units)| exhaust(&lock, pool, &[Purpose::Lock], units)),
    );
    assert!(admission.allowance(Some(&shop), AllowanceKind::Renewal).try_resize(1 << 20));
    admission.admit_for(Some(&shop), Exempt, 0).await.unwrap().offload(|| ()).await.unwrap();
}

#[tokio::test]
async fn the_account_that_has_cost_least_goes_first() {
    for names in [["a", "b"], ["b", "a"]] {
        let admission = Arc::<Admission>::default();
        let [costly, cheap] = names
            .map(|name| admission.forwarded(Some(&account(name))).flow(Pool::LargeResult, Purpose::Response));
        let held = costly.clone().try_take(1).unwrap();
        let mut again = Box::pin(costly.take(1));
        let mut first = Box::pin(cheap.take(1));
        assert!(tokio::time::timeout(DEADLINE, &mut again).await.is_err() && poll!(&mut first).is_pending());
        drop(held);
        assert!(poll!(&mut again).is_pending() && poll!(first).is_ready() && poll!(again).is_ready());
    }
}

#[tokio::test]
async fn a_small_request_passes_a_large_one_which_waits_without_its_work_permit() {
    let admission = Arc::default();
    let small = permit(&admission, "shop").await;
    let large = permit(&admission, "shop").await;
    let unsent = small.take_response(120 << 20).await.unwrap();
    assert!(!unsent.is_contended());
    let mut waiting = Box::pin(large.reserve_response(100 << 20));
    assert!(poll!(&mut waiting).is_pending() && unsent.is_contended() && admission.waiting() == 1);
    small.reserve_response(2 << 20).now_or_never().unwrap().unwrap();
    assert!(!permit(&admission, "billing").await.charge_response(1 << 20).unwrap().is_contended());
    let _sent = small.charge_response(1 << 20).unwrap();
    drop(unsent);
    waiting.await.unwrap();
    assert_eq!((admission.response_bytes(), admission.waiting()), (101 << 20, 0));
}

#[tokio::test]
async fn requests_that_hold_memory_while_they_wait_for_more_all_end_and_return_it() {
    let admission = Arc::<Admission>::default();
    let mut requests = tokio::task::JoinSet::new();
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    for number in 0..2_000 {
        let [body, decoded, response] = [22 << 20, 60 << 20, 24 << 20].map(|max| random.random_range(0..max));
        let admission = Arc::clone(&admission);
        let account = account(&(number % 40).to_string());
        let request = requests.spawn(async move {
            let permit = admission
                .admit_demand(Some(&account), Demand::new(Normal, body).within(Duration::MAX))
                .await?;
            tokio::task::yield_now().await;
            permit.reserve_decoded(decoded).await?;
            if number % 2 == 0 {
                permit.scan(|| ()).await?;
            }
            permit.reserve_response(response).await?;
            assert!(admission.body_bytes() + admission.response_bytes() <= MEMORY_BYTES_MAX);
            permit.scan(|| ()).await
        });
        if number % 7 == 0 {
            tokio::task::yield_now().await;
            request.abort();
        }
    }
    while let Some(ended) = requests.join_next().await {
        assert!(ended.as_ref().map_or_else(tokio::task::JoinError::is_cancelled, Result::is_ok), "{ended:?}");
    }
    assert_eq!((admission.pools[Pool::Memory as usize].lock().units, admission.waiting()), ([0; 7], 0));
}

#[tokio::test]
async fn a_result_is_charged_its_size_or_takes_turns_or_is_too_large() {
    let admission = Arc::default();
    let permit = permit(&admission, "shop").await;
    let read = async |bytes: usize| {
        permit
            .read_result(|max| std::future::ready(Ok((bytes <= max).then_some(((), bytes)))))
            .await
            .map(|()| permit.take_result())
    };
    assert!(read(SMALL_BYTES_MAX).await.unwrap().is_none() && read((512 << 20) + 1).await.is_err());
    assert_eq!(read(100 << 20).await.unwrap().unwrap().units(), 100 << 20);
    let unsent = read(512 << 20).await.unwrap().unwrap();
    assert_eq!(read(16 << 20).await.unwrap().unwrap().units(), 16 << 20);
    let mut next = Box::pin(read(512 << 20));
    assert!(poll!(&mut next).is_pending() && unsent.is_contended());
    drop(unsent);
    next.await.unwrap();
}

#[test]
fn an_account_has_a_share_of_the_watches_and_only_idle_accounts_are_forgotten() {
    let admission = Admission::default();
    let shop = account("shop");
    let share = admission.share_stream(&shop, 4).unwrap();
    for number in 0..1_000 {
        admission.share_stream(&account(&number.to_string()), 4).unwrap();
    }
    assert!(admission.accounts.lock().len() < 10);
    assert!(admission.share_stream(&shop, 4).is_err() && admission.share_connection(&shop, 4).is_ok());
    drop(share);
    assert!(admission.share_stream(&shop, 4).is_ok());
}

#[tokio::test]
async fn a_watch_waits_while_its_queue_moves_and_no_longer() {
    const STALL: Duration = Duration::from_millis(300);
    let permit = Arc::new(Admission::default()).forwarded(None);
    let take = || permit.flow(Pool::Memory, Purpose::Watch).take_in_turn(MEMORY_BYTES_MAX, STALL);
    let readers = (0..60).map(|_| async {
        let charge = take().await;
        tokio::time::sleep(STALL / 30).await;
        charge.is_some()
    });
    assert_eq!(futures_util::future::join_all(readers).await, [true; 60]);
    let _stalled = take().await.unwrap();
    assert!(take().await.is_none());
}
