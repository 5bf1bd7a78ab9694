//! Reads the desired value from the resource, a ConfigMap or a Secret, and watches those sources.

use std::fmt::Debug;
use std::future::ready;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use holdfast_crds::HoldfastConfig;
use holdfast_crds::config::{KeyRef, ValueSource};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::PartialObjectMeta;
use kube::core::NamespaceResourceScope;
use kube::runtime::controller::{ReconcileRequest, trigger_with};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;

use crate::config::GuardedConfig;
use crate::config::decide::{SyncProblem, SyncReason, TypedValue};
use crate::config::status::is_moved;
use crate::controller::scoped_api;
use crate::kubernetes::{CallError, failed, is_forbidden};

/// The server stores a value as `OCTETS` if it has no media type, or `FORM`, the default of `curl -d`.
const OCTETS: &str = "application/octet-stream";
const FORM: &str = "application/x-www-form-urlencoded";

/// Result of reading a value: the outer error is a failed request, the inner one a missing or invalid source.
type ValueLookup<T> = Result<Result<T, SyncProblem>, CallError>;

/// Reads the desired value of a resource.
///
/// # Errors
/// [`CallError`] if a request to the API server fails. A missing value is a [`SyncProblem`].
pub(super) async fn wanted(kube: &kube::Client, config: &HoldfastConfig) -> ValueLookup<TypedValue> {
    if is_moved(config) {
        let why = "clusterRef, namespace and key are immutable; revert them, or create a new HoldfastConfig";
        return Ok(Err(invalid(why)));
    }
    let spec = &config.spec;
    let source = match (&spec.value, &spec.value_from) {
        (Some(text), None) => {
            let value =
                TypedValue { bytes: text.clone().into_bytes(), content_type: as_stored(&spec.content_type) };
            return Ok(Ok(value));
        }
        (None, Some(source)) => source,
        (Some(_), Some(_)) | (None, None) => {
            return Ok(Err(invalid("set exactly one of value and valueFrom")));
        }
    };
    let namespace = config.namespace().unwrap_or_default();
    let found = match (&source.config_map_key_ref, &source.secret_key_ref) {
        (Some(at), None) => read(kube, &namespace, at, of_config_map).await?,
        (None, Some(at)) => read(kube, &namespace, at, of_secret).await?,
        (Some(_), Some(_)) | (None, None) => {
            Err(invalid("set exactly one of configMapKeyRef and secretKeyRef"))
        }
    };
    Ok(found.map(|bytes| TypedValue { bytes, content_type: as_stored(&spec.content_type) }))
}

fn invalid(why: &str) -> SyncProblem {
    SyncProblem::new(SyncReason::InvalidSpec, why)
}

/// Normalizes a media type as the server does. Any other spelling would never compare as in sync.
fn as_stored(content_type: &str) -> String {
    let trimmed = content_type.trim();
    if trimmed.is_empty() || trimmed.eq_ignore_ascii_case(FORM) {
        OCTETS.to_owned()
    } else {
        trimmed.to_owned()
    }
}

async fn read<K>(
    kube: &kube::Client,
    namespace: &str,
    at: &KeyRef,
    take: fn(&K, &str) -> Option<Vec<u8>>,
) -> ValueLookup<Vec<u8>>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
{
    let KeyRef { name, key } = at;
    let kind = K::kind(&()).into_owned();
    let why = match Api::<K>::namespaced(kube.clone(), namespace).get_opt(name).await {
        Ok(Some(object)) => match take(&object, key) {
            Some(bytes) => return Ok(Ok(bytes)),
            None => format!("{kind} {name} has no key {key}"),
        },
        Ok(None) => format!("{kind} {name} does not exist in this namespace"),
        Err(error) if is_forbidden(&error) => format!("the operator has no permission to read {kind} {name}"),
        Err(error) => return Err(failed("read the ConfigMap or Secret in valueFrom")(error)),
    };
    Ok(Err(SyncProblem::new(SyncReason::SourceMissing, why)))
}

fn of_config_map(object: &ConfigMap, key: &str) -> Option<Vec<u8>> {
    let text = object.data.as_ref().and_then(|data| data.get(key)).map(|text| text.clone().into_bytes());
    text.or_else(|| Some(object.binary_data.as_ref()?.get(key)?.0.clone()))
}

fn of_secret(object: &Secret, key: &str) -> Option<Vec<u8>> {
    Some(object.data.as_ref()?.get(key)?.0.clone())
}

/// Triggers a reconcile of each resource whose ConfigMap changes.
pub(super) fn config_maps(
    kube: &kube::Client,
    scope: Option<&str>,
    objects: Store<GuardedConfig>,
) -> BoxStream<'static, Result<ReconcileRequest<GuardedConfig>, watcher::Error>> {
    changes::<ConfigMap>(kube, scope, objects, |source| source.config_map_key_ref.as_ref())
}

/// Triggers a reconcile of each resource whose Secret changes.
pub(super) fn secrets(
    kube: &kube::Client,
    scope: Option<&str>,
    objects: Store<GuardedConfig>,
) -> BoxStream<'static, Result<ReconcileRequest<GuardedConfig>, watcher::Error>> {
    changes::<Secret>(kube, scope, objects, |source| source.secret_key_ref.as_ref())
}

/// Watches the metadata of all objects of a kind. The stream ends if that is forbidden; the periodic requeue
/// then picks up their changes.
fn changes<K>(
    kube: &kube::Client,
    scope: Option<&str>,
    objects: Store<GuardedConfig>,
    refers: fn(&ValueSource) -> Option<&KeyRef>,
) -> BoxStream<'static, Result<ReconcileRequest<GuardedConfig>, watcher::Error>>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + DeserializeOwned
        + Debug
        + Send
        + 'static,
{
    let api: Api<PartialObjectMeta<K>> = scoped_api(kube, scope);
    let touched = watcher(api, watcher::Config::default()).default_backoff().touched_objects();
    let touched = touched.take_while(|touched| ready(may_watch::<K, _>(touched)));
    let users = move |source: PartialObjectMeta<K>| users(&objects, &source, refers);
    trigger_with::<_, GuardedConfig, _, _>(touched, users).boxed()
}

fn may_watch<K: Resource<DynamicType = ()>, T>(touched: &Result<T, watcher::Error>) -> bool {
    let Err(watcher::Error::InitialListFailed(error)) = touched else { return true };
    let is_allowed = !is_forbidden(error);
    if !is_allowed {
        let kind = K::kind(&());
        tracing::info!(%kind, "no permission to watch valueFrom sources; polling them once a minute");
    }
    is_allowed
}

/// Returns the resources that read their value from `source`.
fn users(
    objects: &Store<GuardedConfig>,
    source: &impl Resource,
    refers: fn(&ValueSource) -> Option<&KeyRef>,
) -> Vec<ObjectRef<GuardedConfig>> {
    let name = source.name_any();
    let namespace = source.namespace();
    let uses = |object: &GuardedConfig| {
        let spec = object.0.as_ref().ok().map(|config| &config.spec);
        let at = spec.and_then(|spec| spec.value_from.as_ref()).and_then(refers);
        object.namespace() == namespace && at.is_some_and(|at| at.name == name)
    };
    objects.state_filter(uses).iter().map(|object| ObjectRef::from_obj(object.as_ref())).collect()
}

#[cfg(test)]
mod tests {
    use super::{as_stored, of_config_map, wanted};
    use crate::config::decide::{SyncReason, SyncState, SyncedVersion};
    use crate::config::decide_test::resource;
    use crate::config::status::{next, target};
    use crate::fixtures::api_server::ApiServer;
    use jiff::Timestamp;
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::ConfigMap;

    #[tokio::test]
    async fn changing_the_key_after_a_write_is_an_invalid_spec() {
        let kube = ApiServer::with([]).client();
        let mut config = resource("color", "red");
        let synced = SyncState::Synced(SyncedVersion { history: "1f".to_owned(), revision: 7 });
        config.status = Some(next(&config, &synced, None, Timestamp::UNIX_EPOCH));
        assert!(wanted(&kube, &config).await.unwrap().is_ok());

        config.spec.key = "shape".to_owned();
        let rejected = wanted(&kube, &config).await.unwrap().unwrap_err();
        assert_eq!(rejected.reason, SyncReason::InvalidSpec);
        assert_eq!(target(&config).key, "color", "it is deleted there with the resource");
    }

    #[test]
    fn a_media_type_is_normalized_as_the_server_stores_it() {
        assert_eq!(as_stored(" text/plain; charset=utf-8 "), "text/plain; charset=utf-8");
        for nothing in ["", " ", "application/x-www-form-urlencoded"] {
            assert_eq!(as_stored(nothing), "application/octet-stream", "{nothing:?}");
        }
    }

    #[test]
    fn a_config_map_holds_text_and_bytes() {
        let object = ConfigMap {
            data: Some([("text".to_owned(), "ö".to_owned())].into()),
            binary_data: Some([("bytes".to_owned(), ByteString(vec![0xff]))].into()),
            ..ConfigMap::default()
        };
        assert_eq!(of_config_map(&object, "text"), Some("ö".as_bytes().to_vec()));
        assert_eq!(of_config_map(&object, "bytes"), Some(vec![0xff]));
        assert_eq!(of_config_map(&object, "none"), None);
    }
}
