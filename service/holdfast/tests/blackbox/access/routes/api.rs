//! An HTTP client for one node of a secure cluster, which validates every response against the OpenAPI document.

use std::fmt;

use anyhow::{Result, ensure};
use holdfast_tests::harness::openapi::{self, ApiOperation, SampleRequest};
use holdfast_tests::harness::{Cluster, EventStream};
use reqwest::header::HeaderMap;
use reqwest::{Method, RequestBuilder};
use serde_json::Value;

#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) http: reqwest::Client,
    pub(crate) url: String,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    headers: HeaderMap,
    pub(crate) text: String,
}

/// Returns the example request of an operation, changed so that it neither moves the leader nor makes a node dial anything
/// but the node of `api`.
pub(crate) fn sample(operation: &'static ApiOperation, api: &Api) -> SampleRequest<'static> {
    let mut sample = SampleRequest::of(operation);
    if let Some((_, bytes)) = &mut sample.body
        && let Ok(Value::Object(mut body)) = serde_json::from_slice(bytes)
    {
        let address = api.url.rsplit('/').next().unwrap_or_default();
        for (name, value) in &mut body {
            match name.as_str() {
                "api" | "peer" | "gossip" => *value = address.into(),
                "url" => *value = format!("https://{address}").into(),
                "to" => *value = "000000000000002a".into(),
                _ => {}
            }
        }
        *bytes = Value::Object(body).to_string().into();
    }
    sample
}

impl Api {
    pub(crate) fn new(cluster: &Cluster, node: usize, token: Option<&str>) -> Result<Self> {
        let http = cluster.security().http_builder(token)?.redirect(reqwest::redirect::Policy::none());
        let http = http.timeout(std::time::Duration::from_secs(30)).build()?;
        Ok(Self { http, url: cluster.nodes()[node].api_url() })
    }

    pub(crate) fn admin(cluster: &Cluster, node: usize) -> Result<Self> {
        Self::new(cluster, node, Some(cluster.security().admin_token()))
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.url))
    }

    pub(crate) async fn send(&self, request: RequestBuilder) -> Result<Reply> {
        let response = openapi::send(request).await?;
        Ok(Reply { status: response.status.as_u16(), text: response.text(), headers: response.headers })
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Reply> {
        self.send(self.request(Method::GET, path)).await
    }

    pub(crate) async fn put(&self, path: &str, body: &Value) -> Result<Reply> {
        self.send(self.request(Method::PUT, path).json(body)).await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<Reply> {
        self.send(self.request(Method::POST, path).json(body)).await
    }

    /// Sends a sample. Of a stream, it returns the initial state.
    pub(crate) async fn send_sample(&self, sample: &SampleRequest<'_>) -> Result<Reply> {
        if sample.takes("header", "Last-Event-ID") {
            let url = format!("{}{}?initial=state", self.url, sample.target());
            return Ok(match EventStream::open(&self.http, &url, None).await? {
                Ok(mut stream) => {
                    let text = stream.next_non_progress(super::TIMEOUT).await?.data;
                    Reply { status: 200, headers: HeaderMap::new(), text }
                }
                Err(_) => self.get(&sample.target()).await?,
            });
        }
        let mut request = self.request(sample.operation.method.parse()?, &sample.target());
        for (name, value) in &sample.headers {
            request = request.header(name, value);
        }
        if let Some((media_type, body)) = &sample.body {
            request = request.header("Content-Type", media_type).body(body.clone());
        }
        self.send(request).await
    }
}

impl Reply {
    /// The body, or null if it is not JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    /// The value of a header, or an empty string.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub(crate) fn expect(self, status: u16) -> Result<Self> {
        ensure!(self.status == status, "expected {status}, got {self}");
        Ok(self)
    }

    pub(crate) fn rejected(self, status: u16, code: &str) -> Result<Self> {
        ensure!(self.json()["code"] == code, "expected {code}, got {self}");
        self.expect(status)
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:.600}", self.status, self.text)
    }
}
