//! Serves the connections of a tap.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
    BufReader,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::request::header;
use super::{Action, TapRule, TapState, TappedRequest};

pub(super) async fn accept(listener: TcpListener, endpoint: usize, state: Arc<TapState>) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        let state = Arc::clone(&state);
        let mut disconnects = state.disconnects.subscribe();
        connections.spawn(async move {
            // An error only closes the connection.
            tokio::select! {
                biased;
                _ = disconnects.changed() => {}
                _ = Box::pin(serve(client, endpoint, &state)) => {}
            }
        });
    }
}

async fn serve(client: TcpStream, endpoint: usize, state: &TapState) -> Result<()> {
    client.set_nodelay(true)?;
    let acceptor = state.acceptors.borrow()[endpoint].clone();
    let Some(acceptor) = acceptor else {
        return relay(client, endpoint, None, state).await;
    };
    let client = acceptor.accept(client).await.inspect_err(|_| state.record().failed_handshakes += 1)?;
    let certificate = client.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|der| der.to_vec());
    relay(client, endpoint, certificate, state).await
}

async fn relay(
    client: impl AsyncRead + AsyncWrite,
    endpoint: usize,
    certificate: Option<Vec<u8>>,
    state: &TapState,
) -> Result<()> {
    let (from_client, mut to_client) = tokio::io::split(client);
    let mut from_client = BufReader::new(from_client);
    let mut node = BufReader::new(TcpStream::connect(state.node).await?);
    let connection = state.new_connection();
    loop {
        let mut text = read_head(&mut from_client).await?;
        text += &read_body(&mut from_client, &text).await?;
        let request = TappedRequest {
            endpoint,
            connection,
            certificate: certificate.clone(),
            arrived_at: Instant::now(),
            text,
            status: None,
            responded_at: None,
            abandoned_at: None,
        };
        let exchange = Exchange::begin(request, state);
        if let Some(Action::Tunnel(address)) = exchange.action {
            let mut target = TcpStream::connect(address).await?;
            send(&mut to_client, "HTTP/1.1 200 Connection established\r\n\r\n").await?;
            tokio::io::copy_bidirectional(&mut tokio::io::join(from_client, to_client), &mut target).await?;
            return Ok(());
        }
        tokio::select! {
            biased;
            result = exchange.run(&mut node, &mut to_client) => result?,
            // No client sends a request before the last response is complete, so it has closed the connection.
            _ = from_client.fill_buf() => {
                state.record().requests[exchange.index].abandoned_at = Some(Instant::now());
                return Ok(());
            }
        }
    }
}

impl TapState {
    fn new_connection(&self) -> usize {
        let mut record = self.record();
        record.connections += 1;
        record.connections
    }
}

/// One request and its response.
struct Exchange<'a> {
    request: TappedRequest,
    /// The position of the request in the record.
    index: usize,
    action: Option<Action>,
    /// That of the rules when the request arrived.
    generation: usize,
    state: &'a TapState,
}

impl<'a> Exchange<'a> {
    /// Records a request, and finds its rule.
    fn begin(request: TappedRequest, state: &'a TapState) -> Self {
        let mut action = None;
        state.rules.send_if_modified(|rules| {
            let mut active = rules.list.iter_mut().filter(|rule| rule.remaining > 0);
            if let Some(rule) = active.find(|rule| rule.selector.selects(&request)) {
                rule.remaining -= 1;
                action = Some(rule.action.clone());
            }
            false
        });
        let generation = state.rules.borrow().generation;
        let mut record = state.record();
        record.requests.push(request.clone());
        Self { request, index: record.requests.len() - 1, action, generation, state }
    }

    async fn run(
        &self,
        node: &mut BufReader<TcpStream>,
        client: &mut (impl AsyncWrite + Unpin),
    ) -> Result<()> {
        let mut request = self.request.text.clone();
        match &self.action {
            Some(Action::Close) => bail!("the rule closes the connection"),
            Some(Action::Respond(response)) => {
                send(client, response).await?;
                ensure!(header(response, "Content-Length").is_some(), "the body ends with the connection");
                return Ok(());
            }
            Some(Action::EditPath(edit)) => {
                request = request.replacen(self.request.path(), &edit(self.request.path()), 1);
            }
            _ => {}
        }
        self.wait_unfrozen().await?;
        send(node, &request).await?;

        let mut head = read_head(node).await?;
        let mut body = read_body(node, &head).await?;
        let status = head.split(' ').nth(1).context("no status")?.parse()?;
        self.state.record().requests[self.index].status = Some(status);
        match &self.action {
            Some(Action::LoseResponse) => bail!("the rule loses the response"),
            Some(Action::HoldResponse) => self.wait_cleared().await?,
            Some(Action::AddHeader(line)) => head = head.replacen("\r\n", &format!("\r\n{line}\r\n"), 1),
            Some(Action::AsCluster { id, replaces }) => head = as_cluster(&head, id, replaces)?,
            Some(Action::EditBody(edit)) if status < 300 => {
                let mut json: Value = serde_json::from_str(&body)?;
                edit(&mut json);
                let old_length = format!("content-length: {}", body.len());
                body = json.to_string();
                head = head.replacen(&old_length, &format!("content-length: {}", body.len()), 1);
            }
            _ => {}
        }
        self.wait_unfrozen().await?;
        self.record_response();
        send(client, &head).await?;
        let mut rest = body.as_str();
        while matches!(self.action, Some(Action::SlowBody)) && !self.is_cleared() && rest.len() > 1 {
            let (byte, later) = rest.split_at(1);
            send(client, byte).await?;
            rest = later;
            sleep(Duration::from_millis(100)).await;
        }
        send(client, rest).await?;
        if header(&head, "Transfer-Encoding").is_some() {
            self.relay_chunks(node, client).await?;
        }
        Ok(())
    }

    fn record_response(&self) {
        let mut record = self.state.record();
        record.requests[self.index].responded_at = Some(Instant::now());
        record.current = self.request.endpoint;
    }

    async fn relay_chunks(
        &self,
        node: &mut BufReader<TcpStream>,
        client: &mut (impl AsyncWrite + Unpin),
    ) -> Result<()> {
        loop {
            let mut chunk = String::new();
            node.read_line(&mut chunk).await?;
            let size = u64::from_str_radix(chunk.trim(), 16)?;
            node.take(size + 2).read_to_string(&mut chunk).await?;
            self.wait_unfrozen().await?;
            send(client, &chunk).await?;
            if size == 0 {
                return Ok(());
            }
        }
    }

    /// Returns at once if a rule of another kind applies to the request.
    async fn wait_unfrozen(&self) -> Result<()> {
        if matches!(self.action, None | Some(Action::Freeze)) {
            let freezes = |rule: &TapRule| {
                matches!(rule.action, Action::Freeze) && rule.selector.selects(&self.request)
            };
            self.state.rules.subscribe().wait_for(|rules| !rules.list.iter().any(freezes)).await?;
        }
        Ok(())
    }

    fn is_cleared(&self) -> bool {
        self.state.rules.borrow().generation != self.generation
    }

    async fn wait_cleared(&self) -> Result<()> {
        self.state.rules.subscribe().wait_for(|rules| rules.generation != self.generation).await?;
        Ok(())
    }
}

fn as_cluster(head: &str, id: &str, replaces: &str) -> Result<String> {
    let own = header(head, "Cluster-Id").context("a node names its cluster")?;
    let predecessors =
        if replaces.is_empty() { String::new() } else { format!("\r\nCluster-Replaces: {replaces}") };
    Ok(head.replacen(&format!(": {own}\r\n"), &format!(": {id}{predecessors}\r\n"), 1))
}

async fn read_head(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head).await? > 0, "the connection is closed");
    }
    Ok(head)
}

/// Reads a body that has a `Content-Length`.
async fn read_body(stream: &mut (impl AsyncBufRead + Unpin), head: &str) -> Result<String> {
    let length = header(head, "Content-Length").unwrap_or("0").parse()?;
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok(String::from_utf8(body)?)
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), text: &str) -> Result<()> {
    stream.write_all(text.as_bytes()).await?;
    Ok(stream.flush().await?)
}
