//! The operations behind ZooKeeper's API that need no session.

mod audit;
mod session;

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::{
    Command, ImportStep, Rejection, Success, TreeAction, TreeCommand, ZnodeAccess, ZnodeOp, ZnodeRead,
    ZnodeView,
};
use holdfast_core::znode::flags;
use holdfast_core::{ConfigKey, NamespaceName, Revision};
use holdfast_runtime::scheduling::next_tick;
use serde::{Deserialize, Serialize};

pub use self::session::TreeSession;
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::write::{Propose, QUEUED_CLAIM_DELAY_MAX};
use crate::service::{Api, Caller, Query, Result, Revised, Service, ServiceError};

/// The pause between two attempts to create the tree.
const CREATE_PAUSE: Duration = Duration::from_millis(250);
/// The interval at which the leader looks for containers and TTL nodes that are due, and that of a node without the API.
const CONTAINER_PERIOD: Duration = Duration::from_millis(200);
const IDLE_CONTAINER_PERIOD: Duration = Duration::from_secs(1);
/// The flags with which lock recipes create their znodes.
const LOCK_FLAGS: i32 = flags::EPHEMERAL | flags::SEQUENTIAL;

fn command(namespace: &NamespaceName, action: TreeAction) -> Command {
    Command::Tree(TreeCommand { namespace: namespace.clone(), unix_ms: 0, action })
}

/// This node's view of a tree and of the cluster.
#[derive(Debug)]
#[non_exhaustive]
pub struct TreeStatus {
    pub is_leader: bool,
    pub is_voter: bool,
    pub voters: usize,
    /// On the leader, the other voters that respond to it.
    pub synced_followers: usize,
    pub znodes: u64,
    pub bytes: u64,
    pub connections: usize,
    pub watches: usize,
}

impl Service {
    /// Returns whether this node has a tree that accepts sessions, if it has one at all.
    pub fn is_tree_open(&self, namespace: &NamespaceName) -> Option<bool> {
        self.raft.read(|view| view.is_tree_open(namespace)).ok()?
    }

    /// Returns the status of a tree, to any valid credential.
    pub async fn tree_status(
        &self,
        caller: &Caller,
        namespace: &NamespaceName,
    ) -> Result<Revised<TreeStatus>> {
        let audited = self.authorize(caller, AccessRequest::Own("zookeeper-status")).await?;
        audited.finish(self.public_tree_status(namespace))
    }

    /// Returns the status of a tree without a check. The metrics of the ops port reveal as much.
    pub fn public_tree_status(&self, namespace: &NamespaceName) -> Result<Revised<TreeStatus>> {
        let status = self.raft.status();
        let [connections, watches] = self.tree_feed.counts();
        let voters = status.membership.members.keys().copied().filter(|id| status.membership.is_voter(*id));
        let silence_max = self.raft.contact_timeout();
        let is_in_contact =
            |id: &_| matches!(status.last_acked.get(id), Some(Some(at)) if at.elapsed() < silence_max);
        self.read_state(None, |state| {
            let usage = state.view.namespace_usage(namespace)?.unwrap_or_default();
            Ok(TreeStatus {
                is_leader: status.leading.is_some(),
                is_voter: status.membership.is_voter(self.node_id),
                voters: voters.clone().count(),
                synced_followers: voters.filter(|id| *id != self.node_id && is_in_contact(id)).count(),
                znodes: usage.keys,
                bytes: usage.bytes,
                connections,
                watches,
            })
        })
    }

    /// On the leader, dates a command. One that only joins the queue of a busy lock waits to share a commit, because a commit
    /// of its own would delay the holder's release.
    pub(super) async fn prepare_tree_command(&self, command: &mut TreeCommand) {
        if let TreeAction::Write { requests, .. } = &command.action
            && let [ops] = &requests[..]
            && let [ZnodeOp::Create { path, flags: LOCK_FLAGS, .. }] = &ops[..]
            && let Some((parent, _)) = path.rsplit_once('/')
            && let Ok(Ok(ZnodeView { stat, .. })) = self.raft.read(|view| {
                let mut budget = usize::MAX;
                view.read_znode(&command.namespace, &ZnodeAccess::SERVER, ZnodeRead::Stat, parent, &mut budget)
            })
            // Unlike a registry that fills up, a lock has lost more children than it has.
            && (2..stat.cversion / 3).contains(&stat.num_children)
        {
            self.raft.wait_for_next_proposal(QUEUED_CLAIM_DELAY_MAX).await;
        }
        // The time travels in the entry, so that all replicas store the same one.
        command.unix_ms = jiff::Timestamp::now().as_millisecond();
    }

    /// Runs a step of an import, and returns the revision that identifies the import.
    pub async fn import_znodes(
        &self,
        caller: &Caller,
        namespace: &NamespaceName,
        step: ImportStep,
    ) -> Result<Revised<Revision>> {
        loop {
            let write = Propose::new(command(namespace, TreeAction::Import(step.clone())), None);
            let Revised { value, revision } = self.write(caller, write).await?;
            let Success::Import { import, more } = value else {
                return Err(ServiceError::unexpected(&value));
            };
            if !more {
                return Ok(Revised { value: import, revision });
            }
        }
    }

    /// Creates the tree of this node's listener. If it exists, this corrects its clock, which stood still while the cluster did.
    pub(crate) async fn create_tree(self: Arc<Self>) {
        let Some(config) = &self.config.zookeeper else { return };
        let write = Propose::new(command(&config.namespace, TreeAction::Create), None);
        loop {
            // A tree cannot be deleted, so a mistaken flag must not create one.
            self.wait_for_agreement(Api::Zookeeper).await;
            self.raft.wait_for_leadership(|status| status.leader.is_some()).await;
            let creating = async {
                // With the keys of a tree, the cluster would no longer count as new.
                if self.config.etcd.is_some() {
                    self.adopt_etcd_defaults().await?;
                }
                self.propose_own(&write).await
            };
            let reason = match Box::pin(creating).await {
                Ok(_) => return self.set_setup_failure(Api::Zookeeper, None),
                Err(ServiceError::Cluster(_, why)) => why,
                Err(ServiceError::Rejected(why)) if *why != Rejection::NotFounded => {
                    if let Rejection::Tree(why) = *why { why.to_string() } else { format!("{why:?}") }
                }
                Err(_) => {
                    tokio::time::sleep(CREATE_PAUSE).await;
                    continue;
                }
            };
            self.set_setup_failure(Api::Zookeeper, Some(reason));
            tokio::time::sleep(8 * CREATE_PAUSE).await;
        }
    }

    /// Deletes containers and TTL nodes, whether or not this node has a listener. A job of the leader.
    pub(crate) async fn delete_containers(self: Arc<Self>) {
        let period = if self.config.zookeeper.is_some() { CONTAINER_PERIOD } else { IDLE_CONTAINER_PERIOD };
        loop {
            tokio::time::sleep_until(next_tick(period)).await;
            let mut pacer = holdfast_raft::Pacer::new(&self.raft);
            while let Ok(Some(tree)) =
                self.raft.read(|view| view.tree_with_due_containers(self.raft.log_time()))
                && Box::pin(
                    self.propose_own(&Propose::new(command(&tree, TreeAction::DeleteContainers), None)),
                )
                .await
                .is_ok()
            {
                pacer.pause(&self.raft).await;
            }
        }
    }
}

/// Reads the Stat and the ACL of a key, if it is a znode. The ACL has no hashes of passwords.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetZnode(pub NamespaceName, pub ConfigKey);

impl Query for GetZnode {
    type Output = Option<ZnodeView>;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Key(&self.0, &self.1)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Option<ZnodeView>> {
        let mut found = state
            .view
            .read_znode(&self.0, &ZnodeAccess::SERVER, ZnodeRead::Acl, self.1.as_str(), &mut { usize::MAX })?
            .ok();
        found
            .iter_mut()
            .flat_map(|znode| &mut znode.acl)
            .for_each(|entry| entry.identity.id = entry.identity.user().to_owned());
        Ok(found)
    }
}
