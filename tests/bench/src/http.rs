//! A minimal HTTP/1.1 client on one persistent connection.

use anyhow::{Context, Result};
use bytes::Bytes;
use holdfast_tests::harness::Server;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use tokio_util::task::AbortOnDropHandle;

/// A connection to one node. A request that fails closes it; the next one opens another.
#[derive(Debug)]
pub(super) struct HttpConnection {
    server: Server,
    host: http::HeaderValue,
    authorization: Option<http::HeaderValue>,
    open: Option<OpenConnection>,
    /// The `Idempotency-Key` of the next request.
    pub(super) idempotency_key: Option<String>,
}

#[derive(Debug)]
struct OpenConnection {
    sender: SendRequest<Full<Bytes>>,
    _task: AbortOnDropHandle<()>,
}

impl HttpConnection {
    /// Creates the client; the first request connects.
    pub(super) fn new(server: Server) -> Result<Self> {
        let host = http::HeaderValue::from_str(&server.address.to_string())?;
        let bearer = server.access.token.as_ref().map(|token| format!("Bearer {token}").parse());
        Ok(Self { server, host, authorization: bearer.transpose()?, open: None, idempotency_key: None })
    }

    /// Sends a request and reads the whole response.
    pub(super) async fn call(
        &mut self,
        method: Method,
        path: &str,
        json: bool,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes)> {
        let response = self.send(method, path, json, body).await?;
        let status = response.status();
        let body = response.into_body().collect().await;
        if body.is_err() {
            self.open = None;
        }
        Ok((status, body.context("read the response")?.to_bytes()))
    }

    /// Sends a request and returns the response without reading its body.
    pub(super) async fn send(
        &mut self,
        method: Method,
        path: &str,
        json: bool,
        body: Bytes,
    ) -> Result<Response<Incoming>> {
        let mut request = Request::builder().method(method).uri(path).header(header::HOST, self.host.clone());
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization.clone());
        }
        if let Some(key) = self.idempotency_key.take() {
            request = request.header("Idempotency-Key", key);
        }
        if json {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        let request = request.body(Full::new(body))?;
        let open = match &mut self.open {
            Some(open) => open,
            None => self.open.insert(connect(&self.server).await?),
        };
        let response = async {
            open.sender.ready().await?;
            open.sender.send_request(request).await
        };
        let response = response.await;
        if response.is_err() {
            self.open = None;
        }
        response.with_context(|| format!("send a request to {}", self.server.address))
    }
}

async fn connect(server: &Server) -> Result<OpenConnection> {
    let (sender, connection) = handshake(server.connect().await?).await?;
    // A connection error also reaches the pending request.
    let task = tokio::spawn(async { drop(connection.await) });
    Ok(OpenConnection { sender, _task: AbortOnDropHandle::new(task) })
}
