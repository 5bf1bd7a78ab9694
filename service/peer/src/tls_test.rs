//! Tests of peer connections in the secure modes.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use holdfast_runtime::keys;
use holdfast_runtime::pki::{self, CertificateSpec, PemPair};
use holdfast_runtime::tls::AccessMode::{self, Enforced, Open, Permissive};
use holdfast_runtime::tls::{Tls, TlsFiles, starts_with_tls};
use jiff::Timestamp;
use tempfile::TempDir;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::test_support::{ECHO, NEVER, TIMEOUT, TestNode, id, secure_pool};
use crate::transfer_test::{on_disk, sample};
use crate::{CallChannel, CallError, Channel, DialError, HandshakeRejection, PeerPool};

const HOUR: Duration = Duration::from_secs(3_600);

fn new_ca() -> PemPair {
    pki::create_ca("test CA", Timestamp::now(), HOUR).unwrap()
}

/// The files of one node, and the tasks that reload them.
struct NodeFiles {
    dir: TempDir,
    tasks: JoinSet<()>,
    name: &'static str,
}

impl NodeFiles {
    /// The first of `cas` issues the certificate, and all are trusted. The first name is `--tls-name`.
    fn new(cas: &[&PemPair], names: &[&'static str]) -> Self {
        let files = Self { dir: TempDir::new().unwrap(), tasks: JoinSet::new(), name: names[0] };
        let pair = pki::issue(cas[0], &CertificateSpec::node(names, Timestamp::now(), HOUR)).unwrap();
        files.write("tls.crt", &pair.certificate);
        files.write("tls.key", &pair.key);
        files.trust(cas);
        files.set_keys(&[1]);
        files
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).unwrap();
    }

    fn trust(&self, cas: &[&PemPair]) {
        self.write("ca.crt", &cas.iter().map(|ca| ca.certificate.as_str()).collect::<String>());
    }

    fn set_keys(&self, bytes: &[u8]) {
        self.write(
            "peer.key",
            &bytes.iter().map(|byte| STANDARD.encode([*byte; 32]) + "\n").collect::<String>(),
        );
    }

    async fn load(&mut self, mode: AccessMode) -> (Option<keys::Secret<keys::KeyRing>>, Option<Tls>) {
        let [certificate, key, ca, peer_key] =
            ["tls.crt", "tls.key", "ca.crt", "peer.key"].map(|name| self.dir.path().join(name));
        let files = mode.is_secure().then(|| TlsFiles {
            certificate,
            key,
            ca,
            name: self.name.to_owned(),
            client_ca: None,
        });
        let keys = keys::follow("peer-key-file", Some(&peer_key), &mut self.tasks).await.unwrap();
        (keys, Tls::follow(mode, files.as_ref(), &mut self.tasks).await.unwrap())
    }

    async fn dialer(&mut self, mode: AccessMode) -> PeerPool {
        let (keys, tls) = self.load(mode).await;
        secure_pool(id(1), keys, tls).0
    }

    async fn acceptor(&mut self, mode: AccessMode) -> (TestNode, Option<Tls>) {
        let (keys, tls) = self.load(mode).await;
        (TestNode::serve(id(2), "127.0.0.1:0".parse().unwrap(), keys, tls.clone()).await, tls)
    }
}

/// Forwards connections to a node, and records for each whether it starts with TLS.
async fn recording_proxy(to: SocketAddr) -> (String, Arc<Mutex<Vec<bool>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let seen = Arc::<Mutex<Vec<bool>>>::default();
    let record = Arc::clone(&seen);
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let is_tls = starts_with_tls(&near, TIMEOUT).await.unwrap();
            record.lock().unwrap().push(is_tls);
            let mut far = TcpStream::connect(to).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
        }
    });
    (address, seen)
}

async fn call(pool: &PeerPool, address: &str, kind: u8) -> Result<Bytes, CallError> {
    pool.peer(id(2), address).call(CallChannel::Control, kind, Bytes::from_static(b"hello"), TIMEOUT).await
}

fn is_wrong_key(dialed: &Result<SocketAddr, DialError>) -> bool {
    matches!(dialed, Err(DialError::Refused { rejection: HandshakeRejection::WrongKey, .. }))
}

#[tokio::test]
async fn adjacent_modes_connect_and_prefer_tls() {
    let mut files = NodeFiles::new(&[&new_ca()], &["db"]);
    let cases: [(_, _, _, &[bool]); 8] = [
        (Open, Permissive, true, &[false]),
        (Open, Enforced, false, &[false]),
        (Permissive, Open, true, &[true, false]),
        (Permissive, Permissive, true, &[true]),
        (Permissive, Enforced, true, &[true]),
        (Enforced, Open, false, &[true]),
        (Enforced, Permissive, true, &[true]),
        (Enforced, Enforced, true, &[true]),
    ];
    for (here, there, connects, attempts) in cases {
        let pool = files.dialer(here).await;
        let (node, _) = files.acceptor(there).await;
        let (address, seen) = recording_proxy(node.address).await;
        let response = call(&pool, &address, ECHO).await;
        assert_eq!(response.is_ok(), connects, "{here} to {there}: {response:?}");
        assert_eq!(*seen.lock().unwrap(), attempts, "{here} to {there}");
        pool.close().await;
        assert_eq!(node.stop().await.admitted.lock().unwrap().len(), usize::from(connects));
    }
}

#[tokio::test]
async fn both_sides_check_the_ca_and_the_name() {
    let ca = new_ca();
    let other = new_ca();
    // In each pair, the first side accepts the second, but not the reverse.
    let pairs = [
        (NodeFiles::new(&[&other, &ca], &["db"]), NodeFiles::new(&[&ca], &["db"])),
        (NodeFiles::new(&[&ca], &["web"]), NodeFiles::new(&[&ca], &["db", "web"])),
    ];
    for (mut outsider, mut member) in pairs {
        for _ in 0..2 {
            let (node, tls) = member.acceptor(Enforced).await;
            let dialed = outsider.dialer(Enforced).await.verify(id(2), &node.address.to_string()).await;
            assert!(matches!(dialed, Err(DialError::Tls { .. })), "{dialed:?}");
            let counters = tls.as_ref().unwrap().counters();
            let counted = async {
                while counters.peer_failures.load(Ordering::Relaxed) != 1 {
                    tokio::task::yield_now().await;
                }
            };
            tokio::time::timeout(TIMEOUT, counted).await.unwrap();
            assert!(node.stop().await.admitted.lock().unwrap().is_empty());

            let (node, _) = member.acceptor(Permissive).await;
            call(&outsider.dialer(Permissive).await, &node.address.to_string(), ECHO).await.unwrap();
            node.stop().await;
            std::mem::swap(&mut outsider, &mut member);
        }
    }
}

#[tokio::test]
async fn a_certificate_without_the_key_can_neither_join_nor_relay() {
    let ca = new_ca();
    let mut member = NodeFiles::new(&[&ca], &["db"]);
    let mut outsider = NodeFiles::new(&[&ca], &["db"]);
    outsider.set_keys(&[2]);
    let (node, _) = member.acceptor(Enforced).await;
    assert!(is_wrong_key(&outsider.dialer(Enforced).await.verify(id(2), &node.address.to_string()).await));

    let tls = outsider.load(Enforced).await.1.unwrap();
    let pool = member.dialer(Enforced).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let to = node.address;
    tokio::spawn(async move {
        let mut near = tls.accept_peer(listener.accept().await?.0).await?;
        let mut far = tls.connect_peer(TcpStream::connect(to).await?).await?;
        copy_bidirectional(&mut near, &mut far).await
    });
    assert!(is_wrong_key(&pool.verify(id(2), &address).await));
    assert!(node.stop().await.admitted.lock().unwrap().is_empty());
}

#[tokio::test]
async fn transfers_and_the_detection_of_a_stopped_peer_work_over_tls() {
    let mut files = NodeFiles::new(&[&new_ca()], &["db"]);
    let pool = files.dialer(Enforced).await;
    let (node, _) = files.acceptor(Enforced).await;
    let address = node.address.to_string();
    let contents = sample();
    let (_dir, sources) = on_disk(&contents);
    let peer = pool.peer(id(2), &address);
    let running = CancellationToken::new();
    peer.send_files(&"whole".into(), &sources, &running, &|| {}).await.unwrap();
    assert_eq!(node.service.installed(), contents);
    let refused = peer.send_files(&"refuse".into(), &[], &running, &|| {}).await.unwrap_err();
    assert!(refused.to_string().contains("the disk is full"), "{refused}");

    call(&pool, &address, ECHO).await.unwrap();
    assert!(!pool.is_refused_by(id(2), &address).await);
    pool.close().await;
    node.service.until(|calls| calls.disconnected == 1).await;
    assert!(node.metrics.channel(Channel::Control).bytes_in() > 0);
    node.stop().await;
    assert!(pool.is_refused_by(id(2), &address).await);
}

#[tokio::test]
async fn either_side_closes_a_connection_whose_ca_or_key_it_no_longer_trusts() {
    let cas = [new_ca(), new_ca()];
    let close = async |side: usize, removes_key: bool| {
        let mut files = [0, 1].map(|own| NodeFiles::new(&[&cas[own], &cas[1 - own]], &["db"]));
        let pool = files[0].dialer(Enforced).await;
        let (node, _) = files[1].acceptor(Enforced).await;
        let address = node.address.to_string();
        call(&pool, &address, ECHO).await.unwrap();
        if removes_key {
            files[side].set_keys(&[2])
        } else {
            files[side].trust(&[&cas[side]])
        }
        let ended = call(&pool, &address, NEVER);
        // Further calls keep the connection from being closed for its silence.
        let busy = async {
            while call(&pool, &address, ECHO).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let (ended, ()) = tokio::time::timeout(TIMEOUT, async { tokio::join!(ended, busy) }).await.unwrap();
        let reason = ended.unwrap_err().to_string();
        let expected = if removes_key { "was removed" } else { "no longer trusted" };
        assert!(side == 1 || reason.contains(expected), "{reason}");
        node.service.until(|calls| calls.disconnected > 0).await;
    };
    let cases = [(0, false), (0, true), (1, false), (1, true)];
    futures_util::future::join_all(cases.map(|(side, removes_key)| Box::pin(close(side, removes_key)))).await;
}
