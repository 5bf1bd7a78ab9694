//! A minimal, strict reader of server-sent events. It does not reconnect.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use reqwest::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::harness::openapi::{send_only, validate_event};

/// One event of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentEvent {
    /// Its id, if it has one.
    pub id: Option<String>,
    /// `state`, `change`, `progress` or `error`.
    pub kind: String,
    /// Its data, a JSON document.
    pub data: String,
}

/// The error response to a request for a stream.
#[derive(Clone, Debug, PartialEq)]
pub struct RejectedStream {
    /// The status.
    pub status: StatusCode,
    /// The problem document.
    pub problem: Value,
}

/// An open stream.
#[derive(Debug)]
pub struct EventStream {
    response: reqwest::Response,
    /// The path and query of the request.
    target: String,
    text: Vec<u8>,
    /// The length of the prefix of `text` that is known to contain no end of an event.
    searched: usize,
}

impl SentEvent {
    /// Parses the data as an API type.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_str(&self.data).with_context(|| format!("{self:?} does not match its event type"))
    }

    /// Parses the lines between two empty lines. Returns `None` if they contain only settings.
    pub fn of_lines(lines: &str) -> Result<Option<Self>> {
        let mut id = None;
        let mut kind = None;
        let mut data = None;
        for line in lines.lines() {
            let (field, value) = line.split_once(": ").with_context(|| format!("a line {line:?}"))?;
            let slot = match field {
                "id" => &mut id,
                "event" => &mut kind,
                "data" => &mut data,
                "retry" => continue,
                _ => bail!("a field {field:?}"),
            };
            ensure!(slot.is_none(), "{field} twice in {lines:?}");
            *slot = Some(value.to_owned());
        }
        match (kind, data) {
            (Some(kind), Some(data)) => Ok(Some(Self { id, kind, data })),
            (None, None) if id.is_none() => Ok(None),
            _ => bail!("half an event: {lines:?}"),
        }
    }
}

impl EventStream {
    /// Opens the stream at `url`, resuming after `last_event_id` if there is one.
    pub async fn open(
        http: &reqwest::Client,
        url: &str,
        last_event_id: Option<&str>,
    ) -> Result<Result<Self, RejectedStream>> {
        let mut request = http.get(url);
        if let Some(id) = last_event_id {
            request = request.header("Last-Event-ID", id);
        }
        let (sent, response) = send_only(request).await.with_context(|| format!("get {url}"))?;
        let status = response.status();
        let headers = response.headers().clone();
        if status != StatusCode::OK {
            let body = response.bytes().await.with_context(|| format!("{url} returned {status}"))?;
            sent.validate_response(status, &headers, Some(&body));
            return Ok(Err(RejectedStream { status, problem: serde_json::from_slice(&body)? }));
        }
        sent.validate_response(status, &headers, None);
        let content_type = response.headers().get("content-type").map(|value| value.as_bytes().to_vec());
        // Releases before 21fffc84 name no charset. `rest::media_types` requires it of this build.
        ensure!(
            matches!(
                content_type.as_deref(),
                Some(b"text/event-stream" | b"text/event-stream; charset=utf-8")
            ),
            "{url} returned {content_type:?}"
        );
        Ok(Ok(Self { response, target: sent.target, text: Vec::new(), searched: 0 }))
    }

    /// A response header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.response.headers().get(name).and_then(|value| value.to_str().ok())
    }

    /// Returns the next event, or `None` when the server has ended the stream.
    pub async fn next(&mut self) -> Result<Option<SentEvent>> {
        loop {
            while let Some(end) = self.text[self.searched..].windows(2).position(|pair| pair == b"\n\n") {
                let end = self.searched + end;
                let rest = self.text.split_off(end + 2);
                let lines = std::mem::replace(&mut self.text, rest);
                self.searched = 0;
                let lines = std::str::from_utf8(&lines[..end]).context("an event is text")?;
                if let Some(event) = SentEvent::of_lines(lines)? {
                    return Ok(Some(event));
                }
            }
            self.searched = self.text.len().saturating_sub(1);
            match self.response.chunk().await.context("read the stream")? {
                Some(chunk) => self.text.extend_from_slice(&chunk),
                None => {
                    ensure!(self.text.is_empty(), "the stream ends within an event: {:?}", self.text);
                    return Ok(None);
                }
            }
        }
    }

    /// Returns the next event, which must arrive within `limit` and match the OpenAPI document.
    pub async fn next_within(&mut self, limit: Duration) -> Result<SentEvent> {
        let next = tokio::time::timeout(limit, self.next()).await;
        let next = next.with_context(|| format!("no event within {limit:?}"))??;
        let event = next.context("the stream has ended")?;
        validate_event(&self.target, &event.kind, &event.data);
        Ok(event)
    }

    /// Like [`Self::next_within`], but skips progress events.
    pub async fn next_non_progress(&mut self, limit: Duration) -> Result<SentEvent> {
        let informative = async {
            loop {
                match self.next().await? {
                    Some(event) if event.kind == "progress" => {}
                    Some(event) => {
                        validate_event(&self.target, &event.kind, &event.data);
                        return anyhow::Ok(event);
                    }
                    None => bail!("the stream has ended"),
                }
            }
        };
        tokio::time::timeout(limit, informative)
            .await
            .with_context(|| format!("no event within {limit:?}"))?
    }
}

#[cfg(test)]
mod tests {
    use super::SentEvent;

    #[test]
    fn an_event_is_parsed_and_retry_lines_are_skipped() {
        let event = SentEvent::of_lines("id: 1-2\nevent: change\ndata: {\"a\": 1}").unwrap().unwrap();
        assert_eq!(event.id.as_deref(), Some("1-2"));
        assert_eq!((event.kind.as_str(), event.data.as_str()), ("change", "{\"a\": 1}"));
        assert_eq!(SentEvent::of_lines("retry: 1000").unwrap(), None);
        for bad in ["event: change", "data: {}", "id: 1", "event: a\nevent: b\ndata: {}", "x: y", "nothing"] {
            assert!(SentEvent::of_lines(bad).is_err(), "{bad}");
        }
    }
}
