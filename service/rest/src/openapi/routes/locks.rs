//! The routes of locks, claims and lock sets.

use holdfast_api::ErrorCode;
use holdfast_api::claims::{ClaimRequest, ClaimView};
use holdfast_api::holds::{HoldView, MaintenanceRequest};
use holdfast_api::lock_sets::{LockSetRequest, LockSetView, SetLock};
use holdfast_api::locks::{
    EtcdLockList, ForceReleaseRequest, ForceReleaseView, HoldRequest, LockList, LockView,
};
use holdfast_api::query::{EventsQuery, ListQuery};
use holdfast_api::watch::{LockChange, LockStateEvent};
use serde_json::json;

use super::{golden, sent, stream};
use crate::openapi::route::Route;

const CLAIMS: &str = "/v1/namespaces/{namespace}/locks/{lock}/claims";
const CLAIM: &str = "/v1/namespaces/{namespace}/locks/{lock}/claims/{claim}";
const SET: &str = "/v1/namespaces/{namespace}/lock-sets/{claim}";

/// An example of a lock's event stream.
pub(super) const EVENTS: &str = "id: 1f03a9-812\nevent: change\ndata: {\"revision\":812,\"changes\":[{\"op\":\"granted\",\
    \"claim\":\"worker-1\",\"session\":\"c-812\",\"mode\":\"exclusive\",\"fencing_token\":812}]}\n\n";

/// An example of a claim that creates its own session.
pub(super) fn request() -> ClaimRequest {
    ClaimRequest { ttl_ms: Some(30_000), label: Some("host-a".to_owned()), ..ClaimRequest::default() }
}

/// Adds the errors that all acquire routes share.
pub(super) fn errors(route: Route) -> Route {
    route.adds_data().errors(&[
        ErrorCode::SessionNotFound,
        ErrorCode::SessionExpired,
        ErrorCode::SessionExists,
        ErrorCode::ClaimEnded,
        ErrorCode::LockHeld,
        ErrorCode::WouldDeadlock,
        ErrorCode::WaitTimeout,
        ErrorCode::OutOfRange,
        ErrorCode::QueueFull,
    ])
}

/// Adds the responses of acquiring a lock or campaigning.
pub(super) fn claims(route: Route) -> Route {
    errors(route)
        .takes::<ClaimRequest>(sent(&request()))
        .response::<ClaimView>(
            201,
            "The claim was granted. Send the fencing token with every operation on the protected resource.",
            &[golden!("claim_held")],
        )
        .response::<ClaimView>(
            200,
            "The claim was already granted. The fencing token is unchanged.",
            &[golden!("claim_held")],
        )
        .response::<ClaimView>(
            202,
            "The claim is still queued, because `keep_waiting` was set.",
            &[golden!("claim_queued")],
        )
}

/// Adds the `Location` of a claim whose id the server chose.
pub(super) fn located(route: Route) -> Route {
    let location = ["Location"];
    route.with_headers(201, &location).with_headers(200, &location).with_headers(202, &location)
}

/// Adds the responses of reading a claim.
pub(super) fn claim(route: Route) -> Route {
    route.reads().errors(&[ErrorCode::ClaimNotFound]).response::<ClaimView>(
        200,
        "The state of the claim. An ended claim is `released` if its owner ended it, and `lost` otherwise.",
        &[golden!("claim_held"), golden!("claim_queued"), golden!("claim_released"), golden!("claim_lost")],
    )
}

pub(super) fn routes() -> Vec<Route> {
    let mut routes = claim_routes();
    routes.extend(set_routes());
    routes.extend(lock_routes());
    routes.extend(hold_routes());
    routes
}

fn claim_routes() -> Vec<Route> {
    let create = Route::post(CLAIMS, "claimLock", "Acquire a lock")
        .needs("acquire locks")
        .about(
            "With `wait_ms`, the request blocks until the lock is granted or the wait times out. Without \
             `session`, the server creates a session for the claim with a TTL of `ttl_ms`. It can be \
             renewed like any other session.",
        )
        .replays();
    let take = Route::put(CLAIM, "claimLockAs", "Acquire a lock with a client-chosen claim id")
        .needs("acquire locks")
        .about(
            "Safe to retry if the response is lost: a claim is never granted twice, and it keeps its \
             position in the queue.",
        )
        .errors(&[ErrorCode::ClaimConflict, ErrorCode::LockModeConflict]);
    vec![
        located(claims(create).errors(&[ErrorCode::LockModeConflict])),
        claims(take.queries::<crate::claims::ClaimQuery>(&[])),
        claim(Route::get(CLAIM, "getClaim", "Get a claim").needs("read locks")),
        Route::delete(CLAIM, "releaseClaim", "Release a lock, or leave its queue")
            .needs("owner")
            .about(
                "Ends only this claim. An unknown claim id is recorded as ended, so a delayed request with \
                 that id cannot acquire the lock.",
            )
            .asks_the_leader()
            .empty_response(204, "The claim was ended, or had already ended."),
    ]
}

fn set_routes() -> Vec<Route> {
    let lock = |name: &str| SetLock { name: name.to_owned(), ..SetLock::default() };
    let request = LockSetRequest {
        session: "worker-7".to_owned(),
        locks: vec![lock("accounts/a"), lock("accounts/b")],
        ..LockSetRequest::default()
    };
    let take = Route::put(SET, "claimLockSet", "Acquire several locks atomically")
        .needs("acquire locks")
        .about(
            "A waiting set is queued on each of its locks and holds none of them until it can acquire all \
             of them. Each lock gets its own fencing token.",
        )
        .errors(&[ErrorCode::ClaimConflict, ErrorCode::LockModeConflict]);
    vec![
        errors(take)
            .takes::<LockSetRequest>(sent(&request))
            .response::<LockSetView>(201, "All locks were granted.", &[golden!("lock_set_held")])
            .response::<LockSetView>(
                200,
                "The set was already granted. The fencing tokens are unchanged.",
                &[golden!("lock_set_held")],
            )
            .response::<LockSetView>(
                202,
                "The claim is still queued, because `keep_waiting` was set.",
                &[golden!("lock_set_queued")],
            ),
        Route::get(SET, "getLockSet", "Get a lock set")
            .needs("read locks")
            .reads()
            .errors(&[ErrorCode::ClaimNotFound])
            .response::<LockSetView>(
                200,
                "The state of the lock set.",
                &[golden!("lock_set_held"), golden!("lock_set_queued"), golden!("lock_set_lost")],
            ),
        Route::delete(SET, "releaseLockSet", "Release a lock set, or leave its queues")
            .needs("owner")
            .asks_the_leader()
            .empty_response(204, "The claim was ended, or had already ended."),
    ]
}

fn hold_routes() -> [Route; 3] {
    let hold = "/v1/namespaces/{namespace}/locks/{lock}/claims/{claim}/hold";
    let downgrade = "/v1/namespaces/{namespace}/locks/{lock}/claims/{claim}/downgrade";
    [
        Route::post(hold, "holdLock", "Set the minimum hold of a held lock")
            .needs("acquire locks")
            .about(
                "Neither a release nor a loss of the claim ends the hold. A request is safe to repeat. Prefer \
                 `min_hold_ms` in the claim.",
            )
            .takes::<HoldRequest>(json!({ "min_hold_ms": 30_000 }))
            .errors(&[ErrorCode::OutOfRange, ErrorCode::ClaimNotFound])
            .asks_the_leader()
            .empty_response(204, "No other claim is granted the lock before that time."),
        Route::post(downgrade, "downgradeClaim", "Turn a held exclusive lock into a shared one")
            .needs("acquire locks")
            .about("The claim keeps its token, and no writer gets in between. A request is safe to repeat.")
            .errors(&[ErrorCode::ClaimNotFound, ErrorCode::ClaimEnded, ErrorCode::LockModeConflict])
            .asks_the_leader()
            .empty_response(204, "The claim holds the lock in mode `shared`."),
        Route::post("/v1/namespaces/{namespace}/holds/{lock}", "closeLock", "Close a lock for maintenance")
            .about(
                "No claim is granted until the hold ends or a forced release lifts it. Holders keep the lock. \
                 The hold replaces an earlier one, unless that is another caller's and lasts longer.",
            )
            .administers()
            .needs("break locks")
            .takes::<MaintenanceRequest>(json!({ "for_ms": 86_400_000, "reason": "database upgrade" }))
            .asks_the_leader()
            .replays()
            .errors(&[ErrorCode::OutOfRange, ErrorCode::LockHeld])
            .response::<HoldView>(200, "The lock is closed.", &[golden!("hold")]),
    ]
}

fn lock_routes() -> Vec<Route> {
    let lock = "/v1/namespaces/{namespace}/locks/{lock}";
    let force = ForceReleaseRequest { fencing_token: 812, reason: "the holder hangs".to_owned(), now: false };
    let events = Route::get("/v1/namespaces/{namespace}/locks/{lock}/events", "watchLock", "Watch a lock")
        .needs("read locks")
        .about(
            "Streams an event whenever a claim on the lock is queued, is granted or ends. A downgrade \
             is a second `granted` of the claim, in mode `shared`.",
        )
        .queries::<EventsQuery>(&[]);
    vec![
        Route::get(lock, "getLock", "Get a lock with its holders and waiters")
            .needs("read locks")
            .about("A lock that was never used is reported as free, not as missing.")
            .reads()
            .response::<LockView>(
                200,
                "The lock.",
                &[golden!("lock"), golden!("lock_semaphore"), golden!("lock_idle")],
            ),
        Route::get(
            "/v1/namespaces/{namespace}/locks",
            "listLocks",
            "List locks that are in use or were used recently",
        )
        .needs("read locks")
        .queries::<ListQuery>(&["at_revision", "values"])
        .consistency_errors()
        .errors(&[ErrorCode::OutOfRange])
        .response::<LockList>(200, "A page of locks, sorted by name.", &[golden!("lock_list")]),
        Route::get(
            "/v1/namespaces/{namespace}/etcd-locks",
            "listEtcdLocks",
            "List the locks of etcd clients",
        )
        .about(
            "The locks and elections of etcd clients are config keys, and do not exclude other locks of the \
                 same name. Each page reads all keys that start with `prefix`.",
        )
        .needs("read keys")
        .queries::<ListQuery>(&["at_revision", "values"])
        .consistency_errors()
        .errors(&[ErrorCode::OutOfRange])
        .response::<EtcdLockList>(
            200,
            "A page of locks, sorted by name.",
            &[golden!("etcd_lock_list")],
        ),
        Route::post(
            "/v1/namespaces/{namespace}/locks/{lock}/force-release",
            "forceRelease",
            "Force-release a lock",
        )
        .about(
            "For administrators, when a holder is stuck. The fencing token identifies one grant, so a later \
             holder is never released by mistake. It also lifts the hold that has this token. The claim ends at \
             once, but without `now`, the lock stays closed for the holder's TTL, or until the holder releases it.",
        )
        .administers()
        .needs("break locks")
        .takes::<ForceReleaseRequest>(sent(&force))
        .asks_the_leader()
        .replays()
        .errors(&[ErrorCode::TokenMismatch, ErrorCode::NotCaughtUp])
        .response::<ForceReleaseView>(
            200,
            "The holder's claim was ended, or the hold was lifted.",
            &[golden!("force_release")],
        ),
        stream::<LockStateEvent, LockChange>(events, EVENTS),
    ]
}
