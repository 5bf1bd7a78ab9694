//! Streams a backup of this node's whole state while the node keeps serving.
//!
//! ```text
//!   the state at one moment ──▶ Packer ──▶ a few parts ──▶ client     on its own thread, as fast as the client reads
//! ```

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use holdfast_core::access::{Need, authorize};
use holdfast_core::{NamespaceName, NodeId, Revision};
use holdfast_raft::{Export, ReadError};
use holdfast_restore::{Manifest, NodeAddresses, Packer, StandbyOrigin};
use holdfast_runtime::serving::Work;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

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
const PARTS_AHEAD_MAX: usize = 32;
/// A backup ends when its connection takes no part for this long, if others wait for its permit or for the files that it keeps.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(15);
/// Otherwise it ends after this long. A connection takes parts in bursts, once a slow client has read megabytes from its buffers.
const UNREAD_TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// The size of a part, which is a message in an etcd snapshot.
const SNAPSHOT_PART_BYTES: usize = 32 << 10;

/// Sends one part. It fails once the client has disconnected or the node stops.
type Sink<'a, P> = dyn Fn(P) -> io::Result<()> + 'a;
/// Writes the state in one format.
type Encoder<P> = Box<dyn FnOnce(&Export<'_>, &Manifest, &Sink<'_, P>) -> io::Result<()> + Send>;

/// A backup that is being made.
pub struct Backup<P = Bytes> {
    /// The description of its state.
    pub manifest: Manifest,
    /// Its bytes. If it cannot be completed, they end with an error, and the front end must abort its response.
    pub parts: BoxStream<'static, io::Result<P>>,
}

/// The operation of a caller that may copy the whole state.
#[derive(Clone, Copy)]
pub struct BackupReader<'a> {
    pub(super) service: &'a Service,
    pub(super) caller: &'a Caller,
}

pub(super) fn backup_request() -> AccessRequest<'static> {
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
        self.rows(stale, None).await
    }

    /// Starts a stale backup with its position in the log, and keeps the log after it for the standby that loads it.
    pub async fn base_for(self, standby: NodeId) -> Result<Backup> {
        self.service.check_is_member()?;
        self.rows(true, Some(standby)).await
    }

    async fn rows(self, stale: bool, standby: Option<NodeId>) -> Result<Backup> {
        let raft = self.service.raft.clone();
        let keep_log = move || standby.into_iter().for_each(|standby| raft.keep_log_for(standby));
        keep_log();
        self.audited(stale, move |export, manifest, send| {
            let send = |bytes: Bytes| {
                keep_log();
                bytes.chunks(SNAPSHOT_PART_BYTES).try_for_each(|part| send(bytes.slice_ref(part)))
            };
            let mut manifest = manifest.clone();
            if standby.is_some() {
                manifest.set_position(export.position().map_err(io::Error::other)?);
            }
            let (mut packer, first) = Packer::begin(&manifest);
            let mut sent = send(first);
            let visit = |key: &[u8], value: &[u8]| {
                if sent.is_ok() {
                    sent = packer.row(key, value).map_or(Ok(()), send);
                }
                if sent.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            };
            export.rows(visit).map_err(io::Error::other)?;
            sent.and_then(|()| send(packer.finish()))
        })
        .await
    }

    /// Starts an etcd snapshot of a namespace. Each part has the number of the database's bytes that follow it. As in etcd, a node
    /// without a leader sends the state that it has.
    pub async fn etcd_snapshot(self, namespace: NamespaceName) -> Result<Backup<(Bytes, u64)>> {
        self.service.read_state(None, |state| state.check_namespace(&namespace))?;
        let is_allowed = self.service.config.etcd.as_ref().is_some_and(|it| it.allows_plaintext_snapshots);
        if !is_allowed && self.service.raft.read(|view| view.encryption_key())?.is_some() {
            return Err(ServiceError::NeedsChoice(
                "the cluster encrypts its data, but a snapshot would be plaintext; use `holdfast backup --recipient`, or start \
                 this node with --etcd-plaintext-snapshots"
                    .to_owned(),
            ));
        }
        let stale = !self.service.unready_reasons().is_empty() || self.service.raft.is_standby();
        self.audited(stale, move |export, manifest, send| {
            let mut part = Vec::new();
            let out = |bytes: &[u8], left| {
                let mut left = left + bytes.len() as u64;
                for piece in bytes.chunks(SNAPSHOT_PART_BYTES) {
                    part.extend(piece);
                    left -= piece.len() as u64;
                    if part.len() >= SNAPSHOT_PART_BYTES || left == 0 {
                        send((std::mem::take(&mut part).into(), left))?;
                    }
                }
                Ok(())
            };
            export.read(|view| holdfast_restore::etcd::export(view, &namespace, manifest, out))
        })
        .await
    }

    async fn audited<P: Send + 'static>(
        self,
        stale: bool,
        encode: impl FnOnce(&Export<'_>, &Manifest, &Sink<'_, P>) -> io::Result<()> + Send + 'static,
    ) -> Result<Backup<P>> {
        let audited = self.service.authorize(self.caller, backup_request()).await?;
        audited.finish_with(self.start(stale, Box::new(encode)).await, |backup| {
            Some(Revision::new(backup.manifest.revision))
        })
    }

    async fn start<P: Send + 'static>(self, stale: bool, encode: Encoder<P>) -> Result<Backup<P>> {
        let Self { service, caller } = self;
        service.check_open()?;
        let permit = Arc::clone(&service.backups.0)
            .try_acquire_owned()
            .map_err(|_| service.admission.reject(super::Limit::Backups))?;
        if !stale {
            match service.confirmed_revision(caller).await {
                Err(ServiceError::Standby) => service.standby.catch_up_with_primary().await?,
                Err(error) if error.is_retired() => {
                    Box::pin(service.apply_committed_for_copy(caller)).await?;
                    // A successor can have later writes.
                    service.check_no_successor()?;
                }
                revision => service.reach(revision?).await?,
            }
            // The newer policy may have revoked the caller.
            service.check(caller, &backup_request(), true).await?;
        }
        let (begin, begun) = oneshot::channel();
        let (parts, ready) = mpsc::channel(PARTS_AHEAD_MAX);
        let this = service.shared()?;
        let packing = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            pack(&this, stale, begin, &parts, encode)
        });
        let this = service.shared()?;
        let reader = caller.authenticated.clone();
        let check = move || {
            this.auth.recheck(&reader)?;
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

/// Waits until the connection takes a part. Blocks.
fn send_part<P>(service: &Service, parts: &mpsc::Sender<P>, mut part: P) -> io::Result<()> {
    let began = Instant::now();
    loop {
        if !service.drain.admits(Work::Request) {
            return Err(io::Error::other("the node is shutting down"));
        }
        part = match tokio::runtime::Handle::current().block_on(parts.send_timeout(part, UNREAD_TIMEOUT)) {
            Ok(()) => return Ok(()),
            Err(SendTimeoutError::Closed(_)) => return Err(io::ErrorKind::BrokenPipe.into()),
            Err(SendTimeoutError::Timeout(part)) => part,
        };
        let blocks_others = service.backups.0.available_permits() == 0
            || service.raft.is_scrub_due()
            || service.data.space().is_low;
        if blocks_others || began.elapsed() >= UNREAD_TIMEOUT_MAX {
            tracing::warn!("backup cancelled: the client has stopped reading");
            return Err(io::Error::other("the client has stopped reading"));
        }
    }
}

/// Reads the state and sends it part by part. It first sends the manifest, if there is a cluster.
fn pack<P>(
    service: &Service,
    stale: bool,
    begin: oneshot::Sender<Manifest>,
    parts: &mpsc::Sender<P>,
    encode: Encoder<P>,
) -> std::result::Result<(), ReadError> {
    let send = |part| send_part(service, parts, part);
    // This is read first, so that the state is at least as new.
    let standby = service.standby_view().map(|view| StandbyOrigin {
        complete_as_of: view.complete_as_of,
        endpoints: service.standby.primary_endpoints(),
    });
    service.raft.export(|export| {
        let Some(mut manifest) = Manifest::of(export, service.node_id, stale) else { return Ok(()) };
        manifest.encrypted_at_rest |= standby.is_some() && service.data.keys().has_file();
        let own_address = standby.as_ref().map(|_| service.config.api_advertised.clone());
        manifest.standby = standby;
        let (voters, peers) = service.raft.voter_addresses();
        manifest.addresses = Some(NodeAddresses {
            voters,
            peers,
            standbys: service.raft.standby_addresses().into_iter().chain(own_address).collect(),
        });
        manifest.access = Some(service.config.access.mode.as_str().to_owned());
        let revision = manifest.revision;
        if begin.send(manifest.clone()).is_err() {
            return Ok(());
        }
        match encode(export, &manifest, &send) {
            Ok(()) => tracing::info!(revision, "backup completed"),
            Err(_) if parts.is_closed() => {
                tracing::info!(revision, "backup cancelled: the client disconnected")
            }
            Err(error) => return Err(ReadError::Failed { reason: error.to_string() }),
        }
        Ok(())
    })
}

/// Passes the parts on, each after `check` has confirmed that the caller may still have it.
fn receive<P: Send + 'static>(
    ready: mpsc::Receiver<P>,
    packing: JoinHandle<std::result::Result<(), ReadError>>,
    check: impl Fn() -> Result<()> + Send + 'static,
) -> BoxStream<'static, io::Result<P>> {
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
