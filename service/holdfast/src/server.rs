//! Starts a node together with its front ends: the REST API, the web console, the APIs of etcd and ZooKeeper, and the ops port.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use holdfast_config::NodeConfig;
use holdfast_etcd::EtcdApi;
use holdfast_node::{ListenError, MemberListeners, Node, listen};
use holdfast_rest::{App, Console, OpsPort};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_zookeeper::ZookeeperApi;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// The bound sockets of a node that is not serving yet.
pub struct Listeners {
    api: TcpListener,
    ops: TcpListener,
    etcd: Option<TcpListener>,
    /// `None` with `--standby-of`.
    of_member: Option<MemberListeners>,
}

impl Listeners {
    /// Binds the sockets, without writing anything to disk.
    pub fn bind(config: &NodeConfig) -> Result<Self, ListenError> {
        Ok(Self {
            api: listen("api-addr", config.api_addr)?,
            ops: listen("ops-addr", config.ops_addr)?,
            etcd: config.etcd.as_ref().map(|etcd| listen("etcd-listen", etcd.addr)).transpose()?,
            of_member: config.standby.is_none().then(|| MemberListeners::bind(config)).transpose()?,
        })
    }
}

/// Starts a node on its sockets. After an error, nothing was changed.
///
/// The future is boxed, so that the node is compiled here and not again in every crate that awaits it.
#[inline(never)]
pub fn start(listeners: Listeners, config: NodeConfig) -> LocalBoxFuture<'static, Result<Node, Fatal>> {
    Box::pin(start_node(listeners, config))
}

async fn start_node(listeners: Listeners, config: NodeConfig) -> Result<Node, Fatal> {
    let Listeners { api, ops, etcd, of_member } = listeners;
    let stop = CancellationToken::new();
    // A start that fails closes the ops port.
    let starting = stop.clone().drop_guard();
    let ops = OpsPort::open(ops, config.ops_hosts(), stop.clone()).map_err(|error| {
        Fatal::new(ExitReason::ConsensusStopped, format!("cannot start the thread for the ops port: {error}"))
    })?;
    let mut node = Node::start(config, of_member, stop.clone()).await?;
    let service = Arc::clone(node.service());
    let console = service.config().console.then(|| Console {
        routes: holdfast_console::routes(Arc::clone(&service)),
        token: holdfast_console::token,
        session: holdfast_console::session,
        session_cookie: holdfast_console::session_cookie,
    });
    let app = App::new(Arc::clone(&service), console);
    // First, so that a client that has a response from the API also finds the metrics.
    node.spawn_front_end(ops.attach(&app));
    if let Some((listener, config)) = node.take_zookeeper_listener().zip(service.config().zookeeper.clone()) {
        let zookeeper = ZookeeperApi::new(Arc::clone(&service), config, app.connections());
        let stop = stop.clone();
        node.spawn_front_end(async move {
            if let Some(Ok(listener)) = stop.run_until_cancelled(listener).await {
                zookeeper.serve(listener, stop).await;
            }
        });
    }
    if let Some((listener, config)) = etcd.zip(service.config().etcd.clone()) {
        let etcd = EtcdApi::new(service, config, app.connections());
        node.spawn_front_end(etcd.serve(listener, stop.clone()));
    }
    node.spawn_front_end(app.serve(api, stop));
    starting.disarm();
    Ok(node)
}
