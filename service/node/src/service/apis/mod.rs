//! Whether the etcd and ZooKeeper ports can serve clients. Their clients rarely show a reason, so the log and the health do.

mod etcd_namespace;
mod settings;

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_api::cluster::MemberProblem;
use holdfast_core::{NamespaceName, NodeId};
use tokio::sync::watch;

pub(super) use self::settings::GetSettings;
use self::settings::Settings;
use crate::service::status::api_id;
use crate::service::{Result, Service, ServiceError};

/// The time for which a request waits for the first comparison of the settings.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(4);

/// An API that presents one namespace in the protocol of another system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Api {
    Etcd,
    Zookeeper,
}

impl Api {
    const ALL: [Self; 2] = [Self::Etcd, Self::Zookeeper];

    /// Returns the cause of its problems in the cluster's status.
    const fn cause(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Zookeeper => "zookeeper",
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Zookeeper => "ZooKeeper",
        }
    }

    const fn flag(self) -> &'static str {
        match self {
            Self::Etcd => "--etcd-namespace",
            Self::Zookeeper => "--zookeeper-namespace",
        }
    }
}

/// A node's view of the APIs of all members.
#[derive(Debug, Default)]
pub(crate) struct Apis(watch::Sender<Knowledge>);

#[derive(Debug, Default)]
struct Knowledge {
    /// Whether this node may serve its namespace, or why not. It is absent before the first comparison.
    agreements: BTreeMap<Api, std::result::Result<(), String>>,
    /// The reason why the first log entry of an API was refused.
    setup_failures: BTreeMap<Api, String>,
    /// The last response of each other member. That of a silent one stays, because it may still serve clients.
    members: BTreeMap<NodeId, Settings>,
}

impl Service {
    /// Returns whether this node may serve its namespace of an API, or why not. `None` means that it does not know yet.
    pub fn agreement(&self, api: Api) -> Option<std::result::Result<(), String>> {
        // A standby is no member, and takes no write.
        if self.raft.is_standby() {
            return Some(Ok(()));
        }
        self.apis.0.borrow().agreements.get(&api).cloned()
    }

    /// Checks that no other member serves another namespace.
    pub async fn check_agreement(&self, api: Api) -> Result<()> {
        if self.agreement(api).is_none() {
            let compared = self.wait_for_knowledge(|known| known.agreements.contains_key(&api));
            // The error follows below.
            let _ = Box::pin(tokio::time::timeout(COMPARISON_TIMEOUT, compared)).await;
        }
        let unknown = || Err("this node has not reached a leader since its start".to_owned());
        self.agreement(api).unwrap_or_else(unknown).map_err(ServiceError::NoLeader)
    }

    pub(super) async fn wait_for_agreement(&self, api: Api) {
        self.wait_for_knowledge(|known| known.agreements.get(&api) == Some(&Ok(()))).await;
    }

    async fn wait_for_knowledge(&self, holds: impl FnMut(&Knowledge) -> bool) {
        // The channel cannot close, because this service has its sender.
        drop(self.apis.0.subscribe().wait_for(holds).await);
    }

    pub(super) fn set_setup_failure(&self, api: Api, reason: Option<String>) {
        self.apis.0.send_if_modified(|known| {
            let before = known.setup_failures.remove(&api);
            if let Some(reason) = reason {
                if before.as_ref() != Some(&reason) {
                    tracing::warn!(reason, "the {} API is not available yet", api.name());
                }
                known.setup_failures.insert(api, reason);
            }
            false
        });
    }

    /// Returns what, in the replicated state, keeps all clients of an API from using a namespace.
    pub fn namespace_obstacle(&self, api: Api, namespace: &NamespaceName) -> Option<String> {
        let obstacle = self.raft.read(|view| {
            Ok(match (api, view.is_tree_open(namespace)?) {
                (Api::Etcd, Some(_)) => Some("it holds a ZooKeeper tree".to_owned()),
                (Api::Etcd, None) if self.is_etcd_ready() && view.namespace(namespace)?.is_none() => {
                    Some(format!("it does not exist; run `holdfast namespace create {namespace}`"))
                }
                (Api::Zookeeper, Some(false)) => Some(
                    "an import is unfinished; unless it still runs, repeat `holdfast zookeeper import`"
                        .to_owned(),
                ),
                (Api::Zookeeper, Some(true)) => view.other_tree_in_use(namespace)?.map(|other| {
                    format!(
                        "the tree in the namespace {other} still has sessions, which may hold the same locks"
                    )
                }),
                (Api::Etcd | Api::Zookeeper, None) => None,
            })
        });
        obstacle.ok()?
    }

    /// Returns a problem for each port of a member that refuses all clients.
    pub(super) fn api_problems(&self) -> Vec<MemberProblem> {
        let mut members = self.apis.0.borrow().members.clone();
        members.insert(self.node_id, self.own_settings());
        let mut problems = Vec::new();
        for (node, settings) in members {
            for api in Api::ALL {
                let Some(namespace) = settings.namespace(api).and_then(|name| NamespaceName::new(name).ok())
                else {
                    continue;
                };
                let reported = settings.refusals.get(api.cause()).cloned();
                if let Some(reason) = reported.or_else(|| self.namespace_obstacle(api, &namespace)) {
                    let detail =
                        format!("serves no {} clients from the namespace {namespace}: {reason}", api.name());
                    let mut problem = MemberProblem::new(api_id(node), api.cause().to_owned(), detail);
                    problem.namespace = Some(namespace.to_string());
                    problems.push(problem);
                }
            }
        }
        problems
    }
}
