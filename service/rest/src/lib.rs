//! The REST API and the ops port: the HTTP front end of a node.
//!
//! A handler parses its request into validated types, makes one call to the [`Service`], and renders the result. Only this
//! crate and `holdfast-api` know HTTP status codes.

mod abandoned;
mod access;
mod acquire;
mod admission;
mod authentication;
mod backup;
mod browser;
mod cause;
mod claims;
mod cluster;
mod config;
mod config_releases;
mod connection;
mod console;
mod elections;
mod error;
mod explain;
mod history;
mod item;
mod lock_names;
mod lock_sets;
mod locks;
mod markdown;
mod namespaces;
mod new_session;
mod openapi;
mod operating;
mod ops;
mod pages;
mod prefix;
mod read;
mod request;
mod respond;
mod retention;
mod router;
mod schemas;
mod secrets;
mod server;
mod sessions;
mod succession;
mod text_diff;
mod txn;
mod unread_body;
mod watch;
mod znodes;

use std::sync::Arc;

use holdfast_node::front_end::{ConnectionLimit, raise_open_files};
use holdfast_node::service::Service;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

pub use crate::console::Console;
pub use crate::openapi::text as openapi_document;
pub use crate::ops::OpsPort;
use crate::router::NodeHeaders;

/// The REST API of one node.
pub struct App {
    service: Arc<Service>,
    connections: Arc<ConnectionLimit>,
    headers: NodeHeaders,
    console: Option<Console>,
}

impl App {
    /// Returns the REST API of a node, with a console beside it, and raises the process's limit of open files for them.
    pub fn new(service: Arc<Service>, console: Option<Console>) -> Arc<Self> {
        let headers = NodeHeaders::of(service.node_id());
        Arc::new(Self {
            service,
            connections: ConnectionLimit::for_api(raise_open_files()),
            headers,
            console,
        })
    }

    /// Returns the limit on client connections, which another port can share.
    pub fn connections(&self) -> Arc<ConnectionLimit> {
        Arc::clone(&self.connections)
    }

    /// Serves requests until `stop` is cancelled, and then for a limited time those in flight.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let connections = Arc::clone(&self.connections);
        let tls = self.service.tls().cloned();
        server::serve_with(tls, listener, router::router(self), connections, stop).await;
    }
}
