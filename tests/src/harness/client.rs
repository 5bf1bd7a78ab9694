//! Sends one call without the client library, classifies the response and records the operation.
//!
//! The status code determines the outcome: 2xx is applied, 4xx and 503 are definitely not applied, and anything else is
//! unknown. A failure to connect is not applied; a connection that breaks later has an unknown outcome.

use std::path::PathBuf;

use anyhow::Result;
use reqwest::{Client, Method, RequestBuilder, StatusCode, header};
use serde::Deserialize;
use serde_json::json;

use crate::harness::openapi::send;
use crate::harness::recorder::Recorder;
use crate::history::{
    Call, CallRejection, CallResult, ClaimName, ClientId, Condition, HeldClaim, LockName, Outcome, ValueId,
};

/// The namespace and the credential of a client's calls.
#[derive(Clone, Debug)]
pub struct CallScope {
    /// The namespace of the keys and locks.
    pub namespace: String,
    /// A file with a bearer token, which is read for every call.
    pub token_file: Option<PathBuf>,
}

impl Default for CallScope {
    fn default() -> Self {
        Self { namespace: "default".to_owned(), token_file: None }
    }
}

impl CallScope {
    /// Adds the token to a request. If the file is unreadable, the node's 401 shows that.
    pub fn authorize(&self, request: RequestBuilder) -> RequestBuilder {
        match self.token_file.as_ref().and_then(|path| std::fs::read_to_string(path).ok()) {
            Some(token) => request.bearer_auth(token.trim()),
            None => request,
        }
    }
}

/// A response that violates the API.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// A response that lacks the content that the call requires.
    #[error("{call:?} returned an invalid {status} response: {body}")]
    InvalidResponse {
        /// The call.
        call: Box<Call>,
        /// The HTTP status.
        status: StatusCode,
        /// The body.
        body: String,
    },
    /// A 4xx or 503 whose body says that the call was applied, or may have been.
    #[error("{call:?} was refused with {status}, but not as unapplied: {body}")]
    RejectionMayBeApplied {
        /// The call.
        call: Box<Call>,
        /// The HTTP status.
        status: StatusCode,
        /// The body.
        body: String,
    },
}

/// Sends calls and records them.
#[derive(Clone, Debug)]
pub struct CallClient {
    http: Client,
    recorder: Recorder,
    id: ClientId,
    scope: CallScope,
}

struct ParsedResponse {
    status: StatusCode,
    etag: Option<u64>,
    body: String,
}

enum Transmission {
    Responded(ParsedResponse),
    NotConnected,
    Lost,
}

#[derive(Deserialize)]
struct ProblemBody {
    code: String,
    applied: String,
}

#[derive(Deserialize)]
struct HeldBody {
    fencing_token: u64,
}

#[derive(Deserialize)]
struct LockBody {
    holders: Vec<HolderBody>,
}

#[derive(Deserialize)]
struct HolderBody {
    claim: String,
    fencing_token: u64,
}

impl CallClient {
    /// Creates the client `id`. The timeout of `http` limits each call.
    pub fn new(http: Client, recorder: Recorder, id: ClientId) -> Self {
        Self { http, recorder, id, scope: CallScope::default() }
    }

    /// Sets the namespace and the credential.
    #[must_use]
    pub fn with_scope(self, scope: CallScope) -> Self {
        Self { scope, ..self }
    }

    /// Sends `call` to one node and records it with its outcome.
    pub async fn send(&self, api_url: &str, call: Call) -> Result<Outcome, CallError> {
        let request = self.scope.authorize(request(&self.http, api_url, &self.scope.namespace, &call));
        let invoked_ns = self.recorder.now_ns();
        let sent = transmit(request).await;
        let at_ns = self.recorder.now_ns();
        let outcome = outcome(&call, sent, at_ns);
        // A response that violates the API proves nothing about the effect.
        let recorded = outcome.as_ref().map_or(Outcome::Unknown, Clone::clone);
        self.recorder.record(self.id, invoked_ns, call, recorded);
        outcome
    }
}

fn request(http: &Client, api_url: &str, namespace: &str, call: &Call) -> RequestBuilder {
    let url = |path: String| format!("{api_url}{path}");
    let claim_url = |lock: &LockName, claim: &ClaimName| {
        url(format!("/v1/namespaces/{namespace}/locks/{lock}/claims/{claim}"))
    };
    match call {
        Call::Read { key } => http.get(url(format!("/v1/namespaces/{namespace}/config/{key}"))),
        Call::Write { key, value, condition, guard } => {
            let request = http.put(url(format!("/v1/namespaces/{namespace}/config/{key}")));
            let request = conditional(request, *condition)
                .header(header::CONTENT_TYPE, "text/plain")
                .body(value.0.to_string());
            match guard {
                Some(guard) => {
                    request.header("Holdfast-Guard", format!("lock={}; token={}", guard.lock, guard.token))
                }
                None => request,
            }
        }
        Call::Delete { key, condition } => {
            conditional(http.delete(url(format!("/v1/namespaces/{namespace}/config/{key}"))), *condition)
        }
        Call::OpenSession { session, ttl_ms } => {
            http.put(url(format!("/v1/sessions/{session}"))).json(&json!({ "ttl_ms": ttl_ms }))
        }
        Call::KeepAlive { session } => {
            http.request(Method::POST, url(format!("/v1/sessions/{session}/keepalive")))
        }
        Call::EndSession { session } => http.delete(url(format!("/v1/sessions/{session}"))),
        Call::Acquire { lock, claim, session, wait_ms } => {
            let body = json!({ "session": session, "mode": "exclusive", "wait_ms": wait_ms });
            http.put(claim_url(lock, claim)).json(&body)
        }
        Call::Release { lock, claim } => http.delete(claim_url(lock, claim)),
        Call::LookAtLock { lock } => http.get(url(format!("/v1/namespaces/{namespace}/locks/{lock}"))),
    }
}

fn conditional(request: RequestBuilder, condition: Condition) -> RequestBuilder {
    match condition {
        Condition::Always => request,
        Condition::Absent => request.header(header::IF_NONE_MATCH, "*"),
        Condition::Revision(revision) => request.header(header::IF_MATCH, format!("\"{revision}\"")),
    }
}

async fn transmit(request: RequestBuilder) -> Transmission {
    let response = match send(request).await {
        Ok(response) => response,
        Err(error) if error.is_connect() => return Transmission::NotConnected,
        Err(_) => return Transmission::Lost,
    };
    let etag = response.headers.get(header::ETAG).and_then(|etag| etag.to_str().ok());
    let etag = etag.and_then(|etag| etag.trim_matches('"').parse().ok());
    Transmission::Responded(ParsedResponse { status: response.status, etag, body: response.text() })
}

fn outcome(call: &Call, sent: Transmission, at_ns: u64) -> Result<Outcome, CallError> {
    let parsed = match sent {
        Transmission::Responded(parsed) => parsed,
        Transmission::NotConnected => {
            let refusal = CallRejection::NotServed { problem: "not-connected".to_owned() };
            return Ok(Outcome::Refused { at_ns, refusal });
        }
        Transmission::Lost => return Ok(Outcome::Unknown),
    };
    if parsed.status.is_success() {
        return match call_result(call, &parsed) {
            Some(answer) => Ok(Outcome::Ok { at_ns, answer }),
            None => Err(invalid_response(call, parsed)),
        };
    }
    if !parsed.status.is_client_error() && parsed.status != StatusCode::SERVICE_UNAVAILABLE {
        return Ok(Outcome::Unknown);
    }
    let Ok(problem) = serde_json::from_str::<ProblemBody>(&parsed.body) else {
        return Err(invalid_response(call, parsed));
    };
    if problem.applied != "no" {
        let ParsedResponse { status, body, .. } = parsed;
        return Err(CallError::RejectionMayBeApplied { call: Box::new(call.clone()), status, body });
    }
    if matches!(call, Call::Read { .. }) && problem.code == "key-not-found" {
        return Ok(Outcome::Ok { at_ns, answer: CallResult::NoItem });
    }
    let refusal = match problem.code.as_str() {
        "revision-mismatch" => CallRejection::RevisionMismatch,
        "stale-token" => CallRejection::StaleToken,
        "lock-held" => CallRejection::LockHeld,
        "wait-timeout" => CallRejection::WaitTimeout,
        "claim-ended" => CallRejection::ClaimEnded,
        "session-expired" => CallRejection::SessionExpired,
        _ => CallRejection::NotServed { problem: problem.code },
    };
    Ok(Outcome::Refused { at_ns, refusal })
}

fn invalid_response(call: &Call, parsed: ParsedResponse) -> CallError {
    let ParsedResponse { status, body, .. } = parsed;
    CallError::InvalidResponse { call: Box::new(call.clone()), status, body }
}

fn call_result(call: &Call, parsed: &ParsedResponse) -> Option<CallResult> {
    match call {
        Call::Read { .. } => {
            let value = ValueId(parsed.body.parse().ok()?);
            Some(CallResult::Item { value, mod_revision: parsed.etag? })
        }
        Call::Write { .. } => Some(CallResult::Written { mod_revision: parsed.etag? }),
        Call::Delete { .. } => Some(CallResult::Deleted),
        Call::OpenSession { .. } => Some(CallResult::SessionOpen),
        Call::KeepAlive { .. } => Some(CallResult::Renewed),
        Call::EndSession { .. } => Some(CallResult::SessionEnded),
        Call::Acquire { .. } => {
            // 202 means that the claim is still queued, which no call here requests.
            let held = matches!(parsed.status, StatusCode::CREATED | StatusCode::OK);
            let body: HeldBody = serde_json::from_str(&parsed.body).ok().filter(|_| held)?;
            Some(CallResult::Held { token: body.fencing_token })
        }
        Call::Release { .. } => Some(CallResult::Released),
        Call::LookAtLock { .. } => {
            let body: LockBody = serde_json::from_str(&parsed.body).ok()?;
            let holders = body
                .holders
                .into_iter()
                .map(|holder| HeldClaim { claim: ClaimName::new(holder.claim), token: holder.fencing_token });
            Some(CallResult::Lock { holders: holders.collect() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Guard, Key, SessionName};

    fn parsed(status: u16, body: &str) -> Transmission {
        let status = StatusCode::from_u16(status).unwrap();
        Transmission::Responded(ParsedResponse { status, etag: Some(7), body: body.to_owned() })
    }

    fn write() -> Call {
        let guard = Guard { lock: LockName::new("l"), token: 5 };
        let condition = Condition::Revision(3);
        Call::Write { key: Key::new("k"), value: ValueId(9), condition, guard: Some(guard) }
    }

    fn problem(code: &str) -> String {
        json!({ "code": code, "applied": "no" }).to_string()
    }

    #[test]
    fn the_status_code_determines_the_outcome() {
        let refused = |refusal| Outcome::Refused { at_ns: 1, refusal };
        let ok = Outcome::Ok { at_ns: 1, answer: CallResult::Written { mod_revision: 7 } };
        let not_served = |problem: &str| refused(CallRejection::NotServed { problem: problem.to_owned() });
        for (sent, expected) in [
            (parsed(200, ""), ok),
            (parsed(412, &problem("revision-mismatch")), refused(CallRejection::RevisionMismatch)),
            (parsed(412, &problem("stale-token")), refused(CallRejection::StaleToken)),
            (parsed(503, &problem("no-leader")), not_served("no-leader")),
            (parsed(429, &problem("overloaded")), not_served("overloaded")),
            (parsed(504, &problem("outcome-unknown")), Outcome::Unknown),
            (parsed(500, ""), Outcome::Unknown),
            (Transmission::Lost, Outcome::Unknown),
            (Transmission::NotConnected, not_served("not-connected")),
        ] {
            assert_eq!(outcome(&write(), sent, 1).unwrap(), expected);
        }
    }

    #[test]
    fn key_not_found_is_a_successful_read() {
        let read = Call::Read { key: Key::new("k") };
        let found = outcome(&read, parsed(404, &problem("key-not-found")), 1).unwrap();
        assert_eq!(found, Outcome::Ok { at_ns: 1, answer: CallResult::NoItem });
    }

    #[test]
    fn responses_that_violate_the_api_are_errors() {
        let maybe = json!({ "code": "revision-mismatch", "applied": "unknown" }).to_string();
        assert!(matches!(
            outcome(&write(), parsed(412, &maybe), 1),
            Err(CallError::RejectionMayBeApplied { .. })
        ));
        assert!(matches!(outcome(&write(), parsed(409, "oops"), 1), Err(CallError::InvalidResponse { .. })));
        let read = Call::Read { key: Key::new("k") };
        assert!(matches!(
            outcome(&read, parsed(200, "no number"), 1),
            Err(CallError::InvalidResponse { .. })
        ));
        let lock = LockName::new("l");
        let claim = ClaimName::new("c");
        let acquire = Call::Acquire { lock, claim, session: SessionName::new("s"), wait_ms: 0 };
        let queued = parsed(202, r#"{"fencing_token":4}"#);
        assert!(matches!(outcome(&acquire, queued, 1), Err(CallError::InvalidResponse { .. })));
    }

    #[test]
    fn a_guarded_cas_is_sent_with_its_headers() {
        let request = request(&crate::harness::http_client(), "http://127.0.0.1:1", "default", &write())
            .build()
            .unwrap();
        assert_eq!(request.method(), Method::PUT);
        assert_eq!(request.url().path(), "/v1/namespaces/default/config/k");
        assert_eq!(request.headers()["if-match"], "\"3\"");
        assert_eq!(request.headers()["holdfast-guard"], "lock=l; token=5");
    }
}
