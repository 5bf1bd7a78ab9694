//! Compares the flags that must be the same on all members.
//!
//! Two members that serve different namespaces would each grant the same lock, so a node serves an API only once it has compared
//! that flag. Other differences make requests fail on some members, and are only reported. Apply
//! also refuses a second namespace, which covers the members that cannot reach each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::cluster::MemberProblem;
use holdfast_config::NodeConfig;
use holdfast_core::NodeId;
use holdfast_core::access::Requester;
use holdfast_runtime::scheduling::next_tick;
use serde::{Deserialize, Serialize};

use super::Api;
use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation};
use crate::service::status::api_id;
use crate::service::{Result, Service};

/// The time between two comparisons: before the first result, while there is a problem, and otherwise.
const FIRST_PERIOD: Duration = Duration::from_millis(100);
const PROBLEM_PERIOD: Duration = Duration::from_secs(1);
const USUAL_PERIOD: Duration = Duration::from_secs(5);
/// The time that a member has to respond.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1);
/// The start of the keys `warning NUMBER CAUSE`. No flag has it.
const WARNING: &str = "warning ";

/// The report of one member. Its keys are texts, so that later versions can add some.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(in crate::service) struct Settings {
    /// The values of the flags that are in effect, and the member's [warnings](WARNING).
    flags: BTreeMap<String, String>,
    /// The APIs whose namespace it has agreed on.
    served: BTreeSet<String>,
    /// For an API that serves no client, the reason, unless that follows from the replicated state.
    pub(super) refusals: BTreeMap<String, String>,
}

impl Settings {
    pub(super) fn namespace(&self, api: Api) -> Option<&str> {
        self.flags.get(api.flag()).map(String::as_str)
    }

    fn warnings(&self, node: NodeId) -> impl Iterator<Item = MemberProblem> {
        self.flags.iter().filter_map(move |(key, detail)| {
            let (_, cause) = key.strip_prefix(WARNING)?.split_once(' ')?;
            Some(MemberProblem::new(api_id(node), cause.to_owned(), detail.clone()))
        })
    }

    fn serves(&self, api: Api) -> bool {
        self.served.contains(api.cause())
    }
}

/// Returns the report of any member.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct GetSettings;

impl Operation for GetSettings {
    type Output = Settings;
    const NEEDS_LEADER: bool = false;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::ReadOnly, Lane::Admin)
    }

    async fn execute(&self, member: &Service, _: &Requester) -> Result<Settings> {
        let mut settings = member.own_settings();
        for (number, (cause, detail)) in member.own_warnings().into_iter().enumerate() {
            settings.flags.insert(format!("{WARNING}{number} {cause}"), detail);
        }
        Ok(settings)
    }
}

fn flags_of(config: &NodeConfig) -> BTreeMap<String, String> {
    let mut flags = BTreeMap::new();
    let mut add = |flag: &str, value: &dyn ToString| flags.insert(flag.to_owned(), value.to_string());
    let list = |items: BTreeSet<String>| Vec::from_iter(items).join(",");
    if let Some(etcd) = &config.etcd {
        add(Api::Etcd.flag(), &etcd.namespace);
        add("--etcd-max-txn-ops", &etcd.txn_ops_max);
        add("--etcd-max-request-bytes", &etcd.write_bytes_max);
    }
    if let Some(zookeeper) = &config.zookeeper {
        add(Api::Zookeeper.flag(), &zookeeper.namespace);
        add("--zookeeper-max-request-bytes", &zookeeper.frame_bytes_max);
        add("--zookeeper-allow-plaintext", &zookeeper.allows_plaintext);
    }
    if config.access.mode.is_secure() {
        let clients = config.access.jwt.clients.iter().map(|(issuer, client)| format!("{issuer}={client}"));
        add("--oidc-clients", &list(clients.collect()));
        add("--jwt-lifetime-hours", &config.access.jwt.lifetime_hours);
        add("--kubernetes-audience", &config.access.kubernetes.as_ref().map_or("", |found| &found.audience));
    }
    if let Some(kubernetes) = &config.access.kubernetes {
        add("--kubernetes-issuers", &list(kubernetes.other_issuers.iter().cloned().collect()));
        add("--kubernetes-issuer-discovery", &kubernetes.issuer_discovery);
        add("--outage-grace-hours", &(kubernetes.outage_grace.as_secs() / 3_600));
    }
    flags
}

/// Returns a member whose namespace keeps this node from serving its own. The namespace that is being served stays. If none is,
/// it takes a majority of the members that have the API.
fn rival<'a>(api: Api, own: &Settings, others: &'a BTreeMap<NodeId, Settings>) -> Option<(NodeId, &'a str)> {
    let (alike, differing): (Vec<_>, Vec<_>) = others
        .iter()
        .filter(|(_, other)| other.namespace(api).is_some())
        .partition(|(_, other)| other.namespace(api) == own.namespace(api));
    let prevails =
        own.serves(api) || alike.iter().any(|(_, other)| other.serves(api)) || differing.len() <= alike.len();
    let (node, other) = differing.into_iter().find(|(_, other)| other.serves(api) || !prevails)?;
    Some((*node, other.namespace(api)?))
}

impl Service {
    pub(super) fn own_settings(&self) -> Settings {
        let known = self.apis.0.borrow();
        let mut settings = Settings { flags: flags_of(&self.config), ..Settings::default() };
        for api in Api::ALL {
            let mut refusal = known.setup_failures.get(&api);
            match known.agreements.get(&api) {
                Some(Ok(())) => drop(settings.served.insert(api.cause().to_owned())),
                Some(Err(reason)) => refusal = Some(reason),
                None => {}
            }
            settings.refusals.extend(refusal.map(|reason| (api.cause().to_owned(), reason.clone())));
        }
        settings
    }

    /// Returns a problem for each flag in which another member differs from this node.
    pub(in crate::service) fn setting_problems(&self) -> Vec<MemberProblem> {
        let own = flags_of(&self.config);
        let mut problems = Vec::new();
        for (node, other) in &self.apis.0.borrow().members {
            for (flag, value) in &other.flags {
                if let Some(own) = own.get(flag).filter(|own| *own != value) {
                    let detail = format!("has {flag} {value:?}, but {} has {own:?}", self.config.name);
                    problems.push(MemberProblem::new(api_id(*node), "settings".to_owned(), detail));
                }
            }
        }
        problems
    }

    /// Returns the warnings of all members.
    pub(in crate::service) fn member_warnings(&self) -> Vec<MemberProblem> {
        let own = self.own_warnings().into_iter();
        let mut all = Vec::from_iter(
            own.map(|(cause, detail)| MemberProblem::new(api_id(self.node_id), cause.to_owned(), detail)),
        );
        all.extend(self.apis.0.borrow().members.iter().flat_map(|(node, other)| other.warnings(*node)));
        all
    }

    /// Compares the settings periodically, and logs each problem when it begins. Runs for the life of the node.
    pub(crate) async fn compare_settings(self: Arc<Self>) {
        let mut logged = Vec::new();
        let mut has_compared = false;
        loop {
            self.raft.wait_for_leadership(|status| status.leader.is_some()).await;
            has_compared |= Box::pin(self.compare_once()).await;
            let mut problems = self.api_problems();
            problems.retain(|problem| problem.id == api_id(self.node_id));
            problems.extend(self.setting_problems());
            for MemberProblem { id, cause, detail, .. } in
                problems.iter().filter(|found| !logged.contains(*found))
            {
                tracing::warn!(cause, "member {id} {detail}");
            }
            logged = problems;
            let has_refusals = self.apis.0.borrow().members.values().any(|other| !other.refusals.is_empty());
            let period = match (has_compared, has_refusals || !logged.is_empty()) {
                (false, _) => FIRST_PERIOD,
                (true, true) => PROBLEM_PERIOD,
                (true, false) => USUAL_PERIOD,
            };
            tokio::time::sleep_until(next_tick(period)).await;
        }
    }

    /// Asks the other members, and decides which APIs to serve. Returns `false` if this node may be isolated.
    async fn compare_once(self: &Arc<Self>) -> bool {
        let status = self.raft.status();
        let members = &status.membership.members;
        let calls = members.keys().filter(|node| **node != self.node_id).map(|node| async move {
            let settings = tokio::time::timeout(SETTINGS_TIMEOUT, self.call_member(*node, &GetSettings));
            Some((*node, settings.await.ok()?.ok()?))
        });
        let responses: BTreeMap<_, _> = join_all(calls).await.into_iter().flatten().collect();
        let has_leader =
            status.leading.is_some() || status.leader.is_some_and(|leader| responses.contains_key(&leader));
        // A node that joins does not know all members before it finds itself among them.
        let is_informed = has_leader && members.contains_key(&self.node_id);
        let own = self.own_settings();
        self.apis.0.send_modify(|known| {
            known.members.extend(responses);
            known.members.retain(|node, _| members.contains_key(node));
        });
        for api in Api::ALL.into_iter().filter(|api| is_informed && own.namespace(*api).is_some()) {
            let mut refusal = rival(api, &own, &self.apis.0.borrow().members).map(|(node, namespace)| {
                let name = &members[&node].name;
                format!("the member {name} has {} {namespace}; give all members the same", api.flag())
            });
            if api == Api::Etcd && refusal.is_none() {
                let serves_it =
                    |other: &Settings| other.serves(api) && other.namespace(api) == own.namespace(api);
                let is_served = self.apis.0.borrow().members.values().any(serves_it);
                refusal = self.take_etcd_namespace(is_served).await.err();
            }
            let ends_sessions = api == Api::Zookeeper && refusal.is_some();
            self.apis.0.send_modify(|known| drop(known.agreements.insert(api, refusal.map_or(Ok(()), Err))));
            if ends_sessions {
                self.tree_feed.close_all();
            }
        }
        is_informed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a member's namespace, in upper case if it serves it. The first is this node.
    fn may_serve(members: &str) -> bool {
        let mut settings = members.chars().map(|letter| Settings {
            flags: letter
                .is_alphabetic()
                .then(|| (Api::Etcd.flag().to_owned(), letter.to_lowercase().to_string()))
                .into_iter()
                .collect(),
            served: letter.is_uppercase().then(|| "etcd".to_owned()).into_iter().collect(),
            refusals: BTreeMap::new(),
        });
        let own = settings.next().unwrap();
        let others = (1..).map(|id| NodeId::new(id).unwrap()).zip(settings).collect();
        rival(Api::Etcd, &own, &others).is_none()
    }

    #[test]
    fn the_served_namespace_stays_and_otherwise_a_majority_decides() {
        for members in ["a", "a--", "aaa", "aab", "Abb", "aAbbb"] {
            assert!(may_serve(members), "{members}");
        }
        for members in ["ab-", "abb", "abc", "aaB", "AB", "aAB"] {
            assert!(!may_serve(members), "{members}");
        }
    }
}
