//! An HTTP proxy that records the requests of a client, and can freeze or reject some.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use holdfast_api::{ErrorCode, Problem};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

#[derive(Default)]
struct TapState {
    requests: Vec<String>,
    /// The words of the requests that it does not pass on.
    frozen: Option<&'static str>,
    rejected: Option<(&'static str, ErrorCode)>,
}

pub(super) struct Tap {
    pub(super) endpoint: String,
    state: watch::Sender<TapState>,
    _accepting: JoinSet<()>,
}

impl Tap {
    pub(super) async fn start(node: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = format!("http://{}", listener.local_addr()?);
        let state = watch::Sender::default();
        let shared = state.clone();
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(relay(client, node, shared.clone()));
            }
        });
        Ok(Self { endpoint, state, _accepting: accepting })
    }

    /// Returns the number of requests so far that contain this text.
    pub(super) fn count(&self, text: &str) -> usize {
        self.state.borrow().requests.iter().filter(|request| request.contains(text)).count()
    }

    /// From here on, it accepts requests, and passes nothing on in either direction.
    pub(super) fn freeze(&self) {
        self.freeze_only("");
    }

    /// The same for the requests that contain all of some words.
    pub(super) fn freeze_only(&self, words: &'static str) {
        self.state.send_modify(|state| state.frozen = Some(words));
    }

    /// Sets the error with which it responds to the requests that contain all of some words.
    pub(super) fn reject(&self, rule: Option<(&'static str, ErrorCode)>) {
        self.state.send_modify(|state| state.rejected = rule);
    }
}

/// Reads a request or a response that has a `Content-Length`, or no body.
async fn message(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<String> {
    let mut text = String::new();
    while !text.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut text).await? > 0, "the connection is closed");
    }
    let length =
        text.to_lowercase().lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.take(length.unwrap_or(0)).read_to_string(&mut text).await?;
    Ok(text)
}

async fn relay(client: TcpStream, node: SocketAddr, state: watch::Sender<TapState>) -> Result<()> {
    let mut client = BufReader::new(client);
    let mut server = BufReader::new(TcpStream::connect(node).await?);
    loop {
        let request = message(&mut client).await?;
        state.send_modify(|state| state.requests.push(request.clone()));
        let matches = |words: &str| words.split(' ').all(|word| request.contains(word));
        let rejected = state.subscribe().wait_for(|state| !state.frozen.is_some_and(matches)).await?.rejected;
        let response = if let Some((_, code)) = rejected.filter(|(words, _)| matches(words)) {
            let body = serde_json::to_string(&Problem::new(code, "rejected by the test"))?;
            let head = format!("HTTP/1.1 {} No\r\nContent-Type: application/problem+json", code.status());
            format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        } else {
            server.write_all(request.as_bytes()).await?;
            message(&mut server).await?
        };
        state.subscribe().wait_for(|state| !state.frozen.is_some_and(matches)).await?;
        client.write_all(response.as_bytes()).await?;
    }
}
