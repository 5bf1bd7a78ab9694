//! A TCP relay to a node, which a test can drop while the node's other connections stay open.
//!
//! A node that advertises the relay's address is reached only through the relay, but dials its peers directly. Dropping
//! the relay therefore cuts only its inbound connections. A relay with several targets is a load balancer. A relay can also
//! [hold](Relay::hold) single connections, as a link does that loses their packets.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::harness::poll::{Polled, poll};

/// Timeout for binding an address that a dropped relay has just used.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Forwards connections from one address to another. Dropping it closes the listener and all its connections.
#[derive(Debug)]
pub struct Relay {
    _relaying: JoinSet<()>,
    rule: watch::Sender<Option<HoldRule>>,
}

#[derive(Debug)]
struct HoldRule {
    marker: &'static str,
    held: usize,
    held_max: usize,
}

/// Holds connections of a relay. Dropping it delivers their data.
#[derive(Debug)]
pub struct Hold(watch::Sender<Option<HoldRule>>);

impl Hold {
    /// Waits until a connection is held.
    pub async fn wait_held(&self, limit: Duration) -> Result<()> {
        let mut rule = self.0.subscribe();
        let held = rule.wait_for(|rule| rule.as_ref().is_some_and(|rule| rule.held > 0));
        tokio::time::timeout(limit, held).await??;
        Ok(())
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

/// Copies data in both directions until both have ended, or one fails.
async fn forward(mut near: TcpStream, to: SocketAddr, rule: watch::Sender<Option<HoldRule>>) -> Result<()> {
    let mut far = TcpStream::connect(to).await?;
    let (mut from_near, mut to_near) = near.split();
    let (mut from_far, mut to_far) = far.split();
    let inward = async {
        let mut buffer = vec![0; 64 << 10];
        while let length @ 1.. = from_near.read(&mut buffer).await? {
            let data = &buffer[..length];
            let is_held = rule.send_if_modified(|rule| {
                let Some(HoldRule { marker, held, held_max }) = rule else { return false };
                let matches =
                    held < held_max && data.windows(marker.len()).any(|part| part == marker.as_bytes());
                *held += usize::from(matches);
                matches
            });
            if is_held {
                drop(rule.subscribe().wait_for(Option::is_none).await);
            }
            to_far.write_all(data).await?;
        }
        to_far.shutdown().await
    };
    let outward = async {
        tokio::io::copy(&mut from_far, &mut to_near).await?;
        to_near.shutdown().await
    };
    tokio::try_join!(inward, outward)?;
    Ok(())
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
        Self::balance_between(listener, watch::channel(targets).1, seed)
    }

    /// Like [`Self::balance`] with targets that change. Without any, it closes new connections.
    #[must_use]
    pub fn balance_between(
        listener: TcpListener,
        targets: watch::Receiver<Vec<SocketAddr>>,
        seed: u64,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut relaying = JoinSet::new();
        let rule = watch::Sender::default();
        let shared_rule = rule.clone();
        relaying.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                let Some(to) = targets.borrow().choose(&mut random).copied() else { continue };
                // Reap finished connections.
                while connections.try_join_next().is_some() {}
                // Errors are ignored, because either side may close at any time.
                connections.spawn(forward(near, to, shared_rule.clone()));
            }
        });
        Self { _relaying: relaying, rule }
    }

    /// Holds the data to the target from where it contains `marker`, on at most this many connections.
    pub fn hold(&self, marker: &'static str, connections: usize) -> Hold {
        self.rule.send_replace(Some(HoldRule { marker, held: 0, held_max: connections }));
        Hold(self.rule.clone())
    }
}
