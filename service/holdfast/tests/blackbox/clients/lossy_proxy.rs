//! An HTTP proxy that loses the first response to every distinct write, after the node has applied it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The request line and idempotency key of each write so far.
type Writes = Arc<Mutex<BTreeSet<String>>>;

pub(super) struct LossyProxy {
    pub(super) endpoint: String,
    writes: Writes,
    _accepting: JoinSet<()>,
}

impl LossyProxy {
    pub(super) async fn start(node: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = format!("http://{}", listener.local_addr()?);
        let writes = Writes::default();
        let mut accepting = JoinSet::new();
        let shared = Arc::clone(&writes);
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(relay(client, node, Arc::clone(&shared)));
            }
        });
        Ok(Self { endpoint, writes, _accepting: accepting })
    }

    /// Returns the number of responses lost to requests whose first line contains this text.
    pub(super) fn lost(&self, text: &str) -> usize {
        self.writes.lock().expect("no holder panics").iter().filter(|write| write.contains(text)).count()
    }
}

/// Relays one connection. A client sends the head of a request in one piece, after the previous response.
async fn relay(mut client: TcpStream, node: SocketAddr, writes: Writes) -> Result<()> {
    let mut server = TcpStream::connect(node).await?;
    let mut request = vec![0; 16 << 10];
    let mut response = vec![0; 16 << 10];
    let mut is_doomed = false;
    loop {
        tokio::select! {
            count = client.read(&mut request) => {
                let count @ 1.. = count? else { return Ok(()) };
                let text = String::from_utf8_lossy(&request[..count]).to_lowercase();
                if ["put /", "post /", "delete /"].iter().any(|method| text.starts_with(method)) {
                    let key = text.lines().filter(|line| line.starts_with("idempotency-key:"));
                    let identity = text.lines().take(1).chain(key).collect();
                    is_doomed = writes.lock().expect("no holder panics").insert(identity);
                }
                server.write_all(&request[..count]).await?;
            }
            count = server.read(&mut response) => {
                let (count @ 1.., false) = (count?, is_doomed) else { return Ok(()) };
                client.write_all(&response[..count]).await?;
            }
        }
    }
}
