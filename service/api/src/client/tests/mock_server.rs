//! A mock HTTP/1.1 server that follows a script, one action per request, and records the requests.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
};

use crate::client::tests::TEST_TIMEOUT;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    sync::{oneshot, watch},
    task::{JoinHandle, JoinSet},
};

/// The action for one request, taken after the whole request has been read.
pub(super) enum MockAction {
    Respond(MockResponse),
    /// Responds once the channel is signalled.
    RespondWhen(oneshot::Receiver<()>, MockResponse),
    /// Closes the connection without a response.
    Close,
    /// Never responds.
    Hang,
    /// Responds with an event stream.
    Stream(Vec<StreamChunk>, StreamEnd),
}

/// A part of a stream, sent as its own chunk.
pub(super) enum StreamChunk {
    Bytes(Vec<u8>),
    /// Waits until the channel is signalled.
    Wait(oneshot::Receiver<()>),
}

impl StreamChunk {
    pub(super) fn text(text: impl Into<Vec<u8>>) -> Self {
        Self::Bytes(text.into())
    }
}

/// The behaviour after the last chunk of a stream.
#[derive(Clone, Copy)]
pub(super) enum StreamEnd {
    /// The end of the body.
    Finish,
    /// The connection is closed within the body.
    Break,
    /// Nothing more, until the client closes the connection.
    Stay,
}

#[derive(Clone)]
pub(super) struct MockResponse {
    status: u16,
    headers: Vec<(&'static str, String)>,
    body: Vec<u8>,
}

impl MockResponse {
    /// Returns a response of a node.
    pub(super) fn new(status: u16) -> Self {
        Self::foreign(status).header("Cluster-Id", "c1")
    }

    /// Returns a response of something else, such as a proxy.
    pub(super) fn foreign(status: u16) -> Self {
        Self { status, headers: Vec::new(), body: Vec::new() }
    }

    pub(super) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub(super) fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    fn encode(&self) -> Vec<u8> {
        let mut head = format!("HTTP/1.1 {} Scripted\r\n", self.status);
        for (name, value) in &self.headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        if !matches!(self.status, 204 | 304) {
            head.push_str(&format!("Content-Length: {}\r\n", self.body.len()));
        }
        head.push_str("\r\n");
        let mut bytes = head.into_bytes();
        bytes.extend_from_slice(&self.body);
        bytes
    }
}

/// A received request. Header names are in lower case. `host` is left out, because it differs between
/// endpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RecordedRequest {
    pub(super) method: String,
    pub(super) path: String,
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Vec<u8>,
    pub(super) connection: usize,
}

impl RecordedRequest {
    pub(super) fn line(&self) -> String {
        format!("{} {}", self.method, self.path)
    }

    pub(super) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    /// Returns everything except the connection.
    pub(super) fn content(&self) -> (String, &BTreeMap<String, String>, &[u8]) {
        (self.line(), &self.headers, &self.body)
    }
}

pub(super) struct MockServer {
    address: String,
    seen: watch::Sender<Vec<RecordedRequest>>,
    /// The number of open streams that the client has closed.
    closed_streams: watch::Sender<usize>,
    task: JoinHandle<()>,
}

impl MockServer {
    /// Listens on a free port. A request beyond the script is recorded, and its connection is closed without
    /// a response.
    pub(super) async fn start(script: impl IntoIterator<Item = MockAction>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let script = Arc::new(Mutex::new(script.into_iter().collect::<VecDeque<_>>()));
        let seen = watch::Sender::new(Vec::new());
        let closed_streams = watch::Sender::new(0);
        let task = tokio::spawn(accept(listener, script, seen.clone(), closed_streams.clone()));
        Self { address, seen, closed_streams, task }
    }

    pub(super) fn address(&self) -> String {
        self.address.clone()
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn requests(&self) -> Vec<RecordedRequest> {
        self.seen.borrow().clone()
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.requests().iter().map(RecordedRequest::line).collect()
    }

    /// Waits until `count` requests have arrived.
    pub(super) async fn wait_for(&self, count: usize) -> Vec<RecordedRequest> {
        let mut seen = self.seen.subscribe();
        let enough = seen.wait_for(|seen| count <= seen.len());
        let waited = tokio::time::timeout(TEST_TIMEOUT, enough).await;
        waited
            .unwrap_or_else(|_| panic!("{count} requests expected, seen: {:?}", self.lines()))
            .unwrap()
            .clone()
    }

    /// Waits until the client has closed `count` open streams.
    pub(super) async fn wait_for_closed_streams(&self, count: usize) {
        let mut closed_streams = self.closed_streams.subscribe();
        let waited = tokio::time::timeout(
            TEST_TIMEOUT,
            closed_streams.wait_for(|closed_streams| count <= *closed_streams),
        )
        .await;
        waited.unwrap_or_else(|_| panic!("the client must close its stream")).unwrap();
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(
    listener: TcpListener,
    script: Arc<Mutex<VecDeque<MockAction>>>,
    seen: watch::Sender<Vec<RecordedRequest>>,
    closed_streams: watch::Sender<usize>,
) {
    let mut connections = JoinSet::new();
    for number in 0.. {
        let (stream, _) = listener.accept().await.unwrap();
        connections.spawn(serve(stream, number, Arc::clone(&script), seen.clone(), closed_streams.clone()));
    }
}

async fn serve(
    stream: TcpStream,
    connection: usize,
    script: Arc<Mutex<VecDeque<MockAction>>>,
    seen: watch::Sender<Vec<RecordedRequest>>,
    closed_streams: watch::Sender<usize>,
) {
    let mut stream = BufReader::new(stream);
    while let Some(request) = read_request(&mut stream, connection).await {
        // The action is chosen before the request is recorded, so that the test's next move cannot change it.
        let step = script.lock().unwrap().pop_front();
        seen.send_modify(|seen| seen.push(request));
        let response = match step {
            Some(MockAction::Respond(response)) => response,
            Some(MockAction::RespondWhen(signal, response)) => {
                signal.await.unwrap();
                response
            }
            Some(MockAction::Hang) => std::future::pending().await,
            Some(MockAction::Stream(chunks, end)) => {
                if send_stream(&mut stream, chunks, end).await.is_none() {
                    return;
                }
                match end {
                    StreamEnd::Finish => continue,
                    StreamEnd::Break => return,
                    StreamEnd::Stay => {
                        if matches!(stream.read(&mut [0]).await, Ok(0) | Err(_)) {
                            closed_streams.send_modify(|closed_streams| *closed_streams += 1);
                        }
                        return;
                    }
                }
            }
            Some(MockAction::Close) | None => return,
        };
        if stream.write_all(&response.encode()).await.is_err() {
            return;
        }
    }
}

/// Sends a stream. Returns `None` if the client has closed the connection.
async fn send_stream(
    stream: &mut BufReader<TcpStream>,
    chunks: Vec<StreamChunk>,
    end: StreamEnd,
) -> Option<()> {
    let head = "HTTP/1.1 200 Scripted\r\nCluster-Id: c1\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n";
    stream.write_all(head.as_bytes()).await.ok()?;
    for part in chunks {
        match part {
            StreamChunk::Wait(signal) => signal.await.ok()?,
            StreamChunk::Bytes(bytes) => {
                let chunk = [format!("{:x}\r\n", bytes.len()).as_bytes(), &bytes, b"\r\n"].concat();
                stream.write_all(&chunk).await.ok()?;
            }
        }
    }
    if matches!(end, StreamEnd::Finish) {
        stream.write_all(b"0\r\n\r\n").await.ok()?;
    }
    Some(())
}

/// The next request, or `None` when the client has closed the connection.
async fn read_request(stream: &mut BufReader<TcpStream>, connection: usize) -> Option<RecordedRequest> {
    let line = read_line(stream).await?;
    let mut parts = line.split(' ');
    let method = parts.next()?.to_owned();
    let path = parts.next()?.to_owned();
    let mut headers = BTreeMap::new();
    loop {
        let line = read_line(stream).await?;
        if line.is_empty() {
            break;
        }
        let (name, value) = line.split_once(':')?;
        headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    headers.remove("host");
    let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.ok()?;
    Some(RecordedRequest { method, path, headers, body, connection })
}

async fn read_line(stream: &mut BufReader<TcpStream>) -> Option<String> {
    let mut line = String::new();
    let read = stream.read_line(&mut line).await.ok()?;
    (read != 0).then(|| line.trim_end().to_owned())
}
