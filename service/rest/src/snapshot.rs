//! `GET /v1/cluster/snapshot`: a backup of all that this node keeps, while it goes on.
//!
//! ```text
//!   the state at one moment ──▶ Packer ──▶ a few parts ──▶ client     by a thread of its own, as fast as the client takes it
//! ```
//!
//! A backup that cannot be finished breaks off: its body has no end then, which no client takes for a whole one.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use holdfast_api::header;
use holdfast_api::query::{Consistency, SnapshotQuery};
use holdfast_core::Revision;
use holdfast_node::auth::{Resource, Verb};
use holdfast_node::backup::{Manifest, Packer};
use holdfast_raft::ReadError;
use http::HeaderValue;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::App;
use crate::error::{self, ApiError};
use crate::read::{self, confirm, reach};
use crate::request::Context;
use crate::respond;

/// Parts that are ready before the client takes them.
const PARTS_AHEAD_MAX: usize = 4;

/// Answers with a backup.
pub(crate) async fn get(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    app.authorize(&context, Verb::Administer, &[Resource::Cluster])?;
    let SnapshotQuery { consistency } = read::query(&context)?;
    if app.drain.is_closed() {
        return Err(error::closed(&app.drain));
    }
    let turn = app.admission.back_up()?;
    let stale = consistency == Some(Consistency::Stale);
    if !stale {
        reach(&app, confirm(&app, &context).await?).await?;
    }
    let (begin, begun) = oneshot::channel();
    let (parts, ready) = mpsc::channel(PARTS_AHEAD_MAX);
    let packing = tokio::task::spawn_blocking(move || {
        let packed = pack(&app, stale, begin, &parts);
        drop(turn);
        packed
    });
    match begun.await {
        Ok(manifest) => Ok(respond_with(&manifest, ready, packing)),
        Err(_) => Err(match packing.await {
            Ok(Ok(())) => error::not_bootstrapped(),
            Ok(Err(failure)) => error::from_read(failure),
            Err(failure) => error::outcome_unknown(failure.to_string(), true),
        }),
    }
}

/// Reads the state and sends it on, part by part. It begins with the manifest, if there is a cluster.
fn pack(
    app: &App,
    stale: bool,
    begin: oneshot::Sender<Manifest>,
    parts: &mpsc::Sender<Bytes>,
) -> Result<(), ReadError> {
    // Nobody takes the parts of a client that has gone.
    let send = |part| match parts.blocking_send(part) {
        Ok(()) => ControlFlow::Continue(()),
        Err(_) => ControlFlow::Break(()),
    };
    app.raft.export(|export| {
        let Some(manifest) = Manifest::of(export, app.node_id, stale) else { return Ok(()) };
        let (mut packer, first) = Packer::begin(&manifest);
        let revision = manifest.revision;
        if begin.send(manifest).is_err() || send(first).is_break() {
            return Ok(());
        }
        let mut gone = false;
        export.rows(|key, value| {
            let next = packer.row(key, value).map_or(ControlFlow::Continue(()), send);
            gone = next.is_break();
            if app.drain.is_closed() { ControlFlow::Break(()) } else { next }
        })?;
        if gone {
            tracing::info!(revision, "backup cancelled: the client disconnected");
            return Ok(());
        }
        if app.drain.is_closed() {
            return Err(ReadError::Failed { reason: "the node is shutting down".to_owned() });
        }
        if send(packer.finish()).is_continue() {
            tracing::info!(revision, "backup completed");
        }
        Ok(())
    })
}

fn respond_with(
    manifest: &Manifest,
    ready: mpsc::Receiver<Bytes>,
    packing: JoinHandle<Result<(), ReadError>>,
) -> Response {
    let body = stream::unfold(Some((ready, packing)), |left| async move {
        let (mut ready, packing) = left?;
        if let Some(part) = ready.recv().await {
            return Some((Ok(part), Some((ready, packing))));
        }
        // An error leaves the body without an end.
        let failure = match packing.await {
            Ok(Ok(())) => return None,
            Ok(Err(failure)) => io::Error::other(failure),
            Err(failure) => io::Error::other(failure),
        };
        tracing::warn!(error = %failure, "backup failed before completion");
        Some((Err::<Bytes, _>(failure), None))
    });
    let mut response = Response::new(Body::from_stream(body));
    let headers = response.headers_mut();
    headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static(header::BACKUP));
    headers.insert(http::header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::APPLIED_INDEX, HeaderValue::from(manifest.applied_index));
    headers.insert(header::TERM, HeaderValue::from(manifest.term));
    respond::with_revision(response, Revision::new(manifest.revision))
}
