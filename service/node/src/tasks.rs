//! The tasks that run beside the requests: on every node, on every member, and on the leader.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::{Command, HistoryCommand};
use holdfast_core::limits::CONVERT_ROWS_MAX;
use holdfast_peer::PeerPool;
use holdfast_raft::Handle;
use holdfast_restore::new_history_id;
use holdfast_succession::forget_old_leases;
use tokio::task::JoinSet;

use crate::service::Service;

/// The pause between two attempts to initialize a store.
const INITIALIZE_PAUSE: Duration = Duration::from_millis(100);

/// Starts tasks that use the service.
struct Spawner<'a> {
    service: &'a Arc<Service>,
    tasks: &'a mut JoinSet<()>,
}

impl Spawner<'_> {
    /// Starts a task for the life of the node.
    fn always<F: Future<Output = ()> + Send + 'static>(&mut self, task: fn(Arc<Service>) -> F) {
        self.tasks.spawn(boxed(task(Arc::clone(self.service))));
    }

    /// Starts a job for each time that the node leads. See [`Handle::while_leading`].
    fn while_leading<F: Future<Output = ()> + Send + 'static>(&mut self, job: fn(Arc<Service>) -> F) {
        let service = Arc::clone(self.service);
        self.tasks.spawn(boxed(async move {
            service.raft.while_leading(|_| boxed(job(Arc::clone(&service)))).await
        }));
    }
}

/// Erases the type of a task, so that Tokio's code for it is compiled once.
fn boxed(task: impl Future<Output = ()> + Send + 'static) -> futures_util::future::BoxFuture<'static, ()> {
    Box::pin(task)
}

/// Starts all of them.
pub(crate) fn start(service: &Arc<Service>, tasks: &mut JoinSet<()>) {
    let mut spawn = Spawner { service, tasks };
    spawn.always(|node| node.feed.clone().wake());
    spawn.always(|node| async move { node.rollouts.wake_consumers().await });
    spawn.always(|node| node.raft.clone().manage_space());
    spawn.always(|node| node.raft.clone().scrub_after_erasures());
    spawn.always(Service::audit_key_changes);
    spawn.always(|node| node.raft.clone().manage_encryption());
    spawn.always(|node| node.raft.clone().bound_log(node.config.raft));
    spawn.always(|node| node.raft.clone().run_integrity_scan());
    spawn.always(crate::service::warnings::run);
    if service.raft.is_standby() { spawn.always(run_standby) } else { start_on_member(spawn) }
}

/// Follows the primary, and runs the tasks of a member once the node is one.
async fn run_standby(service: Arc<Service>) {
    let mut tasks = JoinSet::new();
    tasks.spawn(boxed(Arc::clone(&service.standby).follow()));
    service.raft.wait_until_member().await;
    start_on_member(Spawner { service: &service, tasks: &mut tasks });
    while tasks.join_next().await.is_some() {}
}

/// Starts the tasks that lead, or contact other members.
fn start_on_member(mut spawn: Spawner<'_>) {
    spawn.always(Service::compare_settings);
    spawn.always(Service::advertise_etcd);
    spawn.always(Service::create_tree);
    spawn.always(Service::outwait_old_members);
    spawn.always(|node| async move { node.rivals.retire_predecessors().await });
    spawn.always(|node| async move { node.standby.follow_successor().await });
    spawn.always(|node| node.raft.clone().finish_joint_changes());
    spawn.always(|node| forget_removed(node.raft.clone(), node.peers.clone()));
    spawn.always(|node| node.raft.clone().follow_addresses(node.config.member()));
    spawn.always(|node| node.raft.clone().run_consistency_check(node.peers.clone()));
    spawn.always(|node| node.raft.clone().avoid_leading_while_withdrawn());

    spawn.while_leading(initialize_store);
    spawn.while_leading(|node| async move { node.raft.rise_to_floor().await });
    spawn.while_leading(|node| async move { node.raft.transfer_on_bad_disk().await });
    spawn.while_leading(|node| async move { node.leases.expire(&node.raft).await });
    spawn.while_leading(|node| async move { node.waits.close_expired().await });
    spawn.while_leading(Service::withdraw_unconfirmed);
    spawn.while_leading(Service::compact_periodically);
    spawn.while_leading(Service::convert_history);
    spawn.while_leading(Service::delete_containers);
    spawn.while_leading(|node| async move { node.rollouts.drive().await });
    spawn.while_leading(|node| Arc::clone(&node.auth).fetch_keys());
    spawn.while_leading(|node| async move { forget_old_leases(&node.raft).await });
}

/// Closes the connections to nodes that are no longer members. Runs for the life of the node.
async fn forget_removed(handle: Handle, peers: PeerPool) {
    let mut status = handle.watch_status();
    let mut seen = None;
    loop {
        let now = Arc::clone(&status.borrow_and_update());
        if seen.as_ref() != Some(&now.membership.log_id) {
            peers.retain(|node| now.membership.members.contains_key(&node));
            seen = Some(now.membership.log_id.clone());
        }
        if status.changed().await.is_err() {
            return;
        }
    }
}

/// Proposes the identity of a new store.
async fn initialize_store(service: Arc<Service>) {
    let Service { raft, config, .. } = &*service;
    while raft.read(|view| Ok(view.meta()?.is_founded())) == Ok(false) {
        let Some((cluster_id, leader)) = raft.cluster_id().zip(raft.status().leading) else { return };
        service.rollouts.founded_by(leader);
        let command =
            Command::Found { cluster_id, history_id: new_history_id(), settings: config.bootstrap.clone() };
        if let Err(error) = Box::pin(raft.found(command, config.level_max)).await {
            tracing::debug!(%error, "failed to initialize the store; retrying");
            tokio::time::sleep(INITIALIZE_PAUSE).await;
        } else if raft.read(|view| view.is_conversion_due()) == Ok(true) {
            // A new store has no history to convert. If this fails, `convert_history` finds that out later.
            let _ = raft
                .propose(Command::History(HistoryCommand::Convert { rows: CONVERT_ROWS_MAX }), None)
                .await;
        }
    }
}
