//! Keeps the cluster from serving another namespace to etcd clients while the locks of the former one are held.
//!
//! A lease belongs to no namespace. After a change of the flag, its client would go on renewing it and holding its lock, which
//! the new namespace lacks. From cluster level 6 on, the state records the namespace, and apply refuses writes to any other. Until
//! then, a node looks at the leases before it serves a namespace for the first time, which it records in a file.

use std::sync::Arc;

use holdfast_api::draft::Draft;
use holdfast_core::NamespaceName;
use holdfast_core::domain::{Command, EtcdCommand};

use super::Api;
use crate::service::Service;

/// The file in the data directory.
const FILE: &str = "etcd-namespace";

impl Service {
    /// Makes this node's namespace that of the cluster, or returns why the node must not serve it yet.
    /// `is_served` says whether a member serves it already.
    pub(super) async fn take_etcd_namespace(self: &Arc<Self>, is_served: bool) -> Result<(), String> {
        let Some(own) = self.config.etcd.as_ref().map(|etcd| etcd.namespace.clone()) else { return Ok(()) };
        let recorded = || self.raft.read(|view| view.etcd_namespace()).ok().flatten();
        match recorded() {
            Some(namespace) if namespace == own => return Ok(()),
            Some(former) => self.check_no_leases(move |namespace| *namespace == former).await?,
            None => self.begin_to_serve(own.clone(), is_served).await?,
        }
        let command = Command::Etcd(EtcdCommand::Serve { namespace: own.clone() });
        // A node that joins may not have applied the level yet. Apply refuses its writes until the next round gets here.
        if command.level() <= self.raft.cluster_level() {
            // The state shows the outcome.
            let _ = Box::pin(self.propose_own_and_apply(command)).await;
        }
        match recorded() {
            Some(other) if other != own => Err(format!("the cluster has not left the namespace {other} yet")),
            Some(_) | None => Ok(()),
        }
    }

    async fn begin_to_serve(self: &Arc<Self>, own: NamespaceName, is_served: bool) -> Result<(), String> {
        if self.agreement(Api::Etcd) == Some(Ok(())) {
            return Ok(());
        }
        let path = self.config.data_dir.join(FILE);
        if tokio::fs::read_to_string(&path).await.is_ok_and(|former| former.trim() == own.as_str()) {
            return Ok(());
        }
        if !is_served {
            let own = own.clone();
            self.check_no_leases(move |namespace| *namespace != own).await?;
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

    /// Checks that no lease has a key in a namespace that `is_former`.
    async fn check_no_leases(
        self: &Arc<Self>,
        is_former: impl Fn(&NamespaceName) -> bool + Send + 'static,
    ) -> Result<(), String> {
        let unknown = || "it has yet to check whether leases have keys in another namespace".to_owned();
        if !self.try_catch_up().await {
            return Err(unknown());
        }
        let service = Arc::clone(self);
        let search = move || service.raft.read(|view| view.lease_with_keys_in(&is_former));
        match tokio::task::spawn_blocking(search).await {
            Ok(Ok(None)) => Ok(()),
            Ok(Ok(Some((lease, former)))) => Err(format!(
                "leases such as {lease} still have keys in the namespace {former}, which may be the same locks; wait until \
                 they expire, or go back to that namespace"
            )),
            Ok(Err(_)) | Err(_) => Err(unknown()),
        }
    }
}
