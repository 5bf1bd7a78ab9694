//! Remembers across restarts which namespace this node has served to etcd clients.
//!
//! A lease belongs to no namespace. After a change of the flag, its client would go on renewing it and holding its lock, which
//! the new namespace lacks.

use std::sync::Arc;

use holdfast_api::draft::Draft;
use holdfast_core::domain::{Fault, Tables, View};
use holdfast_core::{NamespaceName, SessionId};

use crate::service::Service;

/// The file in the data directory.
const FILE: &str = "etcd-namespace";

impl Service {
    /// Records that this node is about to serve its namespace, or returns why it must not yet.
    pub(super) async fn leave_former_namespace(self: &Arc<Self>) -> Result<(), String> {
        let Some(own) = self.config.etcd.as_ref().map(|etcd| etcd.namespace.clone()) else { return Ok(()) };
        let path = self.config.data_dir.join(FILE);
        let text = tokio::fs::read_to_string(&path).await.unwrap_or_default();
        if let Ok(former) = NamespaceName::new(text.trim()) {
            if former == own {
                return Ok(());
            }
            self.check_no_leases(former).await?;
        }
        // A slow or full disk must not keep the API closed.
        tokio::task::spawn_blocking(move || {
            let written = Draft::begin(&path, true).and_then(|mut draft| {
                draft.write(own.as_str().as_bytes())?;
                draft.keep()
            });
            if let Err(error) = written {
                tracing::warn!(%error, "failed to record the namespace of the etcd API");
            }
        });
        Ok(())
    }

    async fn check_no_leases(self: &Arc<Self>, former: NamespaceName) -> Result<(), String> {
        let unknown = format!("it served the namespace {former} before, and has yet to check its leases");
        if !self.try_catch_up().await {
            return Err(unknown);
        }
        let service = Arc::clone(self);
        let namespace = former.clone();
        let search = move || service.raft.read(|view| lease_with_keys_in(view, &namespace));
        match tokio::task::spawn_blocking(search).await {
            Ok(Ok(None)) => Ok(()),
            Ok(Ok(Some(lease))) => Err(format!(
                "it served the namespace {former} before, where leases such as {lease} still have keys, which may be the \
                 same locks; wait until they expire, or go back to that namespace"
            )),
            Ok(Err(_)) | Err(_) => Err(unknown),
        }
    }
}

fn lease_with_keys_in(
    view: &View<'_, impl Tables>,
    namespace: &NamespaceName,
) -> Result<Option<SessionId>, Fault> {
    for lease in view.leases()? {
        if view.session_keys(&lease)?.iter().any(|(owning, _)| owning == namespace) {
            return Ok(Some(lease));
        }
    }
    Ok(None)
}
