//! Derives the condition `Encrypted`, and the guard against restarts. It is pure.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_api::encryption::{EncryptionState, EncryptionView};
use holdfast_crds::HoldfastClusterStatus;
use jiff::Timestamp;

use crate::cluster::observed::Observed;
use crate::cluster::plan::{Blocked, Decision, Guard, Hold, Plan, Step};
use crate::condition::{ConditionStatus, ConditionValue, set_condition};

/// No object changes when the members make progress.
const POLL_PERIOD: Duration = Duration::from_secs(3);

/// The keys that a new pod would get.
#[derive(Debug)]
pub(super) struct SecretKeys {
    /// Its description in messages.
    pub(super) name: String,
    /// In their order, or the reason why there are none.
    pub(super) fingerprints: Result<Vec<String>, String>,
}

#[derive(Debug)]
pub(crate) struct EncryptionProgress {
    keys_in_use: BTreeSet<String>,
    condition: ConditionValue,
    /// The reason why a member could not start again.
    restart_obstacle: Option<String>,
}

impl EncryptionProgress {
    /// `earlier` are the keys in use of the last status.
    pub(super) fn of(
        view: Result<EncryptionView, String>,
        secret: Option<&SecretKeys>,
        earlier: &[String],
    ) -> Self {
        let in_state = |state: EncryptionState| {
            view.iter().flat_map(|view| &view.members).find(|member| member.state == state)
        };
        let mut keys_in_use: BTreeSet<_> = view.iter().flat_map(|view| view.keys_in_use.clone()).collect();
        if view.is_err() || in_state(EncryptionState::Unreachable).is_some() {
            keys_in_use.extend(earlier.iter().cloned());
        }

        let in_file = in_state(EncryptionState::KeyMissing).map(|member| member.detail.clone());
        // With a Secret that has all keys, a restart is what mends a pod's file.
        let restart_obstacle = secret.map_or(in_file.clone(), |secret| secret.lacks(&keys_in_use));
        let value =
            |status, reason: &'static str, message| ConditionValue { status, reason: reason.into(), message };
        let condition = match (restart_obstacle.clone().or(in_file), view) {
            (Some(message), _) => value(ConditionStatus::False, "KeyMissing", message),
            (None, Err(message)) => value(ConditionStatus::Unknown, "NotObserved", message),
            (None, Ok(view)) => match unfinished(&view, secret) {
                Some((reason, message)) => value(ConditionStatus::False, reason, message),
                None => {
                    let key = view.wanted_key.unwrap_or_default();
                    value(ConditionStatus::True, "Encrypted", format!("all members need only the key {key}"))
                }
            },
        };
        Self { keys_in_use, condition, restart_obstacle }
    }

    pub(crate) fn record(&self, status: &mut HoldfastClusterStatus, generation: i64, now: Timestamp) {
        status.encryption.get_or_insert_default().keys_in_use = self.keys_in_use.iter().cloned().collect();
        set_condition(&mut status.conditions, "Encrypted", self.condition.clone(), Some(generation), now);
    }

    /// Holds back a step that would stop a running member, whose memory may have the last copy of a key. Also returns the guard to
    /// report if the plan does not have it.
    pub(crate) fn guard(&self, mut plan: Plan, observed: &Observed) -> (Plan, Option<Blocked>) {
        if self.condition.status == ConditionStatus::False {
            plan.look_again = plan.look_again.min(POLL_PERIOD);
        }
        let Some(reason) = self.restart_obstacle.clone() else { return (plan, None) };
        let blocked = Blocked { guard: Guard::EncryptionKeyMissing, reason };
        let stops_member = match &plan.decision {
            Decision::Step(Step::DeletePod { slot, .. }) => observed
                .slots
                .get(slot)
                .and_then(|seen| seen.pod.as_ref())
                .is_some_and(|pod| pod.waiting_reason.is_none() && !pod.is_pending),
            Decision::Step(step) => {
                matches!(step, Step::SetReplicas { to: 0, .. } | Step::TransferLeader { .. })
            }
            Decision::Hold(_) | Decision::Done => false,
        };
        if !stops_member {
            return (plan, Some(blocked));
        }
        plan.decision = Decision::Hold(Hold { next: "stop a member".to_owned(), reasons: vec![blocked] });
        (plan, None)
    }
}

impl SecretKeys {
    /// Describes why a member that needs these keys could not start with this Secret.
    fn lacks(&self, needed: &BTreeSet<String>) -> Option<String> {
        let name = &self.name;
        match &self.fingerprints {
            Err(error) => Some(format!("{name} is unusable: {error}")),
            Ok(present) => {
                let missing = needed.iter().find(|key| !present.contains(key))?;
                Some(format!("{name} lacks the encryption key {missing}, which the data needs; put it back"))
            }
        }
    }
}

/// Returns the reason and the message, unless all members need only the first key.
fn unfinished(view: &EncryptionView, secret: Option<&SecretKeys>) -> Option<(&'static str, String)> {
    let first = secret.and_then(|secret| secret.fingerprints.as_ref().ok()?.first());
    if let Some(first) = first.filter(|first| Some(*first) != view.wanted_key.as_ref()) {
        return Some(("Pending", format!("the key {first} has not reached the members yet")));
    }
    if view.complete {
        return None;
    }
    let member = view.unfinished().into_iter().next();
    let is_converting = member.is_some_and(|member| member.state == EncryptionState::Converting);
    let message =
        member.map_or_else(|| "the member knows no others".to_owned(), |member| member.detail.clone());
    Some((if is_converting { "Converting" } else { "Pending" }, message))
}

#[cfg(test)]
mod tests {
    use holdfast_api::encryption::EncryptionView;
    use serde_json::json;

    use super::{EncryptionProgress, SecretKeys};
    use crate::cluster::observed::Slot;
    use crate::cluster::plan::{Decision, DeletionWay, Guard, PodReason, Step, plan};
    use crate::fixtures::{at, desired, observed};

    /// The view of a cluster that wants the key `a`, and whose second member is in this state.
    fn view(state: &str, in_use: &[&str]) -> Result<EncryptionView, String> {
        let member = |state: &str| json!({"id": "0000000000000001", "name": "n", "state": state, "detail": state, "keys": [], "needed_keys": [], "plaintext": false});
        let members = [member("encrypted"), member(state)];
        let view = json!({"wanted_key": "a", "complete": state == "encrypted", "keys_in_use": in_use, "members": members});
        serde_json::from_value(view).map_err(|error| error.to_string())
    }

    fn secret(keys: &[&str]) -> SecretKeys {
        let fingerprints = keys.iter().map(ToString::to_string).collect();
        SecretKeys {
            name: "s".to_owned(),
            fingerprints: if keys.is_empty() { Err("gone".to_owned()) } else { Ok(fingerprints) },
        }
    }

    #[test]
    fn the_condition_is_true_only_for_the_first_key_of_the_secret() {
        let silent = || Err("no member responds".to_owned());
        for (view, keys, reason, in_use, blocks) in [
            (view("encrypted", &["a"]), Some(&["a", "b"][..]), "Encrypted", "a", false),
            (view("encrypted", &["a"]), None, "Encrypted", "a", false),
            (view("encrypted", &["a"]), Some(&["c", "a"]), "Pending", "a", false),
            (view("converting", &["a", "b"]), Some(&["a", "b"]), "Converting", "ab", false),
            (view("unreachable", &["a"]), Some(&["a", "b"]), "Pending", "ab", false),
            (view("unreachable", &["a"]), Some(&["a"]), "KeyMissing", "ab", true),
            (view("encrypted", &["a"]), Some(&["c"]), "KeyMissing", "a", true),
            (view("encrypted", &["a"]), Some(&[]), "KeyMissing", "a", true),
            (view("key-missing", &["a"]), Some(&["a"]), "KeyMissing", "a", false),
            (view("key-missing", &["a"]), None, "KeyMissing", "a", true),
            (silent(), Some(&["a", "b"]), "NotObserved", "b", false),
            (silent(), Some(&["c"]), "KeyMissing", "b", true),
        ] {
            let progress = EncryptionProgress::of(view, keys.map(secret).as_ref(), &["b".to_owned()]);
            let found: String = progress.keys_in_use.iter().cloned().collect();
            assert_eq!(
                (&*progress.condition.reason, &*found, progress.restart_obstacle.is_some()),
                (reason, in_use, blocks),
                "{progress:?}"
            );
        }
    }

    #[test]
    fn a_missing_key_keeps_running_members_but_not_one_that_fails_to_start() {
        let desired = desired(|_| {});
        let mut observed = observed(&desired, 3);
        let mut restart = plan(&desired, &observed, at(10_000));
        restart.decision = Decision::Step(Step::DeletePod {
            slot: Slot(2),
            pod_uid: "p2".to_owned(),
            way: DeletionWay::Evict,
            reason: PodReason::Outdated,
        });
        let progress = EncryptionProgress::of(view("encrypted", &["a"]), Some(&secret(&["c"])), &[]);

        let Decision::Hold(hold) = progress.guard(restart.clone(), &observed).0.decision else {
            panic!("it restarts")
        };
        assert_eq!(hold.reasons[0].guard, Guard::EncryptionKeyMissing);

        let failing = observed.slots.get_mut(&Slot(2)).unwrap().pod.as_mut().unwrap();
        failing.waiting_reason = Some("CrashLoopBackOff".to_owned());
        assert_eq!(progress.guard(restart.clone(), &observed).0.decision, restart.decision);
    }
}
