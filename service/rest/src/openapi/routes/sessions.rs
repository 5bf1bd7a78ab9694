//! The session routes.

use std::collections::BTreeMap;

use holdfast_api::ErrorCode;
use holdfast_api::query::{EventsQuery, ListQuery};
use holdfast_api::sessions::{
    ForceEndRequest, ForceEndView, KeepaliveView, KeepalivesRequest, KeepalivesView, SessionList,
    SessionRequest, SessionView,
};
use holdfast_api::watch::{SessionChange, SessionStateEvent};

use super::{golden, sent, stream};
use crate::openapi::route::Route;

const ALL: &str = "/v1/sessions";
const ONE: &str = "/v1/sessions/{session}";
const RENEWED: &str = r#"{"renewed":{"worker-1":{"ttl_ms":15000,"remaining_ms":14999,"claims":[]}}}"#;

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
        .errors(&gone);
    vec![
        Route::put(ONE, "createSession", "Create a session with a client-chosen id")
            .needs("session")
            .about(
                "A session id cannot be reused after the session ends. Repeating the request with the same \
                 body renews the session. Omitted fields get their defaults, so the body is optional.",
            )
            .may_take::<SessionRequest>(sent(&request()))
            .adds_data()
            .errors(&[ErrorCode::SessionExists, ErrorCode::SessionExpired, ErrorCode::OutOfRange])
            .response::<SessionView>(201, "The session was created.", &[golden!("session")])
            .response::<SessionView>(
                200,
                "The session already existed and was renewed.",
                &[golden!("session")],
            ),
        Route::post(ALL, "createSessionWithAnyId", "Create a session with a server-generated id")
            .needs("session")
            .may_take::<SessionRequest>(sent(&request()))
            .adds_data()
            .replays()
            .errors(&[ErrorCode::SessionExpired, ErrorCode::OutOfRange])
            .response::<SessionView>(
                201,
                "The session was created. `Location` has its URL.",
                &[golden!("session")],
            )
            .with_headers(201, &["Location"]),
        Route::post("/v1/sessions/{session}/keepalive", "renewSession", "Send a keepalive for a session")
            .needs("owner")
            .about(
                "Send a keepalive every fifth of the TTL. Count the lease from the time you *sent* the last \
                 successful keepalive, never from the time its response arrived.",
            )
            .asks_the_leader()
            .errors(&gone)
            .errors(&[ErrorCode::TooLarge])
            .response::<KeepaliveView>(
                200,
                "The session was renewed for another `ttl_ms`.",
                &[golden!("keepalive")],
            ),
        Route::post(holdfast_api::path::KEEPALIVES, "renewSessions", "Send one keepalive for several sessions")
            .needs("authenticated").about(
"The response omits a session that has ended, is about to, belongs to another caller, or owns more \
                 than 16 claims and keys. Unlike the keepalive of one session, this can be rejected under overload.",
            )
            .takes::<KeepalivesRequest>(serde_json::json!({ "sessions": ["worker-1", "worker-2"] }))
            .asks_the_leader()
            .errors(&[ErrorCode::InvalidName])
            .response::<KeepalivesView>(200, "The sessions that were renewed.", &[("keepalives", RENEWED)]),
        Route::get(ONE, "getSession", "Get a session and its claims")
            .needs("owner")
            .reads()
            .errors(&gone)
            .response::<SessionView>(200, "The session.", &[golden!("session")]),
        Route::delete(ONE, "endSession", "End a session, releasing its locks and deleting its keys")
            .needs("owner")
            .queries::<holdfast_api::query::EndSessionQuery>(&[]).asks_the_leader()
            .empty_response(204, "The session was ended, or had already ended."),
        Route::post("/v1/sessions/{session}/force-end", "forceEndSession", "End the session of another client")
            .needs("owner")
            .about(
                "The session ends at once. Without `now`, its locks stay closed for its TTL, or until its client \
                 releases them or deletes the session.",
            )
            .may_take::<ForceEndRequest>(sent(&ForceEndRequest::default()))
            .asks_the_leader()
            .errors(&[ErrorCode::NotCaughtUp])
            .response::<ForceEndView>(
                200,
                "The session was ended, or had already ended.",
                &[("force_end", r#"{"opens_in_ms":15000}"#)],
            ),
        Route::get(ALL, "listSessions", "List live sessions")
            .needs("authenticated")
            .queries::<ListQuery>(&["at_revision", "values"])
            .consistency_errors()
            .errors(&[ErrorCode::InvalidName, ErrorCode::OutOfRange])
            .response::<SessionList>(200, "A page of sessions, sorted by id.", &[golden!("session_list")]),
        stream::<SessionStateEvent, SessionChange>(
            events,
            "id: 1f03a9-812\nevent: change\ndata: {\"revision\":812,\"changes\":[{\"op\":\"granted\",\
             \"namespace\":\"default\",\"lock\":\"jobs/nightly\",\"claim\":\"worker-1\",\"fencing_token\":812}]}\n\n",
        ),
    ]
}
