//! The checks before a switch. All of them run while the primary still serves, and one response names every failure.

use holdfast_api::client::ClientError;
use holdfast_api::succession::{SuccessionView, SwitchCheck};
use holdfast_api::terminal::printable;
use holdfast_config::StandbyConfig;
use holdfast_error::ServiceError;
use holdfast_runtime::tls::AccessMode;

use super::primary::{Sibling, serving_endpoints, siblings, still_follows};
use super::takeover::was_promoted;
use super::{Problem, Standby};

/// The results so far.
pub(super) struct Checks<'a> {
    ignored: &'a [SwitchCheck],
    passed: Vec<String>,
    failed: Vec<String>,
}

impl<'a> Checks<'a> {
    pub(super) const fn new(ignored: &'a [SwitchCheck]) -> Self {
        Self { ignored, passed: Vec::new(), failed: Vec::new() }
    }

    /// Checks that this standby can be a member.
    pub(super) fn of_own_node(standby: &Standby, config: &StandbyConfig, ignored: &'a [SwitchCheck]) -> Self {
        let mut checks = Self::new(ignored);
        let differs = standby
            .raft
            .is_withdrawn()
            .then_some("its state differs from the primary's, and must be loaded again");
        checks.add("state", differs.map(str::to_owned));

        let is_encrypted = standby.raft.read(|view| view.encryption_key()) != Ok(None);
        let lacks_key = is_encrypted && !standby.data.keys().has_file() && !config.allows_plaintext;
        let why = "the primary is encrypted at rest; give this standby an --encryption-key-file, or --standby-plaintext";
        checks.add("keys", lacks_key.then(|| why.to_owned()));

        checks.add("space", standby.data.space().is_low.then(|| Problem::disk_full().detail));

        checks.add("ports", (standby.bind_ports)().err());
        checks
    }

    /// Adds whether the standby has just caught up with its primary.
    pub(super) fn follows(&mut self, caught_up: Result<(), ServiceError>) {
        let describe = |error| {
            if let ServiceError::NoLeader(why) = error {
                return format!("{why}; if the primary is lost, use --force");
            }
            "the primary has a successor; only if that one is lost, use --force".to_owned()
        };
        self.add("lag", caught_up.err().map(describe));
    }

    /// Adds the primary's response to a dry run of the handover.
    pub(super) fn primary_would_hand_over(
        &mut self,
        standby: &Standby,
        response: Result<SuccessionView, ClientError>,
    ) {
        let primary = match response {
            Ok(primary) => primary,
            Err(error) => return self.add("handover", Some(describe_refusal(&error))),
        };
        self.add("handover", None);
        let own = standby.succession_view();
        if primary.access == AccessMode::Enforced.as_str() && own.access != primary.access {
            let why =
                format!("the primary runs with --access enforced, and this standby with {}", own.access);
            self.add_overridable(SwitchCheck::Access, Some(why));
        }
        if let Some(ca) = primary.client_cas.iter().find(|ca| !own.client_cas.contains(ca)) {
            let why = format!(
                "clients with a certificate from the CA with the SHA-256 {} would lose their locks; add it to the \
                 --client-ca-file of this standby (on Kubernetes, spec.security.clientCA), or remove it from the primary's",
                printable(ca)
            );
            self.add_overridable(SwitchCheck::Access, Some(why));
        }
        let apis = [
            ("etcd", primary.etcd_namespace, own.etcd_namespace),
            ("zookeeper", primary.zookeeper_namespace, own.zookeeper_namespace),
        ];
        let lacking = apis.into_iter().filter_map(|(api, theirs, ours)| {
            let namespace = printable(&theirs.filter(|theirs| Some(theirs) != ours.as_ref())?);
            Some(format!("--{api}-listen with --{api}-namespace {namespace}"))
        });
        let lacking = Vec::from_iter(lacking).join(" and ");
        let why = format!("clients of the primary would lose their API; restart this standby with {lacking}");
        self.add_overridable(SwitchCheck::Apis, (!lacking.is_empty()).then_some(why));
    }

    /// Adds whether this standby's state may begin a cluster without the primary: no other cluster may serve, and no other standby
    /// may have more writes. The caller must hold [`Standby::switching`].
    pub(super) async fn has_no_rival(&mut self, standby: &Standby, config: &StandbyConfig) {
        // In this order, the later of two standbys that switch at once finds the other still switching, or serving.
        let (siblings, is_following) = tokio::join!(siblings(standby, config), still_follows(standby));
        let serving = serving_endpoints(standby, config).await;
        let listed = |is_so: fn(&Sibling) -> bool| {
            let endpoints = siblings.iter().filter(|it| is_so(it)).map(|it| it.endpoint.as_str());
            Some(Vec::from_iter(endpoints).join(" or ")).filter(|list| !list.is_empty())
        };
        // The address of a promoted copy is unknown.
        let lineage = standby.raft.lineage();
        let copy = lineage.succession.successor.as_ref().filter(|named| named.api.is_none());
        let rival = if !serving.is_empty() {
            Some(format!(
                "a cluster still serves at {}; stop it first, or if this standby follows it, switch without --force",
                serving.join(", ")
            ))
        } else if is_following {
            Some(
                "this standby still follows its primary; stop that first, or switch without --force"
                    .to_owned(),
            )
        } else if let Some(copy) = copy {
            Some(format!(
                "the primary has a successor, cluster {}, which this standby cannot ask; stop that first",
                copy.cluster_id
            ))
        } else if was_promoted(standby) {
            Some("a copy of this standby was promoted, which it cannot ask; stop that first".to_owned())
        } else {
            listed(|it| it.is_switching)
                .map(|at| format!("the standby at {at} is in a switch too; use only one"))
        };
        self.add_overridable(SwitchCheck::Primary, rival);
        let describe = |at| format!("the standby at {at} has writes that this one lacks; switch to that one");
        self.add_overridable(SwitchCheck::Newest, listed(|it| it.is_ahead).map(describe));
    }

    /// Adds whether the successor can retire the primary when that returns.
    pub(super) fn may_retire_primary(&mut self, standby: &Standby, config: &StandbyConfig) {
        self.add_overridable(SwitchCheck::Rights, doubt_about_rights(standby, config).map(str::to_owned));
    }

    /// Adds whether this standby can share snapshots with the members of the cluster that it follows.
    pub(super) fn has_key_of_cluster(&mut self, standby: &Standby) {
        let of_cluster = standby.raft.read(|view| view.encryption_key()).ok().flatten();
        if of_cluster != standby.data.keys().first() {
            let why = "members share their files, so this standby needs the same --encryption-key-file as they have";
            self.add("keys", Some(why.to_owned()));
        }
    }

    /// Returns the names of the checks, or else all failures.
    pub(super) fn finish(self) -> Result<Vec<String>, String> {
        if self.failed.is_empty() { Ok(self.passed) } else { Err(self.failed.join("; ")) }
    }

    fn add(&mut self, name: &str, failure: Option<String>) {
        match failure {
            Some(why) => self.failed.push(format!("check `{name}` failed: {why}")),
            None => self.passed.push(format!("{name}: ok")),
        }
    }

    fn add_overridable(&mut self, check: SwitchCheck, failure: Option<String>) {
        let name = check.as_str();
        match failure {
            Some(why) if self.ignored.contains(&check) => {
                self.passed.push(format!("{name}: ignored, although {why}"))
            }
            failure => self.add(name, failure.map(|why| format!("{why} (`--ignore {name}` overrides this)"))),
        }
    }
}

/// Returns why the successor may be unable to retire the primary, unless that has granted the right or asks for none. Blocks briefly.
fn doubt_about_rights(standby: &Standby, config: &StandbyConfig) -> Option<&'static str> {
    if standby.data.standby_marker().is_ok_and(|marker| marker.was_denied) {
        return Some(
            "the primary has rejected this standby's token, so it may serve again when it returns; keep it stopped, or put \
             its admin token into --standby-token-file",
        );
    }
    match standby.raft.lineage().succession.standbys.iter().find(|known| known.node == standby.raft.node_id()) {
        Some(known) if known.right.is_some() => None,
        Some(_) => Some(
            "the token in --standby-token-file lacks the role admin, so the primary may serve again when it returns; keep it \
             stopped, or put its admin token into that file",
        ),
        None => config.has_token.then_some(
            "the primary has not recorded this standby, so only a token can retire it when it \
             returns; keep it stopped, or keep the --standby-* flags of this node, with the token of an administrator",
        ),
    }
}

fn describe_refusal(error: &ClientError) -> String {
    match error {
        _ if error.is_unsupported() => "the primary lacks this call; upgrade it".to_owned(),
        ClientError::Problem(problem) if matches!(problem.status(), 401 | 403) => {
            "the token in --standby-token-file may not retire the primary; give it the role admin, or run \
             `holdfast cluster retire` first"
                .to_owned()
        }
        ClientError::Problem(problem) => printable(problem.detail.trim_end_matches("; nothing was changed")),
        ClientError::Unreachable { .. }
        | ClientError::OutcomeUnknown { .. }
        | ClientError::Protocol { .. }
        | ClientError::InvalidRequest(_) => Problem::of_request(error).detail,
    }
}
