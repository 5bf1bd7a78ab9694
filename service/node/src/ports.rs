//! The ports that only a member has: for peers, gossip and ZooKeeper clients. A standby opens them when it becomes a member.

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_config::NodeConfig;
use holdfast_gossiper as gossip;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_succession::BindPorts;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

/// The bound sockets of those ports.
pub struct MemberListeners {
    peers: TcpListener,
    /// `None` if gossip is disabled.
    gossip: Option<gossip::Sockets>,
    zookeeper: Option<TcpListener>,
}

impl MemberListeners {
    /// Binds the sockets, without writing anything to disk.
    pub fn bind(config: &NodeConfig) -> Result<Self, ListenError> {
        Ok(Self {
            zookeeper: config.zookeeper.as_ref().map(|it| listen("zookeeper-listen", it.addr)).transpose()?,
            peers: listen("peer-addr", config.peer_addr)?,
            gossip: listen_for_gossip(config)?,
        })
    }
}

/// Passes the sockets to the servers that wait for them.
pub(crate) struct MemberPorts(Mutex<Option<Senders>>);

struct Senders {
    peers: oneshot::Sender<TcpListener>,
    gossip: oneshot::Sender<Option<gossip::Sockets>>,
    zookeeper: oneshot::Sender<TcpListener>,
}

/// The ends at which the servers wait.
pub(crate) struct AwaitedPorts {
    pub(crate) peers: oneshot::Receiver<TcpListener>,
    pub(crate) gossip: oneshot::Receiver<Option<gossip::Sockets>>,
    pub(crate) zookeeper: oneshot::Receiver<TcpListener>,
}

impl MemberPorts {
    pub(crate) fn new() -> (Self, AwaitedPorts) {
        let (peers, awaited_peers) = oneshot::channel();
        let (gossip, awaited_gossip) = oneshot::channel();
        let (zookeeper, awaited_zookeeper) = oneshot::channel();
        let awaited =
            AwaitedPorts { peers: awaited_peers, gossip: awaited_gossip, zookeeper: awaited_zookeeper };
        (Self(Mutex::new(Some(Senders { peers, gossip, zookeeper }))), awaited)
    }

    /// Returns the way in which a standby gets these ports.
    pub(crate) fn for_standby(self, config: Arc<NodeConfig>) -> BindPorts {
        let ports = Arc::new(self);
        Box::new(move || {
            let listeners =
                MemberListeners::bind(&config).map_err(|error| format!("{error} (--{})", error.field))?;
            let ports = Arc::clone(&ports);
            Ok(Box::new(move || ports.open(listeners)))
        })
    }

    /// Starts serving on the sockets. Only the first call has an effect.
    pub(crate) fn open(&self, listeners: MemberListeners) {
        let Some(senders) = self.0.lock().take() else { return };
        // A server is gone only during shutdown.
        let _ = senders.peers.send(listeners.peers);
        let _ = senders.gossip.send(listeners.gossip);
        if let Some(listener) = listeners.zookeeper {
            let _ = senders.zookeeper.send(listener);
        }
    }
}

/// An address cannot be listened on.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}")]
pub struct ListenError {
    /// The flag that sets it.
    pub field: &'static str,
    pub address: SocketAddr,
    /// The error of the operating system.
    pub source: std::io::Error,
}

/// Binds a TCP listener to the address of a flag.
pub fn listen(field: &'static str, address: SocketAddr) -> Result<TcpListener, ListenError> {
    holdfast_runtime::socket::listen(address).map_err(|source| ListenError { field, address, source })
}

fn listen_for_gossip(config: &NodeConfig) -> Result<Option<gossip::Sockets>, ListenError> {
    let Some(address) = gossip::listen_address(config) else { return Ok(None) };
    let sockets = gossip::Sockets::bind(address);
    sockets.map(Some).map_err(|source| ListenError { field: "gossip-addr", address, source })
}

impl From<ListenError> for Fatal {
    fn from(error: ListenError) -> Self {
        let ListenError { field, address, source } = error;
        Self::new(
            ExitReason::AddressInUse,
            format!(
                "cannot listen on {address} (--{field}): {source}; stop the process that uses this address, or \
             choose another one"
            ),
        )
    }
}
