//! A TCP relay to a node, which a test can drop while the node's other connections stay open.
//!
//! A node that advertises the relay's address is reached only through the relay, but dials its peers directly. Dropping
//! the relay therefore cuts only its inbound connections. A relay with several targets is a load balancer.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::harness::poll::{Polled, poll};

/// Timeout for binding an address that a dropped relay has just used.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Forwards connections from one address to another. Dropping it closes the listener and all its connections.
#[derive(Debug)]
pub struct Relay {
    _relaying: JoinSet<()>,
}

impl Relay {
    /// Starts forwarding from `from` to `to`.
    pub async fn start(from: SocketAddr, to: SocketAddr) -> Result<Self> {
        let what = format!("{from} to be free");
        let listener = poll(&what, LISTEN_TIMEOUT, async || match TcpListener::bind(from).await {
            Ok(listener) => Polled::Ready(listener),
            Err(error) => Polled::NotYet(error.to_string()),
        });
        Ok(Self::balance(listener.await?, vec![to], 0))
    }

    /// Sends each connection to a random target, as a Kubernetes Service does. It checks no target's health.
    #[must_use]
    pub fn balance(listener: TcpListener, targets: Vec<SocketAddr>, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut relaying = JoinSet::new();
        relaying.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut near, _)) = listener.accept().await
                && let Some(&to) = targets.choose(&mut random)
            {
                // Reap finished connections.
                while connections.try_join_next().is_some() {}
                connections.spawn(async move {
                    if let Ok(mut far) = TcpStream::connect(to).await {
                        // Either side may close at any time.
                        let _ = tokio::io::copy_bidirectional(&mut near, &mut far).await;
                    }
                });
            }
        });
        Self { _relaying: relaying }
    }
}
