//! Secures a cluster: keeps its certificate, chooses the access mode of the pod template, and replaces an exposed admin
//! token. It runs before the plan, which then rolls out the template like any other.
//!
//! | Module | Job |
//! |---|---|
//! | `goal`, `mode`, `rotation`, `token`, `condition` | Pure decisions. |
//! | `authority`, `client_ca` | The operator's own CAs, for members and for clients. |
//! | `certificates`, `members` | Requests to the API server and to the members. |
//!
//! All state is in the Secrets and the pods, and each Secret changes in one conditional write. The status reports it,
//! and keeps the mode of a resource that names none. A failure here is reported as a guard, and blocks no repair.

mod authority;
mod certificates;
pub(crate) mod client_ca;
mod condition;
pub(crate) mod goal;
mod members;
mod mode;
mod rotation;
mod token;

#[cfg(test)]
mod tests;

use std::time::Duration;

use holdfast_api::access::{AccessMode, AccessStatus};
use holdfast_crds::HoldfastCluster;
use holdfast_crds::cluster::{
    CaRotationStatus, CaRotationStep, SecurityMode, SecurityStatus, TlsSpec, TokenReplacement,
};
use holdfast_crds::names;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Api, Resource, ResourceExt};
use tracing::{debug, info};

use crate::access;
use crate::cluster::build::{self, mode_of};
use crate::cluster::conditions::SECURED;
use crate::cluster::context::ClusterContext;
use crate::cluster::desired::Desired;
use crate::cluster::events::ClusterEvent;
use crate::cluster::observe::Observation;
use crate::cluster::observed::{ObservedPod, Slot};
use crate::cluster::plan::{Blocked, Guard};
use crate::cluster::security::certificates::{Certificates, not_applied};
use crate::cluster::security::mode::ModeInputs;
use crate::cluster::security::rotation::{Rotation, RotationInputs, TlsState};
use crate::cluster::security::token::{AdminTokens, TokenInputs};
use crate::condition::set_condition;
use crate::kubernetes::{failed, post_params};

/// Requeue delay while the operator waits for members, cert-manager or the bindings, none of which it watches.
const POLL: Duration = Duration::from_secs(3);
/// Seconds after which a pod with outdated Secrets is annotated again. Its kubelet may have seen the annotation before
/// the Secret.
const REFRESH_SECONDS: i64 = 10;
/// The CRD's limit for `status.security.caFingerprints`.
const FINGERPRINTS_MAX: usize = 64;

/// The effect of security on the rest of a reconcile.
#[derive(Debug, Default)]
pub(crate) struct SecurityOutcome {
    /// What is not in place. The guard `Securing` clears by itself.
    pub(crate) blocked: Vec<Blocked>,
    /// Why no cluster may be bootstrapped now.
    pub(crate) no_bootstrap: Option<Blocked>,
    /// The longest delay before the next reconcile.
    pub(crate) look_again: Option<Duration>,
}

/// Advances the certificates and the admin token. Sets the mode of the pod template in `desired`, and
/// `status.security` and the `Secured` condition in `observation`.
pub(crate) async fn reconcile(
    context: &ClusterContext,
    cluster: &HoldfastCluster,
    desired: &mut Desired,
    observation: &mut Observation,
    now: Timestamp,
) -> SecurityOutcome {
    let modes = modes_in_use(desired, observation);
    if desired.security.is_none() && modes.iter().all(Option::is_none) {
        observation.observed.status.security = None;
        return Box::pin(of_open(Certificates { kube: &context.kube, desired, now }, observation)).await;
    }
    let mut pass = SecurityPass {
        context,
        cluster,
        desired,
        observation,
        reports: members::reports(observation).await,
        tls: observation.tls.clone(),
        keys: observation.keys.clone(),
        blocked: Vec::new(),
        modes,
        now,
    };
    let (status, state, look_again) = Box::pin(pass.run()).await;
    let SecurityPass { modes, reports, blocked, .. } = pass;
    let certificate = state.as_ref().map(|state| &state.set.certificate);
    let secured = condition::secured(&status, &modes, &reports, certificate, now);
    let secured = condition::with_plaintext(secured, desired, observation);
    desired.set_mode(status.mode);
    let next = &mut observation.observed.status;
    // Otherwise the condition reports the missing keys.
    if observation.observed.has_keys {
        set_condition(&mut next.conditions, SECURED, secured, Some(desired.identity.generation), now);
    }
    next.security = Some(status);
    let no_bootstrap = blocked.first().filter(|_| desired.security.is_some() && state.is_none()).cloned();
    SecurityOutcome { blocked, no_bootstrap, look_again }
}

/// Returns the modes of the pods and the template that serve this cluster, or may do so.
fn modes_in_use(desired: &Desired, observation: &Observation) -> Vec<Option<SecurityMode>> {
    let observed = &observation.observed;
    if goal::is_new(desired, observed) && !desired.storage.adopt_existing {
        return Vec::new();
    }
    // Secured data that was restored or adopted as open has never been served, so its mode can still be corrected.
    let is_refused = |slot: &Slot| {
        observed.status.membership.is_none()
            && observed
                .slots
                .get(slot)
                .and_then(|seen| seen.pod.as_ref())
                .is_some_and(ObservedPod::rejects_settings)
    };
    let pods = observation.pods.iter().map(|(slot, pod)| (mode_of(pod.spec.as_ref()), is_refused(slot)));
    let is_template_refused = !observation.pods.is_empty() && observation.pods.keys().all(is_refused);
    let all = pods.chain(observation.template_mode.map(|mode| (mode, is_template_refused)));
    all.filter(|(mode, is_refused)| mode.is_some() || !is_refused).map(|(mode, _)| mode).collect()
}

/// A TLS Secret without the mark stands for a cluster that was bootstrapped secured. This marks one that was written
/// before the cluster began, while it was still meant to be secured.
async fn of_open(certificates: Certificates<'_>, observation: &Observation) -> SecurityOutcome {
    let desired = certificates.desired;
    let is_founding =
        goal::is_new(desired, &observation.observed) && !desired.is_paused && !desired.is_deleting;
    let is_unmarked = |tls: &&Secret| certificates::is_own(tls, desired) && !certificates::began_open(tls);
    let Some(tls) = observation.tls.as_ref().filter(|_| is_founding).filter(is_unmarked) else {
        return SecurityOutcome::default();
    };
    SecurityOutcome {
        no_bootstrap: certificates.mark_began_open(tls).await.err(),
        ..SecurityOutcome::default()
    }
}

/// One pass over a cluster that is secured, or on its way to or from that.
struct SecurityPass<'a> {
    context: &'a ClusterContext,
    cluster: &'a HoldfastCluster,
    desired: &'a Desired,
    observation: &'a Observation,
    /// The modes of the pods and the template.
    modes: Vec<Option<SecurityMode>>,
    /// The response of each secured pod.
    reports: Vec<Option<AccessStatus>>,
    /// The TLS Secret and the keys Secret, as last read or written.
    tls: Option<Secret>,
    keys: Option<Secret>,
    blocked: Vec<Blocked>,
    now: Timestamp,
}

impl SecurityPass<'_> {
    async fn run(&mut self) -> (SecurityStatus, Option<TlsState>, Option<Duration>) {
        let desired = self.desired;
        let observed = &self.observation.observed;
        let earlier = observed.status.security.clone().unwrap_or_default();
        let goal = desired.goal();
        let is_exposed = self.modes.contains(&None);
        // The TLS Secret outlasts a time in which the cluster is open, so open pods count only before it exists.
        let recorded = self.tls.as_ref().filter(|secret| certificates::is_own(secret, desired));
        let began_open = earlier.began_open || recorded.map_or(is_exposed, certificates::began_open);
        let mut accepted = Vec::new();
        if let Some(spec) = desired.security.as_ref().filter(|_| !desired.is_paused && !desired.is_deleting) {
            let certificate = Box::pin(self.advance_certificate(&spec.tls, began_open)).await;
            self.blocked.extend(certificate.err());
            if let Some(members) =
                self.tls.as_ref().and_then(certificates::state_of).filter(|_| spec.client_certificates)
            {
                let certificates = Certificates { kube: &self.context.kube, desired, now: self.now };
                self.blocked.extend(Box::pin(certificates.advance_client_ca(spec, &members.set)).await.err());
            }
            match Box::pin(self.advance_token(is_exposed)).await {
                Ok(responses) => accepted = responses,
                Err(blocked) => self.blocked.push(blocked),
            }
        }
        let own = self.tls.as_ref().filter(|secret| certificates::is_own(secret, desired));
        let state = own.and_then(certificates::state_of);
        let token = self.keys.as_ref().and_then(AdminTokens::read).and_then(|tokens| tokens.step);

        let is_stopped = self.observation.pods.is_empty()
            && observed.stateful_set.as_ref().is_none_or(|set| set.replicas == 0);
        let is_reachable = state.is_some() && !is_exposed && !is_stopped;
        let may_start_enforcing = goal == Some(SecurityMode::Enforced) && !self.modes.contains(&goal);
        let unwritten = if is_reachable && goal.is_some() && (!earlier.provisioned || may_start_enforcing) {
            Box::pin(access::pending(&self.context.kube, self.cluster)).await
        } else {
            None
        };
        let mode = mode::next(ModeInputs {
            goal,
            existing: if is_stopped && goal.is_some() && state.is_some() && self.blocked.is_empty() {
                &[]
            } else {
                &self.modes
            },
            may_secure: state.is_some() && self.blocked.is_empty() && !desired.is_paused,
            may_enforce: self.all_report(|_| true) && unwritten.is_none(),
            may_open: self.all_report(|report| report.mode == AccessMode::Permissive),
        });
        let serves_tls = mode.is_some() && state.is_some() && !is_exposed;
        let unprovisioned = unwritten.clone().or_else(|| condition::missing_issuer_keys(&self.reports));
        let provisioned = serves_tls && (earlier.provisioned || (is_reachable && unprovisioned.is_none()));
        let waiting = if mode != goal {
            Some(unwritten.unwrap_or_else(|| "every member must first report the mode Permissive".to_owned()))
        } else if !provisioned && goal.is_some() {
            unprovisioned
        } else {
            let is_replacing = goal == Some(SecurityMode::Enforced) && token.is_some();
            is_replacing.then(|| "the admin token is being replaced".to_owned())
        };
        if let Some(reason) = waiting.filter(|_| self.blocked.is_empty() && !desired.is_hibernating) {
            self.blocked.push(Blocked { guard: Guard::Securing, reason });
        }

        let is_behind = Box::pin(self.refresh_pods(state.as_ref(), token, &accepted)).await;
        let overlap_ends = state.as_ref().and_then(|state| state.overlap_end(self.overlap()));
        let rotation = state.as_ref().and_then(|state| state.rotation);
        let look_again = if is_behind || !self.blocked.is_empty() {
            Some(POLL)
        } else {
            let remaining =
                overlap_ends.and_then(|end| Duration::try_from(end.duration_since(self.now)).ok());
            rotation.map(|_| remaining.unwrap_or_default().max(POLL))
        };
        let authorities = state.iter().flat_map(|state| &state.set.authorities).take(FINGERPRINTS_MAX);
        let status = SecurityStatus {
            mode,
            serves_tls,
            began_open,
            provisioned,
            certificate_expiry: state.as_ref().map(|state| Time(state.set.certificate.not_after)),
            ca_fingerprints: authorities.map(|authority| authority.fingerprint.clone()).collect(),
            ca_rotation: rotation.map(|rotation| rotation_status(rotation, overlap_ends)),
            admin_token_replacement: token,
        };
        (status, state, look_again)
    }

    fn overlap(&self) -> SignedDuration {
        let hours = self.desired.security.as_ref().map_or(0, |spec| spec.tls.ca_overlap_hours);
        SignedDuration::from_hours(hours.into())
    }

    /// Whether every replica has a secured pod that responded with a report of this kind.
    fn all_report(&self, holds: impl Fn(&AccessStatus) -> bool) -> bool {
        let replicas = self.observation.observed.stateful_set.as_ref().map_or(0, |set| set.replicas);
        replicas.max(1) as usize <= self.reports.len()
            && self.reports.iter().all(|report| report.as_ref().is_some_and(&holds))
    }

    /// Moves the TLS Secret one step toward what the source offers.
    async fn advance_certificate(&mut self, tls: &TlsSpec, began_open: bool) -> Result<(), Blocked> {
        let certificates = Certificates { kube: &self.context.kube, desired: self.desired, now: self.now };
        let found = self.tls.as_ref();
        certificates.check_own(found)?;
        let offered = certificates.offered(tls).await?;
        let tls_name = &names::tls_name(&self.desired.identity.name, &self.desired.identity.namespace);
        let inputs =
            RotationInputs { members: &self.reports, tls_name, overlap: self.overlap(), now: self.now };
        let current = found.and_then(certificates::state_of);
        let next = rotation::next(current.as_ref(), &offered, inputs);
        if current.as_ref() == Some(&next) && found.is_some_and(certificates::began_open) == began_open {
            return Ok(());
        }
        self.tls = Some(Box::pin(certificates.store(found, &next, began_open)).await?);
        if let Some(note) = current.and_then(|current| describe_change(&current, &next)) {
            self.publish("CertificatesUpdated", note).await;
            if tls.issuer_ref.is_none()
                && let Err(error) = Box::pin(certificates.remove_issued()).await
            {
                debug!(%error, "failed to delete an obsolete Certificate");
            }
        }
        Ok(())
    }

    /// Takes one step in replacing the admin token. Returns which members accept the token that is being added or
    /// removed, unless that has just changed.
    async fn advance_token(&mut self, is_exposed: bool) -> Result<Vec<Option<bool>>, Blocked> {
        let Some(keys) = &self.keys else { return Ok(Vec::new()) };
        let Some(current) = AdminTokens::read(keys) else { return Ok(Vec::new()) };
        if !certificates::is_own(keys, self.desired) || keys.immutable == Some(true) {
            if is_exposed {
                let note = format!(
                    "the admin token has been sent without TLS, and the operator does not manage Secret {}; replace \
                     the token once the cluster is Enforced",
                    keys.name_any()
                );
                self.context.warn(&self.cluster.object_ref(&()), "AdminTokenExposed", note).await;
            }
            return Ok(Vec::new());
        }
        let is_enforced = self.modes.iter().all(|mode| *mode == Some(SecurityMode::Enforced))
            && self.all_report(|report| report.mode == AccessMode::Enforced);
        let accepted = match current.probe.as_deref().filter(|_| is_enforced) {
            Some(token) => members::probe(self.observation, token).await,
            None => Vec::new(),
        };
        let inputs = TokenInputs { is_exposed, is_enforced, accepted: &accepted };
        let next = current.next(inputs, &build::admin_token(rand::random()));
        if next == current {
            return Ok(accepted);
        }
        let secrets: Api<Secret> =
            Api::namespaced(self.context.kube.clone(), &self.desired.identity.namespace);
        let name = keys.name_any();
        let written = secrets.replace(&name, &post_params(), &next.written_to(keys)).await;
        self.keys = Some(written.map_err(failed("update the keys Secret")).map_err(not_applied)?);
        if next.step.is_none() {
            self.publish("AdminTokenReplaced", &format!("replaced the admin token in Secret {name}")).await;
        }
        Ok(Vec::new())
    }

    /// Prompts the kubelets of the responding members that have yet to load a Secret. Returns whether there are any.
    async fn refresh_pods(
        &self,
        state: Option<&TlsState>,
        token: Option<TokenReplacement>,
        accepted: &[Option<bool>],
    ) -> bool {
        if self.desired.is_paused || self.desired.is_deleting {
            return false;
        }
        let must_accept = match token {
            Some(TokenReplacement::Adding) => Some(true),
            Some(TokenReplacement::Removing) => Some(false),
            Some(TokenReplacement::Pending) | None => None,
        };
        let versions =
            [&self.tls, &self.keys].map(|secret| secret.as_ref().and_then(ResourceExt::resource_version));
        let period = self.now.as_second() / REFRESH_SECONDS;
        let version = format!("{}-{period}", versions.map(Option::unwrap_or_default).join("-"));
        let api = Api::namespaced(self.context.kube.clone(), &self.desired.identity.namespace);
        let mut is_any_behind = false;
        for (at, ((_, pod), report)) in members::secured_pods(self.observation).zip(&self.reports).enumerate()
        {
            let is_behind = match report {
                Some(report) => {
                    let lacks_token = must_accept.is_some() && accepted.get(at) != Some(&must_accept);
                    state.is_some_and(|state| !state.set.is_loaded_by(report))
                        || (lacks_token && report.mode == AccessMode::Enforced)
                }
                // It may be unreachable because of the certificate that was just replaced.
                None => self.tls != self.observation.tls,
            };
            if is_behind {
                is_any_behind = true;
                members::refresh(&api, pod, &version).await;
            }
        }
        is_any_behind
    }

    async fn publish(&self, reason: &'static str, note: &str) {
        info!(cluster = self.desired.identity.name, namespace = self.desired.identity.namespace, "{note}");
        let event = ClusterEvent { is_warning: false, reason, note: note.to_owned() };
        self.context.events.publish(&self.cluster.object_ref(&()), None, event).await;
    }
}

fn rotation_status(rotation: Rotation, overlap_ends: Option<Timestamp>) -> CaRotationStatus {
    let step = match rotation {
        Rotation::TrustBoth { .. } => CaRotationStep::TrustBoth,
        Rotation::ServeNew => CaRotationStep::ServeNew,
        Rotation::DropOld => CaRotationStep::DropOld,
    };
    // The API server stores whole seconds.
    let overlap_ends = overlap_ends.and_then(|end| Timestamp::from_second(end.as_second()).ok());
    CaRotationStatus { step, overlap_ends: overlap_ends.map(Time) }
}

/// Describes a change of the TLS Secret for an event.
fn describe_change(before: &TlsState, after: &TlsState) -> Option<&'static str> {
    if before.rotation == after.rotation {
        return (before.set.pair != after.set.pair).then_some("renewed the members' certificate");
    }
    Some(match after.rotation {
        Some(Rotation::TrustBoth { confirmed: None }) => "CA rotation: added the new CA to the trusted ones",
        Some(Rotation::TrustBoth { confirmed: Some(_) }) => {
            "CA rotation: all members trust the new CA; the overlap begins"
        }
        Some(Rotation::ServeNew) => "CA rotation: switched to a certificate from the new CA",
        Some(Rotation::DropOld) => "CA rotation: removed the old CA from the trusted ones",
        None => "CA rotation: finished",
    })
}
