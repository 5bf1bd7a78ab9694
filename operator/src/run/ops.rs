//! The operator's health checks and metrics, over plain HTTP.
//!
//! Neither check depends on the Lease. A standby replica is just as healthy, and must be available to take
//! over.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use jiff::Timestamp;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::metrics::OperatorMetrics;

/// The state that the endpoints report.
#[derive(Clone)]
pub(crate) struct ProbeState {
    pub(crate) metrics: Arc<OperatorMetrics>,
    /// Whether the API server has ever responded. A later outage does not reset it: the operator waits, and a
    /// restart would not help.
    pub(crate) is_ready: Arc<AtomicBool>,
    /// Why the first cluster has not passed its dry run.
    pub(crate) first_cluster_error: watch::Receiver<Option<String>>,
}

/// Serves the endpoints until the process ends.
pub(crate) async fn serve(listener: TcpListener, state: ProbeState) -> std::io::Result<()> {
    axum::serve(listener, router(state)).await
}

fn router(state: ProbeState) -> Router {
    Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(state)
}

async fn livez() -> &'static str {
    "ok\n"
}

async fn readyz(State(state): State<ProbeState>) -> Response {
    if !state.is_ready.load(Ordering::Relaxed) {
        return (StatusCode::SERVICE_UNAVAILABLE, "no response from the API server yet\n").into_response();
    }
    let error = state.first_cluster_error.borrow().clone();
    match error {
        Some(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response(),
        None => (StatusCode::OK, "ok\n").into_response(),
    }
}

async fn metrics(State(state): State<ProbeState>) -> Response {
    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, content_type)], state.metrics.encode(Timestamp::now())).into_response()
}
