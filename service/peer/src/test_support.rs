//! A test implementation of [`PeerService`], and helpers that speak the protocol frame by frame.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use holdfast_runtime::keys::{KeyRing, Secret};
use holdfast_runtime::tls::Tls;
use holdfast_types::NodeId;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::frame::{Frame, FrameType, FramedStream};
use crate::handshake;
use crate::limits::WRITE_STALL;
use crate::{
    CallChannel, Channel, FileSpec, HandshakeRejection, Hello, PeerIdentity, PeerMetrics, PeerPool,
    PeerService,
};

/// Long enough for any step on a loaded machine; no test waits for it when it passes.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) const CLUSTER: &str = "cluster-a";

/// Responds with the payload.
pub(super) const ECHO: u8 = 1;
/// Records the payload, and responds with it once the gate has a permit.
pub(super) const WAIT: u8 = 2;
/// Never responds.
pub(super) const NEVER: u8 = 3;
/// Panics.
pub(super) const PANIC: u8 = 4;

pub(super) fn id(n: u64) -> NodeId {
    NodeId::new(n).unwrap()
}

/// Counts the transfer and disconnect callbacks of a [`TestService`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ServiceCalls {
    pub(super) begun: usize,
    pub(super) finishing: usize,
    pub(super) installed: usize,
    pub(super) aborted: usize,
    pub(super) disconnected: usize,
}

pub(super) struct TestService {
    node: NodeId,
    pub(super) refuse: Mutex<Option<HandshakeRejection>>,
    pub(super) gate: Semaphore,
    pub(super) noted: Mutex<Vec<Bytes>>,
    pub(super) admitted: Mutex<Vec<Hello>>,
    pub(super) calls: watch::Sender<ServiceCalls>,
    /// The reported progress of transfers, in bytes.
    pub(super) progress: Mutex<Vec<u64>>,
    /// Ends the last transfer.
    pub(super) stop: Mutex<CancellationToken>,
    root: TempDir,
}

/// Transfers with this header use the directory of this name, which is kept when they fail.
const KEPT: &str = "kept";

impl TestService {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            node,
            refuse: Mutex::default(),
            gate: Semaphore::new(0),
            noted: Mutex::default(),
            admitted: Mutex::default(),
            calls: watch::Sender::default(),
            progress: Mutex::default(),
            stop: Mutex::default(),
            root: TempDir::new().unwrap(),
        }
    }

    /// Returns the names and contents of the files that were installed last, if any.
    pub(super) fn installed(&self) -> BTreeMap<String, Vec<u8>> {
        let Ok(entries) = std::fs::read_dir(self.root.path().join("installed")) else {
            return BTreeMap::new();
        };
        entries
            .map(|entry| {
                let entry = entry.unwrap();
                (entry.file_name().into_string().unwrap(), std::fs::read(entry.path()).unwrap())
            })
            .collect()
    }

    /// Directories of transfers that are neither installed nor removed.
    pub(super) fn leftovers(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.root.path()).unwrap().map(|entry| entry.unwrap().path());
        entries.filter(|path| path.file_name().unwrap() != "installed").collect()
    }

    pub(super) async fn until(&self, reached: impl Fn(&ServiceCalls) -> bool) -> ServiceCalls {
        let mut calls = self.calls.subscribe();
        *tokio::time::timeout(TIMEOUT, calls.wait_for(|now| reached(now))).await.unwrap().unwrap()
    }
}

impl PeerService for TestService {
    async fn admit(&self, hello: &Hello) -> Result<(), HandshakeRejection> {
        if let Some(rejection) = self.refuse.lock().unwrap().clone() {
            return Err(rejection);
        }
        if hello.to != self.node {
            return Err(HandshakeRejection::WrongNode { actual: self.node });
        }
        if hello.cluster_id != CLUSTER {
            return Err(HandshakeRejection::WrongCluster { actual: CLUSTER.to_owned() });
        }
        self.admitted.lock().unwrap().push(hello.clone());
        Ok(())
    }

    fn connected(&self, _from: NodeId, _remote: SocketAddr) {}

    async fn handle(&self, _caller: &Hello, _channel: CallChannel, kind: u8, payload: Bytes) -> Bytes {
        match kind {
            ECHO => {}
            WAIT => {
                self.noted.lock().unwrap().push(payload.clone());
                self.gate.acquire().await.unwrap().forget();
            }
            NEVER => std::future::pending().await,
            PANIC => panic!("a handler that panics on purpose"),
            other => return Bytes::from(format!("unknown kind {other}")),
        }
        payload
    }

    async fn disconnected(&self, _from: NodeId) {
        self.calls.send_modify(|calls| calls.disconnected += 1);
    }

    async fn snapshot_begin(
        &self,
        _from: NodeId,
        header: &Bytes,
        _files: &[FileSpec],
        stop: &CancellationToken,
    ) -> Result<PathBuf, String> {
        if &header[..] == b"refuse" {
            return Err("the disk is full".to_owned());
        }
        *self.stop.lock().unwrap() = stop.clone();
        let mut name = 0;
        self.calls.send_modify(|calls| {
            calls.begun += 1;
            name = calls.begun;
        });
        if &header[..] == KEPT.as_bytes() {
            return Ok(self.root.path().join(KEPT));
        }
        Ok(self.root.path().join(format!("incoming-{name}")))
    }

    fn snapshot_progress(&self, bytes: u64) {
        self.progress.lock().unwrap().push(bytes);
    }

    async fn snapshot_finish(&self, _from: NodeId, header: &Bytes, dir: &Path) -> Bytes {
        self.calls.send_modify(|calls| calls.finishing += 1);
        if &header[..] == b"gated" {
            self.gate.acquire().await.unwrap().forget();
        }
        let installed = self.root.path().join("installed");
        if installed.exists() {
            std::fs::remove_dir_all(&installed).unwrap();
        }
        std::fs::rename(dir, &installed).unwrap();
        self.calls.send_modify(|calls| calls.installed += 1);
        Bytes::from([b"installed ", &header[..]].concat())
    }

    async fn snapshot_abort(&self, dir: &Path) {
        if !dir.ends_with(KEPT) {
            std::fs::remove_dir_all(dir).unwrap();
        }
        self.calls.send_modify(|calls| calls.aborted += 1);
    }
}

/// Builds keys that each repeat one byte. The first is the current key.
pub(super) fn keys(bytes: &[u8]) -> Secret<KeyRing> {
    let lines: Vec<String> = bytes.iter().map(|byte| STANDARD.encode([*byte; 32])).collect();
    Secret::fixed(lines.join("\n").parse().unwrap())
}

/// A node that serves on a port of its own.
pub(super) struct TestNode {
    pub(super) service: Arc<TestService>,
    pub(super) metrics: Arc<PeerMetrics>,
    pub(super) address: SocketAddr,
    shutdown: CancellationToken,
    server: JoinHandle<()>,
}

impl TestNode {
    pub(super) async fn start(node: NodeId) -> Self {
        Self::start_at(node, "127.0.0.1:0".parse().unwrap()).await
    }

    pub(super) async fn start_at(node: NodeId, address: SocketAddr) -> Self {
        Self::serve(node, address, None, None).await
    }

    /// Starts a node that accepts only authenticated peers.
    pub(super) async fn start_with(node: NodeId, keys: Secret<KeyRing>) -> Self {
        Self::serve(node, "127.0.0.1:0".parse().unwrap(), Some(keys), None).await
    }

    pub(super) async fn serve(
        node: NodeId,
        address: SocketAddr,
        keys: Option<Secret<KeyRing>>,
        tls: Option<Tls>,
    ) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = Arc::new(TestService::new(node));
        let metrics = Arc::<PeerMetrics>::default();
        let shutdown = CancellationToken::new();
        let keys = keys.map(crate::PeerKeys::required);
        let server =
            crate::serve(listener, Arc::clone(&service), Arc::clone(&metrics), keys, tls, shutdown.clone());
        Self { service, metrics, address, shutdown, server }
    }

    pub(super) fn begin_shutdown(&self) {
        self.shutdown.cancel();
    }

    pub(super) async fn stop(self) -> Arc<TestService> {
        self.shutdown.cancel();
        tokio::time::timeout(TIMEOUT, self.server).await.unwrap().unwrap();
        self.service
    }
}

/// A pool of node `node` in [`CLUSTER`], with its metrics.
pub(super) fn pool(node: NodeId) -> (PeerPool, Arc<PeerMetrics>) {
    pool_with(node, None)
}

/// Like [`pool`], with keys.
pub(super) fn pool_with(node: NodeId, keys: Option<Secret<KeyRing>>) -> (PeerPool, Arc<PeerMetrics>) {
    secure_pool(node, keys, None)
}

/// Like [`pool`], with keys and TLS.
pub(super) fn secure_pool(
    node: NodeId,
    keys: Option<Secret<KeyRing>>,
    tls: Option<Tls>,
) -> (PeerPool, Arc<PeerMetrics>) {
    let metrics = Arc::<PeerMetrics>::default();
    let keys = keys.map(crate::PeerKeys::required);
    let identity = PeerIdentity { node, software: crate::SOFTWARE.to_owned(), keys, tls };
    let pool = PeerPool::new(identity, Arc::clone(&metrics));
    pool.join_cluster(CLUSTER).unwrap();
    (pool, metrics)
}

pub(super) fn hello(from: NodeId, to: NodeId, channel: Channel) -> Hello {
    Hello { from, to, channel, cluster_id: CLUSTER.to_owned(), software: crate::SOFTWARE.to_owned() }
}

/// Connects and performs the handshake, so that a test can send arbitrary frames.
pub(super) async fn connect_raw(address: SocketAddr, hello: &Hello) -> FramedStream<TcpStream> {
    let mut link = FramedStream::new(TcpStream::connect(address).await.unwrap(), WRITE_STALL);
    handshake::initiate(&mut link, hello, None, None).await.unwrap();
    link.opened(&Arc::default());
    link
}

/// Accepts one connection and acknowledges any Hello.
pub(super) async fn accept(listener: &TcpListener) -> (Hello, FramedStream<TcpStream>) {
    let (socket, _) = listener.accept().await.unwrap();
    let mut link = FramedStream::new(socket, WRITE_STALL);
    let greeting = handshake::read_hello(&mut link).await.unwrap().unwrap();
    handshake::respond(&mut link, Ok(()), None).await.unwrap();
    link.opened(&Arc::default());
    (greeting.hello, link)
}

pub(super) async fn send(link: &mut FramedStream<TcpStream>, kind: FrameType, payload: &[u8]) {
    link.writer.write(kind, 0, &[], payload).await.unwrap();
    link.writer.flush().await.unwrap();
}

pub(super) async fn receive(link: &mut FramedStream<TcpStream>) -> Frame {
    tokio::time::timeout(TIMEOUT, link.reader.next()).await.unwrap().unwrap()
}
