//! The requests that a tap has seen, and how to select some.

use std::fmt;
use std::time::Instant;

use serde_json::Value;

#[derive(Clone)]
pub(in crate::clients) struct TappedRequest {
    pub(in crate::clients) endpoint: usize,
    /// A number that is unique in its tap.
    pub(in crate::clients) connection: usize,
    /// The client's certificate, in DER.
    pub(in crate::clients) certificate: Option<Vec<u8>>,
    pub(in crate::clients) arrived_at: Instant,
    /// The head and the body.
    pub(in crate::clients) text: String,
    /// The status of the node's response, once the node has sent it.
    pub(in crate::clients) status: Option<u16>,
    /// When the head of the node's response was passed on.
    pub(in crate::clients) responded_at: Option<Instant>,
    /// When the client closed the connection before the end of the response.
    pub(in crate::clients) abandoned_at: Option<Instant>,
}

/// Returns a header of a request or a response.
pub(super) fn header<'a>(message: &'a str, name: &str) -> Option<&'a str> {
    let head = message.lines().skip(1).take_while(|line| !line.is_empty());
    let mut fields = head.filter_map(|line| line.split_once(':'));
    fields.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}

impl TappedRequest {
    /// Returns the path, without the query.
    pub(in crate::clients) fn path(&self) -> &str {
        self.text.split([' ', '?']).nth(1).unwrap_or_default()
    }

    pub(in crate::clients) fn header(&self, name: &str) -> Option<&str> {
        header(&self.text, name)
    }

    /// Returns the JSON of the body, or null.
    pub(in crate::clients) fn body(&self) -> Value {
        let body = self.text.split_once("\r\n\r\n").unwrap_or_default().1;
        serde_json::from_str(body).unwrap_or_default()
    }

    pub(in crate::clients) fn wait_ms(&self) -> u64 {
        self.body()["wait_ms"].as_u64().unwrap_or(0)
    }

    /// Returns whether the client has been sent a 2xx of the node.
    pub(in crate::clients) fn has_succeeded(&self) -> bool {
        self.responded_at.is_some() && self.status.is_some_and(|status| (200..300).contains(&status))
    }
}

impl fmt::Debug for TappedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.text.split(" HTTP/").next().unwrap_or_default();
        let body = self.text.split_once("\r\n\r\n").unwrap_or_default().1;
        write!(f, "endpoint {}: {line} {body:.240} -> ", self.endpoint)?;
        match (self.status, self.responded_at) {
            (Some(status), Some(_)) => write!(f, "{status}"),
            (Some(status), None) => write!(f, "{status}, not passed on"),
            (None, _) => write!(f, "no response of the node"),
        }
    }
}

/// Selects the requests that contain all of some words. Without words, it selects all.
#[derive(Clone)]
pub(in crate::clients) struct Selector {
    words: String,
    endpoint: Option<usize>,
}

/// Selects requests at one endpoint only.
pub(in crate::clients) fn at(endpoint: usize, words: &str) -> Selector {
    Selector { words: words.to_owned(), endpoint: Some(endpoint) }
}

impl From<&str> for Selector {
    fn from(words: &str) -> Self {
        Self { words: words.to_owned(), endpoint: None }
    }
}

impl Selector {
    pub(super) fn selects(&self, request: &TappedRequest) -> bool {
        self.endpoint.is_none_or(|endpoint| endpoint == request.endpoint)
            && self.words.split(' ').all(|word| request.text.contains(word))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.words)?;
        self.endpoint.map_or(Ok(()), |endpoint| write!(f, " at endpoint {endpoint}"))
    }
}
