//! The faults that a tap can inject.

use std::net::SocketAddr;

use holdfast_api::{ErrorCode, Problem};
use serde_json::{Value, json};

#[derive(Clone)]
pub(in crate::clients) enum Action {
    /// Passes nothing on in either direction while the rule exists. This includes requests that are under way.
    Freeze,
    /// Closes the connection, and does not pass the request on.
    Close,
    /// Sends this response, and does not pass the request on.
    Respond(String),
    /// Passes the request on, and closes the connection when the node responds.
    LoseResponse,
    /// Passes the request on, and holds the response back until the rules are cleared.
    HoldResponse,
    /// Passes the body of the response on slowly, until the rules are cleared.
    SlowBody,
    EditPath(fn(&str) -> String),
    /// Edits the JSON of a successful response.
    EditBody(fn(&mut Value)),
    /// Adds this line to the head of the response.
    AddHeader(String),
    /// Makes the response that of another cluster.
    AsCluster {
        id: &'static str,
        /// The value of `Cluster-Replaces`, which is absent if this is empty.
        replaces: &'static str,
    },
    /// Accepts a `CONNECT`, and connects it to this address.
    Tunnel(SocketAddr),
}

impl Action {
    /// Responds with a status, further header lines, and a body.
    pub(in crate::clients) fn response(status: u16, headers: &[&str], body: &str) -> Self {
        let length = format!("Content-Length: {}", body.len());
        let headers = [headers, &[&length]].concat().join("\r\n");
        Self::Respond(format!("HTTP/1.1 {status} Injected\r\n{headers}\r\n\r\n{body}"))
    }

    /// Responds as a web server that is not a node.
    pub(in crate::clients) fn page(status: u16) -> Self {
        Self::response(status, &["Content-Type: text/html"], "<html>default backend</html>")
    }

    /// Responds with an error of a node.
    pub(in crate::clients) fn problem(code: ErrorCode) -> Self {
        Self::problem_with(code, &[], |_| {})
    }

    /// Responds as a node without a leader that asks for a pause.
    pub(in crate::clients) fn retry_after(seconds: u64) -> Self {
        let header = format!("Retry-After: {seconds}");
        Self::problem_with(ErrorCode::NoLeader, &[&header], |problem| {
            problem["retry_after_ms"] = json!(seconds * 1_000)
        })
    }

    /// Like [`Self::problem`], with further header lines, and with changes to the problem document.
    pub(in crate::clients) fn problem_with(
        code: ErrorCode,
        headers: &[&str],
        edit: impl FnOnce(&mut Value),
    ) -> Self {
        let mut problem = json!(Problem::new(code, "rejected by the test"));
        edit(&mut problem);
        let headers = [headers, &["Content-Type: application/problem+json"]].concat();
        Self::response(code.status(), &headers, &problem.to_string())
    }
}
