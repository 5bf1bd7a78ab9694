//! The election routes.

use holdfast_api::ErrorCode;
use holdfast_api::elections::ElectionView;
use holdfast_api::query::EventsQuery;
use holdfast_api::watch::{LockChange, LockStateEvent};
use holdfast_core::limits;
use serde_json::{Value, json};

use super::{golden, locks, stream};
use crate::openapi::parameters::RequestHeader;
use crate::openapi::route::Route;

const ONE: &str = "/v1/namespaces/{namespace}/elections/{election}";
const CANDIDATES: &str = "/v1/namespaces/{namespace}/elections/{election}/candidates";
const CANDIDATE: &str = "/v1/namespaces/{namespace}/elections/{election}/candidates/{claim}";

/// An election has one leader, so its candidates are exclusive.
fn exclusive() -> Value {
    json!({ "properties": { "mode": { "enum": ["exclusive", null] } } })
}

pub(super) fn routes() -> Vec<Route> {
    let create = Route::post(CANDIDATES, "campaign", "Campaign in an election")
        .needs("acquire elections")
        .about("Works like acquiring an exclusive lock. The candidate that holds it is the leader.")
        .replays();
    let take = Route::put(CANDIDATE, "campaignAs", "Campaign with a client-chosen candidate id")
        .needs("acquire elections")
        .about("Safe to retry if the response is lost.")
        .queries::<crate::claims::ClaimQuery>(&[])
        .errors(&[ErrorCode::ClaimConflict]);
    let events = Route::get(
        "/v1/namespaces/{namespace}/elections/{election}/events",
        "watchElection",
        "Watch an election",
    )
    .needs("read elections")
    .about("Streams an event whenever a candidate joins, becomes leader, publishes a value or leaves.")
    .queries::<EventsQuery>(&[]);
    vec![
        locks::located(locks::claims(create).narrows_body(&exclusive())),
        locks::claims(take).narrows_body(&exclusive()),
        locks::claim(Route::get(CANDIDATE, "getCandidate", "Get a candidate").needs("read elections")),
        Route::delete(CANDIDATE, "resign", "Resign as leader, or withdraw a candidate")
            .needs("owner")
            .asks_the_leader()
            .empty_response(204, "The candidacy was ended, or had already ended."),
        Route::get(ONE, "getElection", "Get an election and its leader")
            .needs("read elections")
            .reads()
            .response::<ElectionView>(
            200,
            "The election. `leader` is null if there is no leader.",
            &[golden!("election"), golden!("election_idle")],
        ),
        Route::put(
            "/v1/namespaces/{namespace}/elections/{election}/value",
            "proclaim",
            "Publish a value as the election's leader",
        )
        .needs("owner")
        .about(
            "Publishes a value, such as the leader's address. The request must carry the fencing token of \
             the current leader. The value is removed when that leadership ends.",
        )
        .request_headers(&[RequestHeader::LeaderGuard])
        .takes_bytes(
            "The value to publish.",
            limits::ELECTION_VALUE_BYTES_MAX,
            &json!({ "address": "10.0.0.7:8080" }),
        )
        .adds_data()
        .replays()
        .errors(&[ErrorCode::StaleToken])
        .empty_response(204, "The value was published."),
        stream::<LockStateEvent, LockChange>(events, locks::EVENTS),
    ]
}
