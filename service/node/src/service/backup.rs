//! Streams a backup of this node's whole state while the node keeps serving.
//!
//! ```text
//!   the state at one moment ──▶ Packer ──▶ a few parts ──▶ client     on its own thread, as fast as the client reads
//! ```

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use holdfast_core::access::{Need, authorize};
use holdfast_core::{NodeId, Revision};
use holdfast_raft::{Handle, ReadError};
use holdfast_runtime::drain::Drain;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::backup::{Manifest, Packer};
use crate::service::request::AccessRequest;
use crate::service::{Caller, Result, Service, ServiceError};

/// Concurrent backups: each reads the whole state, and keeps the rows that are deleted meanwhile.
const BACKUPS_MAX: usize = 2;

/// The permits to make a backup.
pub(crate) struct BackupPermits(Arc<tokio::sync::Semaphore>);

impl Default for BackupPermits {
    fn default() -> Self {
        Self(Arc::new(tokio::sync::Semaphore::new(BACKUPS_MAX)))
    }
}

/// Parts that are packed before the client reads them.
const PARTS_AHEAD_MAX: usize = 4;

/// A backup that is being made.
pub struct Backup {
    /// The description of its state.
    pub manifest: Manifest,
    /// Its bytes. If it cannot be completed, they end with an error, and the front end must abort its response.
    pub parts: BoxStream<'static, io::Result<Bytes>>,
}

/// The operation of a caller that may copy the whole state.
#[derive(Clone, Copy)]
pub struct BackupReader<'a> {
    service: &'a Service,
    caller: &'a Caller,
}

fn backup_request() -> AccessRequest<'static> {
    AccessRequest::Privileged { need: Need::Backup, action: "backup", resource: "cluster".to_owned() }
}

impl Service {
    /// Checks that the caller may take a backup.
    ///
    /// # Errors
    /// The caller has neither the admin token nor the role `backup`.
    pub async fn backup_reader<'a>(&'a self, caller: &'a Caller) -> Result<BackupReader<'a>> {
        self.require(caller, backup_request()).await?;
        Ok(BackupReader { service: self, caller })
    }
}

impl BackupReader<'_> {
    /// Starts a backup. Unless it is `stale`, it has every write that was acknowledged before this call.
    pub async fn backup(self, stale: bool) -> Result<Backup> {
        let audited = self.service.authorize(self.caller, backup_request()).await?;
        audited.finish_with(self.start(stale).await, |backup| Some(Revision::new(backup.manifest.revision)))
    }

    async fn start(self, stale: bool) -> Result<Backup> {
        let Self { service, caller } = self;
        service.check_open()?;
        let permit = Arc::clone(&service.backups.0)
            .try_acquire_owned()
            .map_err(|_| service.admission.reject(super::Limit::Backups))?;
        if !stale {
            service.reach(service.confirmed_revision(caller).await?).await?;
            // The newer policy may have revoked the caller.
            service.check(caller, &backup_request(), true).await?;
        }
        let (begin, begun) = oneshot::channel();
        let (parts, ready) = mpsc::channel(PARTS_AHEAD_MAX);
        let (raft, drain, node) = (service.raft.clone(), service.drain.clone(), service.node_id);
        let packing = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            pack(&raft, &drain, node, stale, begin, &parts)
        });
        let (this, reader) = (service.shared()?, caller.authenticated.clone());
        let check = move || {
            this.recheck(&reader)?;
            if reader.requester.is_enforced {
                authorize(&this.policy(), &reader.requester, &[Need::Backup])?;
            }
            Ok(())
        };
        match begun.await {
            Ok(manifest) => Ok(Backup { manifest, parts: receive(ready, packing, check) }),
            Err(_) => Err(match packing.await {
                Ok(Ok(())) => ServiceError::NotBootstrapped,
                Ok(Err(error)) => error.into(),
                Err(error) => ServiceError::unknown(error.to_string(), true),
            }),
        }
    }
}

/// Reads the state and sends it part by part. It first sends the manifest, if there is a cluster.
fn pack(
    raft: &Handle,
    drain: &Drain,
    node: NodeId,
    stale: bool,
    begin: oneshot::Sender<Manifest>,
    parts: &mpsc::Sender<Bytes>,
) -> std::result::Result<(), ReadError> {
    // The channel closes when the client disconnects.
    let send = |part| match parts.blocking_send(part) {
        Ok(()) => ControlFlow::Continue(()),
        Err(_) => ControlFlow::Break(()),
    };
    raft.export(|export| {
        let Some(manifest) = Manifest::of(export, node, stale) else { return Ok(()) };
        let (mut packer, first) = Packer::begin(&manifest);
        let revision = manifest.revision;
        if begin.send(manifest).is_err() || send(first).is_break() {
            return Ok(());
        }
        let mut gone = false;
        export.rows(|key, value| {
            let next = packer.row(key, value).map_or(ControlFlow::Continue(()), send);
            gone = next.is_break();
            if drain.is_closed() { ControlFlow::Break(()) } else { next }
        })?;
        if gone {
            tracing::info!(revision, "backup cancelled: the client disconnected");
            return Ok(());
        }
        if drain.is_closed() {
            return Err(ReadError::Failed { reason: "the node is shutting down".to_owned() });
        }
        if send(packer.finish()).is_continue() {
            tracing::info!(revision, "backup completed");
        }
        Ok(())
    })
}

/// Passes the parts on, each after `check` has confirmed that the caller may still have it.
fn receive(
    ready: mpsc::Receiver<Bytes>,
    packing: JoinHandle<std::result::Result<(), ReadError>>,
    check: impl Fn() -> Result<()> + Send + 'static,
) -> BoxStream<'static, io::Result<Bytes>> {
    Box::pin(stream::unfold(Some((ready, packing, check)), |left| async move {
        let (mut ready, packing, check) = left?;
        if let Some(part) = ready.recv().await {
            if let Err(denial) = check() {
                let reason = denial.denial_reason().unwrap_or_default();
                tracing::warn!(reason, "backup cancelled: its caller may no longer read it");
                return Some((Err(io::Error::new(io::ErrorKind::PermissionDenied, reason)), None));
            }
            return Some((Ok(part), Some((ready, packing, check))));
        }
        let failure = match packing.await {
            Ok(Ok(())) => return None,
            Ok(Err(failure)) => io::Error::other(failure),
            Err(failure) => io::Error::other(failure),
        };
        tracing::warn!(error = %failure, "backup failed before completion");
        Some((Err(failure), None))
    }))
}
