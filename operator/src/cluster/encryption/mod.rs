//! Follows encryption at rest. The members change their key by themselves, so the operator only reports the progress, and stops no
//! member that could not start again.

mod assess;

use std::time::Duration;

use holdfast_api::encryption::EncryptionView;
use holdfast_crds::config::KeyRef;
use holdfast_runtime::keys::KeyRing;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;

pub(super) use self::assess::EncryptionProgress;
use self::assess::SecretKeys;
use crate::cluster::desired::Desired;
use crate::cluster::observe::Observation;
use crate::kubernetes::{CallError, failed};

/// A member polls the others for a second at most.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads the Secret and the members' keys, if the cluster has `spec.encryption`.
pub(super) async fn observe(
    kube: &kube::Client,
    desired: &Desired,
    observation: &Observation,
) -> Result<Option<EncryptionProgress>, CallError> {
    let Some(spec) = desired.pods.encryption.as_ref().filter(|_| !desired.is_deleting) else {
        return Ok(None);
    };
    let secret = match &spec.secret_ref {
        Some(reference) => Some(read_secret(kube, &desired.identity.namespace, reference).await?),
        None => None,
    };
    let view = Box::pin(query(observation)).await;
    let earlier = observation.observed.status.encryption.as_ref().map(|status| status.keys_in_use.as_slice());
    Ok(Some(EncryptionProgress::of(view, secret.as_ref(), earlier.unwrap_or_default())))
}

/// Removes the reports about a `spec.encryption` that was withdrawn before any member used a key.
pub(super) fn forget(desired: &Desired, status: &mut holdfast_crds::HoldfastClusterStatus) {
    if desired.pods.encryption.is_none() {
        status.encryption = None;
        status.conditions.retain(|condition| condition.type_ != "Encrypted");
    }
}

/// A change of the Secret reaches running pods only after a minute, but a new pod at once.
async fn read_secret(
    kube: &kube::Client,
    namespace: &str,
    reference: &KeyRef,
) -> Result<SecretKeys, CallError> {
    let KeyRef { name, key } = reference;
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), namespace);
    let secret = secrets.get_opt(name).await.map_err(failed("read the encryption Secret"))?;
    let parse = || {
        let data = secret.ok_or("the Secret does not exist")?.data.unwrap_or_default();
        let bytes = data.get(key).ok_or("the Secret has no such key")?;
        let text = holdfast_api::text::read(&bytes.0[..], holdfast_api::text::SECRET_BYTES_MAX);
        let keys = text.map_err(|error| error.to_string())?.parse::<KeyRing>();
        keys.map(|keys| keys.fingerprints()).map_err(|error| error.to_string())
    };
    Ok(SecretKeys { name: format!("key {key} of Secret {name}"), fingerprints: parse() })
}

/// Asks the leader, or else any member. Returns the reason if that fails.
async fn query(observation: &Observation) -> Result<EncryptionView, String> {
    let observed = &observation.observed;
    let members = observed.slots.values().filter_map(|slot| {
        let answer = slot.answer.as_ref()?;
        let view = &answer.cluster;
        let is_member = answer.standby.is_some()
            || (view.cluster_id.is_some() && view.cluster_id == observed.status.cluster_id);
        Some((view.leader == Some(view.node_id), slot.pod.as_ref()?.ip.as_deref().filter(|_| is_member)?))
    });
    let (_, address) = members.max().ok_or("no member responds")?;
    let client = observation.members.client(address).map_err(|error| error.to_string())?;
    let view = client.with_deadline(STATUS_TIMEOUT).cluster_encryption().await;
    view.map(|view| view.value).map_err(|error| error.to_string())
}
