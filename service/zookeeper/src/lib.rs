//! The ZooKeeper API, as a front end of the [`Service`]. The semantics of znodes are in `holdfast-core`.
//!
//! One task serves a connection, with three parts that run side by side:
//!
//! ```text
//!   socket ──▶ input ──queue──▶ worker ──responses, events──▶ output ──▶ socket
//!                └────────────pings, signs of life─────────────▲ │
//!                                                                └──▶ keepalives
//! ```

mod client;
mod connection;
mod input;
mod login;
mod output;
mod passwords;
mod reads;
mod traffic;
mod words;
mod worker;
mod writes;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_node::config::ZookeeperConfig;
use holdfast_node::front_end::{Acceptor, ConnectionLimit};
use holdfast_node::service::{Service, ServiceError};
use holdfast_runtime::throttle::Throttle;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::traffic::Traffic;

/// The ZooKeeper API of one node.
pub struct ZookeeperApi {
    service: Arc<Service>,
    config: ZookeeperConfig,
    connections: Arc<ConnectionLimit>,
    traffic: Traffic,
    refusal_warnings: Throttle,
}

impl ZookeeperApi {
    /// Returns the API for one tree. Its connections count against `connections`.
    pub fn new(
        service: Arc<Service>,
        config: ZookeeperConfig,
        connections: Arc<ConnectionLimit>,
    ) -> Arc<Self> {
        Arc::new(Self {
            service,
            config,
            connections,
            traffic: Traffic::default(),
            refusal_warnings: Throttle::default(),
        })
    }

    /// Serves connections until `stop` is cancelled.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        // `holdfast dev` has several nodes in one process.
        static HAS_WARNED: AtomicBool = AtomicBool::new(false);
        if !self.service.config().access.mode.is_enforced() && !HAS_WARNED.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "ZooKeeper ACLs do not bind REST, the CLI or the console; without --access enforced, their users can read and change every znode"
            );
        }
        if self.service.config().access.mode.is_secure() && self.config.allows_plaintext {
            tracing::warn!(
                "--zookeeper-allow-plaintext lets tokens and znodes cross the network unencrypted"
            );
        }
        let acceptor = Acceptor::new(self.service.tls().cloned());
        let serving = acceptor.serve(listener, &self.connections, &stop, |socket, pending, slot| {
            let api = Arc::clone(&self);
            let is_overflow = slot.is_overflow;
            let close = slot.activity().close().clone();
            async move {
                let serving = Box::pin(api.serve_connection(socket, pending, is_overflow));
                if let Some(Err(Close(reason))) = close.run_until_cancelled(serving).await {
                    tracing::debug!(reason, "closed a ZooKeeper connection");
                }
            }
        });
        serving.await;
    }
}

/// The reason to close a connection, which is the only failure of a server that clients understand.
struct Close(String);

type Result<T, E = Close> = std::result::Result<T, E>;

macro_rules! closes {
    ($($error:ty),*) => {$(
        impl From<$error> for Close {
            fn from(error: $error) -> Self {
                Self(format!("{error:?}"))
            }
        }
    )*};
}

closes!(&str, ServiceError, std::io::Error, tokio::time::error::Elapsed, holdfast_core::znode::Code);
