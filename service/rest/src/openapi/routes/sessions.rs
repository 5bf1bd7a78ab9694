//! The session routes.

use std::collections::BTreeMap;

use holdfast_api::ErrorCode;
use holdfast_api::query::{EventsQuery, ListQuery};
use holdfast_api::sessions::{KeepaliveView, SessionList, SessionRequest, SessionView};
use holdfast_api::watch::{SessionChange, SessionStateEvent};

use super::{golden, sent, stream};
use crate::openapi::route::Route;

const ALL: &str = "/v1/sessions";
const ONE: &str = "/v1/sessions/{session}";

fn request() -> SessionRequest {
    SessionRequest {
        ttl_ms: Some(15_000),
        name: Some("nightly".to_owned()),
        labels: BTreeMap::from([("app".to_owned(), "billing".to_owned())]),
        lock_delay_ms: None,
    }
}

pub(super) fn routes() -> Vec<Route> {
    let gone = [ErrorCode::SessionNotFound, ErrorCode::SessionExpired];
    let events = Route::get("/v1/sessions/{session}/events", "watchSession", "Watch a session")
        .needs("owner")
        .about(
            "Streams an event whenever a claim of the session is queued, is granted or ends. The last event \
             reports the end of the session.",
        )
        .queries::<EventsQuery>(&[])
        .refuses(&gone);
    vec![
        Route::put(ONE, "createSession", "Create a session with a client-chosen id")
            .needs("session")
            .about(
                "A session id cannot be reused after the session ends. Repeating the request with the same \
                 body renews the session. Omitted fields get their defaults, so the body is optional.",
            )
            .may_take::<SessionRequest>(sent(&request()))
            .adds_data()
            .refuses(&[ErrorCode::SessionExists, ErrorCode::SessionExpired, ErrorCode::OutOfRange])
            .gives::<SessionView>(201, "The session was created.", &[golden!("session")])
            .gives::<SessionView>(200, "The session already existed and was renewed.", &[golden!("session")]),
        Route::post(ALL, "createSessionWithAnyId", "Create a session with a server-generated id")
            .needs("session")
            .may_take::<SessionRequest>(sent(&request()))
            .adds_data()
            .replays()
            .refuses(&[ErrorCode::SessionExpired, ErrorCode::OutOfRange])
            .gives::<SessionView>(
                201,
                "The session was created. `Location` has its URL.",
                &[golden!("session")],
            )
            .with_headers(201, &["Location"]),
        Route::post("/v1/sessions/{session}/keepalive", "renewSession", "Send a keepalive for a session")
            .needs("owner")
            .about(
                "Send a keepalive every third of the TTL. Count the lease from the time you *sent* the last \
                 successful keepalive, never from the time its response arrived.",
            )
            .asks_the_leader()
            .refuses(&gone)
            .refuses(&[ErrorCode::TooLarge])
            .gives::<KeepaliveView>(
                200,
                "The session was renewed for another `ttl_ms`.",
                &[golden!("keepalive")],
            ),
        Route::get(ONE, "getSession", "Get a session and its claims")
            .needs("owner")
            .reads()
            .refuses(&gone)
            .gives::<SessionView>(200, "The session.", &[golden!("session")]),
        Route::delete(ONE, "endSession", "End a session, releasing its locks and deleting its keys")
            .needs("owner")
            .asks_the_leader()
            .gives_nothing(204, "The session was ended, or had already ended."),
        Route::get(ALL, "listSessions", "List live sessions")
            .needs("authenticated")
            .queries::<ListQuery>(&["at_revision", "values"])
            .consistency_errors()
            .refuses(&[ErrorCode::InvalidName, ErrorCode::OutOfRange])
            .gives::<SessionList>(200, "A page of sessions, sorted by id.", &[golden!("session_list")]),
        stream::<SessionStateEvent, SessionChange>(
            events,
            "id: 1f03a9-812\nevent: change\ndata: {\"revision\":812,\"changes\":[{\"op\":\"granted\",\
             \"namespace\":\"default\",\"lock\":\"jobs/nightly\",\"claim\":\"worker-1\",\"fencing_token\":812}]}\n\n",
        ),
    ]
}
