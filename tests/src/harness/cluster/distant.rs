//! A cluster whose nodes reach each other only through relays that delay every byte.
//!
//! The relays use threads, because Tokio's timers round up to a millisecond, which can double a short delay.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::harness::binary::Binary;
use crate::harness::cluster::Cluster;
use crate::harness::node::{Node, NodeOptions};
use crate::harness::scratch::Scratch;
use crate::harness::{AccessMode, Security};

/// The host that the nodes advertise and the relays listen on. All of 127.0.0.0/8 is loopback.
const RELAY_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

impl Cluster {
    /// Like [`Self::start_binary`], with `delay` in each direction between any two nodes. Clients and gossip are not
    /// delayed. The relays accept connections until the returned tasks are dropped.
    pub async fn start_distant(
        binary: &Binary,
        count: usize,
        options: &NodeOptions,
        delay: Duration,
    ) -> Result<(Self, JoinSet<()>)> {
        Self::start_distant_with(binary, count, None, options, delay).await
    }

    /// Like [`Self::start_distant`], in mode `enforced` if there is `security`.
    pub async fn start_distant_with(
        binary: &Binary,
        count: usize,
        security: Option<&Security>,
        options: &NodeOptions,
        delay: Duration,
    ) -> Result<(Self, JoinSet<()>)> {
        let mut options = options.clone();
        options.args.extend(["--advertise-host".to_owned(), RELAY_HOST.to_string()]);
        let mut cluster = match security {
            Some(security) => {
                Self::launch_secured(binary, 0, AccessMode::Enforced, security, &options).await?
            }
            None => Self::empty(Scratch::durable()?)?,
        };
        let mut relays = JoinSet::new();
        for index in 0..count {
            let mut node = Node::new(binary, cluster.scratch.path(), &format!("n{index}"), options.clone())?;
            node.gossip_at(RELAY_HOST.into());
            if let Some(security) = security {
                node.secure(security, AccessMode::Enforced);
            }
            cluster.nodes.push(node);
            cluster.first_start(index).await?;
            let addresses = cluster.nodes[index].addresses();
            for target in [addresses.peer, addresses.api] {
                add_delayed_relay(&mut relays, target, delay).await?;
            }
        }
        let cluster = cluster.formed().await?;
        if security.is_some() {
            cluster.wait_policy_ready().await?;
        }
        Ok((cluster, relays))
    }

    /// Returns a URL at which a node's API has `delay` in each direction, until the returned task is dropped.
    pub async fn distant_api(&self, index: usize, delay: Duration) -> Result<(String, JoinSet<()>)> {
        let target = self.nodes[index].addresses().api;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}", listener.local_addr()?);
        let mut task = JoinSet::new();
        task.spawn(relay_all(listener, target, delay));
        Ok((url, task))
    }
}

/// Starts a relay to `target` with `delay` in each direction, and returns its address.
pub async fn add_delayed_relay(
    relays: &mut JoinSet<()>,
    target: SocketAddr,
    delay: Duration,
) -> Result<SocketAddr> {
    let listener = TcpListener::bind((RELAY_HOST, target.port())).await?;
    let address = listener.local_addr()?;
    relays.spawn(relay_all(listener, target, delay));
    Ok(address)
}

async fn relay_all(listener: TcpListener, target: SocketAddr, delay: Duration) {
    while let Ok((near, _)) = listener.accept().await {
        // If the target is down, the caller sees its connection close.
        let _ = relay(near, target, delay).await;
    }
}

async fn relay(near: TcpStream, target: SocketAddr, delay: Duration) -> io::Result<()> {
    let far = TcpStream::connect(target).await?;
    let near = near.into_std()?;
    let far = far.into_std()?;
    for stream in [&near, &far] {
        stream.set_nonblocking(false)?;
        stream.set_nodelay(true)?;
    }
    copy_delayed(near.try_clone()?, far.try_clone()?, delay);
    copy_delayed(far, near, delay);
    Ok(())
}

/// Copies one direction of a connection in the background, until either side closes it.
fn copy_delayed(mut from: std::net::TcpStream, mut to: std::net::TcpStream, delay: Duration) {
    let (sender, receiver) = mpsc::channel::<(Instant, Vec<u8>)>();
    std::thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    std::thread::spawn(move || {
        for (due, bytes) in receiver {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        // This fails only if the connection is closed already.
        let _ = to.shutdown(Shutdown::Write);
    });
}
