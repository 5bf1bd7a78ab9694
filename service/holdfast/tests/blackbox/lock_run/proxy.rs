//! A TCP proxy that can simulate a partition: it stops forwarding, but closes no connection.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A proxy in front of one address.
#[derive(Debug)]
pub(super) struct BlackholeProxy {
    address: SocketAddr,
    cut: watch::Sender<bool>,
    accepting: tokio::task::JoinHandle<()>,
}

impl BlackholeProxy {
    /// Forwards to `target` until it is cut.
    pub(super) async fn start(target: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("listen for the proxy")?;
        let address = listener.local_addr()?;
        let cut = watch::Sender::new(false);
        let state = cut.subscribe();
        let accepting = tokio::spawn(async move {
            // Dropped with this task, which closes the connections.
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(connection(client, target, state.clone()));
            }
        });
        Ok(Self { address, cut, accepting })
    }

    /// Its address, as an endpoint.
    pub(super) fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Stops forwarding. Connections stay open, and new ones are accepted but carry no data.
    pub(super) fn cut(&self) {
        self.cut.send_replace(true);
    }
}

impl Drop for BlackholeProxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn connection(client: TcpStream, target: SocketAddr, cut: watch::Receiver<bool>) {
    let Ok(server) = TcpStream::connect(target).await else { return };
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::join!(pass(from_client, to_server, cut.clone()), pass(from_server, to_client, cut));
}

/// Copies bytes in one direction until one side closes. After a cut it never returns.
async fn pass(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut cut: watch::Receiver<bool>) {
    let mut bytes = vec![0; 16 << 10];
    loop {
        let read = tokio::select! {
            biased;
            // Drop the borrow at once: it is not `Send`, and this task moves between threads.
            () = async { drop(cut.wait_for(|cut| *cut).await) } => None,
            read = from.read(&mut bytes) => Some(read),
        };
        let Some(read) = read else { return std::future::pending().await };
        match read {
            Ok(0) | Err(_) => break,
            Ok(count) => {
                if to.write_all(&bytes[..count]).await.is_err() {
                    break;
                }
            }
        }
    }
    // The other side may have closed already.
    let _ = to.shutdown().await;
}
