//! Keeps the cluster from serving another namespace to etcd clients while the locks of the former one are held.
//!
//! A lease belongs to no namespace. After a change of the flag, its client would go on renewing it and holding its lock, which
//! the new namespace lacks. So the state records the namespace, and apply refuses writes to any other.

use std::sync::Arc;

use holdfast_core::NamespaceName;
use holdfast_core::domain::{Command, EtcdCommand};

use crate::service::Service;

impl Service {
    /// Makes this node's namespace that of the cluster, or returns why the node must not serve it yet.
    /// `is_served` says whether a member serves it already.
    pub(super) async fn take_etcd_namespace(self: &Arc<Self>, is_served: bool) -> Result<(), String> {
        let Some(own) = self.config.etcd.as_ref().map(|etcd| etcd.namespace.clone()) else { return Ok(()) };
        let recorded = || self.raft.read(|view| view.etcd_namespace()).ok().flatten();
        match recorded() {
            Some(namespace) if namespace == own => return Ok(()),
            Some(former) => self.check_no_leases(move |namespace| *namespace == former).await?,
            None if is_served => {}
            // A store that was just upgraded or restored can have leases, and no record of their namespace.
            None => {
                let own = own.clone();
                self.check_no_leases(move |namespace| *namespace != own).await?;
            }
        }
        // The state shows the outcome.
        let _ = Box::pin(
            self.propose_own_and_apply(Command::Etcd(EtcdCommand::Serve { namespace: own.clone() })),
        )
        .await;
        match recorded() {
            Some(other) if other != own => Err(format!("the cluster has not left the namespace {other} yet")),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that no lease has a key in a namespace that `is_former`.
    async fn check_no_leases(
        self: &Arc<Self>,
        is_former: impl Fn(&NamespaceName) -> bool + Send + 'static,
    ) -> Result<(), String> {
        let unknown = || "it has yet to check whether leases have keys in another namespace".to_owned();
        if !self.auth.try_catch_up().await {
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
