//! The ops port: health checks and metrics, plain HTTP.
//!
//! It has its own thread, and responds before the rest of the node has started. A liveness probe must not
//! kill a node that is opening a large log or is short of CPU, because a restart would only repeat that work.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use holdfast_node::config::Hosts;
use holdfast_node::front_end::ConnectionLimit;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Mutex, oneshot};
use tokio_util::sync::CancellationToken;

use crate::App;
use crate::browser;
use crate::server::serve;

/// The time in which the node's runtime must run an empty task. A busy node does so within milliseconds.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a node to be ready.
const READINESS_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The ops port of a starting node. It is served as soon as it is opened.
#[must_use = "it reports a starting node until the node is attached"]
pub struct OpsPort {
    app: Arc<OnceLock<Arc<App>>>,
    ended: oneshot::Receiver<()>,
}

/// The state that the handlers share.
#[derive(Clone)]
struct OpsState {
    /// The node, once it runs.
    app: Arc<OnceLock<Arc<App>>>,
    node_runtime: Handle,
    /// The `Host` headers that the port accepts.
    hosts: Hosts,
    /// Held while the metrics are encoded. A scrape that waits for it ends with its client.
    encoding: Arc<Mutex<()>>,
}

impl OpsPort {
    /// Serves the port until `stop` fires. Needs the tokio runtime of the node.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn open(listener: TcpListener, hosts: Hosts, stop: CancellationToken) -> io::Result<Self> {
        let listener = listener.into_std()?;
        let app = Arc::<OnceLock<Arc<App>>>::default();
        let state = OpsState {
            app: Arc::clone(&app),
            node_runtime: Handle::current(),
            hosts,
            encoding: Arc::default(),
        };
        let (serving, ended) = oneshot::channel::<()>();
        std::thread::Builder::new().name("ops".to_owned()).spawn(move || {
            if let Err(error) = serve_on_this_thread(listener, state, stop) {
                tracing::error!(%error, "failed to serve the ops port");
            }
            // The thread holds no reference to the node any more, so its databases can be closed.
            drop(serving);
        })?;
        Ok(Self { app, ended })
    }

    /// Attaches the running node, whose status the port then reports. The future resolves when the port is
    /// closed.
    pub fn attach(self, app: &Arc<App>) -> impl Future<Output = ()> + Send + use<> {
        let Self { app: state, ended } = self;
        state.get_or_init(|| Arc::clone(app));
        // The other end is only ever dropped.
        async { drop(ended.await) }
    }
}

/// Serves the port on this thread.
fn serve_on_this_thread(
    listener: std::net::TcpListener,
    state: OpsState,
    stop: CancellationToken,
) -> io::Result<()> {
    // One blocking thread suffices, because more would wait for the same disk.
    let runtime = Builder::new_current_thread().enable_all().max_blocking_threads(1).build()?;
    let listener = {
        let _context = runtime.enter();
        TcpListener::from_std(listener)?
    };
    runtime.block_on(serve(listener, router(state), ConnectionLimit::for_ops(), stop));
    Ok(())
}

fn router(state: OpsState) -> Router {
    let hosts = state.hosts;
    Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .layer(axum::middleware::from_fn(move |request, next| browser::guard(hosts, request, next)))
        .with_state(state)
}

/// The liveness probe. It never depends on the quorum, because killing nodes makes an outage worse.
async fn livez(State(state): State<OpsState>) -> Response {
    let Some(app) = state.app.get() else { return (StatusCode::OK, "ok\n").into_response() };
    if let Some(fatal) = app.service.fatal_error() {
        return (StatusCode::INTERNAL_SERVER_ERROR, format!("{fatal}\n")).into_response();
    }
    let probe = state.node_runtime.spawn(std::future::ready(()));
    match tokio::time::timeout(LIVENESS_TIMEOUT, probe).await {
        Ok(_) => (StatusCode::OK, "ok\n").into_response(),
        Err(_) => {
            (StatusCode::INTERNAL_SERVER_ERROR, "all worker threads are unresponsive\n").into_response()
        }
    }
}

/// The readiness probe: whether this node should get requests.
async fn readyz(State(state): State<OpsState>) -> Response {
    let Some(app) = state.app.get() else { return starting() };
    // The checks behind the other reasons run on those threads.
    let probe = state.node_runtime.spawn(std::future::ready(()));
    let unready = match tokio::time::timeout(READINESS_TIMEOUT, probe).await {
        Ok(_) if app.service.is_replaced() => vec!["the cluster has a successor".to_owned()],
        Ok(_) => app.service.unready_reasons(),
        Err(_) => vec!["all worker threads are unresponsive; check the disk and the CPU limit".to_owned()],
    };
    if unready.is_empty() {
        return (StatusCode::OK, "ok\n").into_response();
    }
    let lines: String = unready.iter().map(|reason| format!("{reason}\n")).collect();
    (StatusCode::SERVICE_UNAVAILABLE, lines).into_response()
}

async fn metrics(State(state): State<OpsState>) -> Response {
    let Some(app) = state.app.get().cloned() else { return starting() };
    // Some metrics are read from the state. A concurrent liveness probe must not wait for the disk.
    let turn = state.encoding.lock_owned().await;
    let observed = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        app.service.encode_metrics(app.connections.open())
    });
    match observed.await {
        Ok(text) => {
            let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
            ([(header::CONTENT_TYPE, content_type)], text).into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}

fn starting() -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, "the node is starting: opening the data directory\n").into_response()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpStream};

    use tokio_util::sync::CancellationToken;

    use super::{Hosts, OpsPort};

    /// Sends a blocking request, during which the test's runtime cannot run.
    fn http_get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    #[tokio::test]
    async fn a_starting_node_is_live_and_not_ready_even_if_its_runtime_is_blocked() {
        let listener = holdfast_runtime::socket::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let port = OpsPort::open(listener, Hosts::Any, stop.clone()).unwrap();
        for (path, status) in [("/livez", "200"), ("/readyz", "503"), ("/metrics", "503")] {
            let response = http_get(address, path);
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {response}");
        }
        stop.cancel();
        assert!(port.ended.await.is_err(), "the sender is only dropped");
        assert!(TcpStream::connect(address).is_err());
    }
}
