//! Connections to the clusters. Each has a client, and caches its cluster's history ID and recent
//! unavailability.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::ErrorCode;
use holdfast_api::client::{Answer, Client, ClientError, ProtocolError, WatchError};
use holdfast_api::config::{ConfigItem, ConfigList};
use holdfast_api::query::{ListQuery, WatchQuery};
use holdfast_crds::cluster::SecurityStatus;
use holdfast_crds::{HoldfastCluster, names};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt};
use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

use crate::cluster::security::goal;
use crate::config::decide::{KeyObservation, StoreState, StoredValue, TypedValue};
use crate::kubernetes::failed;
use crate::members::{ServiceClientError, security_status, serves_tls, service_client};

/// Deadline of a call with all its retries. It outlasts an election.
const CALL_DEADLINE: Duration = Duration::from_secs(8);
/// Timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a cluster counts as unavailable after a failed read. Otherwise each of its keys would wait for
/// the same deadline in turn, and delay the keys of other clusters.
const UNAVAILABLE_TTL: Duration = Duration::from_secs(5);
/// How long a client of pod addresses is used, while a cluster has both open and secured pods.
const POD_ADDRESSES_TTL: Duration = Duration::from_secs(2);

/// The connections to all clusters.
#[derive(Debug, Default)]
pub(super) struct StoreConnections {
    /// By namespace and name of the `HoldfastCluster`.
    known: Mutex<BTreeMap<(String, String), Arc<StoreConnection>>>,
}

/// The connection to one cluster.
#[derive(Debug)]
pub(super) struct StoreConnection {
    /// The UID of the `HoldfastCluster`. A recreated resource of the same name has a different admin token.
    pub(super) cluster_uid: String,
    pub(super) client: Client,
    /// The `status.security` for which the client was created. It determines the URLs and the CAs.
    security: Option<SecurityStatus>,
    /// The version of the Secret with the admin token, from before the client read it.
    keys_version: Option<String>,
    /// Cancelled when either changes, so that no watch resumes with this client.
    pub(super) outdated: CancellationToken,
    created: Instant,
    known: Mutex<ConnectionCache>,
}

/// State that is kept between calls.
#[derive(Debug, Default)]
struct ConnectionCache {
    /// The cluster ID of the last response, and that cluster's history ID. A restore changes both.
    history: Option<(String, String)>,
    /// The time until which the cluster counts as unavailable, and the cause.
    unavailable: Option<(Instant, String)>,
}

impl StoreConnections {
    /// Returns the connection to a cluster, creating it if necessary.
    pub(super) async fn get(
        &self,
        kube: &kube::Client,
        cluster: &HoldfastCluster,
    ) -> Result<Arc<StoreConnection>, ServiceClientError> {
        let key = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let cluster_uid = cluster.uid().unwrap_or_default();
        let secrets: Api<Secret> = Api::namespaced(kube.clone(), &key.0);
        let keys = secrets
            .get_metadata_opt(&names::keys_secret(&key.1))
            .await
            .map_err(failed("read the keys Secret"))?;
        let keys_version = keys.and_then(|keys| keys.metadata.resource_version);
        self.drop_outdated(cluster);
        self.drop_if(&key, |connection| connection.keys_version != keys_version);
        let known = self.lock().get(&key).cloned();
        let is_open = goal::is_open(cluster) && security_status(cluster).is_none();
        if let Some(connection) = &known
            && (is_open || serves_tls(cluster) || connection.created.elapsed() < POD_ADDRESSES_TTL)
        {
            return Ok(Arc::clone(connection));
        }
        let client = service_client(kube, cluster).await?;
        let client = client.with_deadline(CALL_DEADLINE).with_attempt_timeout(ATTEMPT_TIMEOUT);
        let security = security_status(cluster).cloned();
        let mut known = self.lock();
        // The watches of a connection that this one replaces must end on a later change too.
        let outdated = known.get(&key).map(|earlier| earlier.outdated.clone()).unwrap_or_default();
        let connection = StoreConnection {
            cluster_uid,
            client,
            security,
            keys_version,
            outdated,
            created: Instant::now(),
            known: Mutex::default(),
        };
        let connection = Arc::new(connection);
        known.insert(key, Arc::clone(&connection));
        Ok(connection)
    }

    /// Drops the connection to a cluster, and ends its watches, if it was created for another state of the cluster.
    pub(super) fn drop_outdated(&self, cluster: &HoldfastCluster) {
        let key = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        self.drop_if(&key, |connection| {
            cluster.uid().unwrap_or_default() != connection.cluster_uid
                || security_status(cluster) != connection.security.as_ref()
        });
    }

    /// Drops the connection to a deleted cluster.
    pub(super) fn forget(&self, namespace: &str, cluster: &str) {
        self.drop_if(&(namespace.to_owned(), cluster.to_owned()), |_| true);
    }

    fn drop_if(&self, key: &(String, String), is_outdated: impl FnOnce(&StoreConnection) -> bool) {
        let mut known = self.lock();
        if let Some(connection) = known.get(key).filter(|connection| is_outdated(connection)) {
            connection.outdated.cancel();
            known.remove(key);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(String, String), Arc<StoreConnection>>> {
        self.known.lock()
    }
}

impl StoreConnection {
    /// Reads a key, unless the cluster was unavailable a moment ago.
    pub(super) async fn observe(&self, namespace: &str, key: &str) -> StoreState {
        let unavailable = self.lock().unavailable.clone();
        if let Some((until, why)) = unavailable
            && Instant::now() < until
        {
            return StoreState::Unavailable(why);
        }
        match self.read(namespace, key).await {
            Ok(observed) => StoreState::Observed(observed),
            Err(error) => match RequestFailure::of(&error) {
                RequestFailure::Stale(why) | RequestFailure::Unavailable(why) => {
                    self.lock().unavailable = Some((Instant::now() + UNAVAILABLE_TTL, why.clone()));
                    StoreState::Unavailable(why)
                }
                RequestFailure::NoNamespace => StoreState::NoNamespace,
                RequestFailure::Refused(why) => StoreState::Refused(why),
            },
        }
    }

    /// Marks a key as secret, unless a mark covers it. No mark is ever removed, because the history keeps the value.
    pub(super) async fn mark_secret(&self, namespace: &str, key: &str) -> Result<(), ClientError> {
        if !self.client.secret_prefixes(namespace).await?.value.cover(key) {
            self.client.mark_secret(namespace, key, true).await?;
        }
        Ok(())
    }

    /// Reads a key together with the matching history ID and store revision.
    async fn read(&self, namespace: &str, key: &str) -> Result<KeyObservation, ClientError> {
        let mut asked = None;
        loop {
            let Answer { value: list, cluster_id, .. } =
                self.client.list_config(namespace, &query_for(key)).await?;
            let cluster_id = cluster_id.unwrap_or_default();
            let known = self.lock().history.clone();
            // The history ID belongs to this response if the same cluster responded before and after it was
            // read.
            let ids = known.into_iter().chain(asked.take()).find(|(id, _)| *id == cluster_id);
            if let Some((_, history)) = &ids {
                let observed = KeyObservation {
                    history: history.clone(),
                    revision: list.revision,
                    found: stored_value(list, key),
                };
                self.lock().history = ids;
                return Ok(observed);
            }
            asked = Some((cluster_id, self.history(namespace, key).await?));
        }
    }

    /// Reads the store's history ID. Only watch events carry it, and every watch starts with an event.
    async fn history(&self, namespace: &str, key: &str) -> Result<String, ClientError> {
        let query = WatchQuery { prefix: vec![key.to_owned()], ..WatchQuery::default() };
        let mut events = self.client.watch_config(namespace, &query);
        loop {
            events.next().await.map_err(into_client_error)?;
            if let Some(position) = events.position() {
                return Ok(format!("{:x}", position.history_id));
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionCache> {
        self.known.lock()
    }
}

/// Builds a list query that returns a key with its metadata. A key sorts first among those that start with
/// it.
fn query_for(key: &str) -> ListQuery {
    ListQuery { prefix: Some(key.to_owned()), limit: Some(1), values: true, ..ListQuery::default() }
}

fn stored_value(list: ConfigList, key: &str) -> Option<StoredValue> {
    let first = list.items.into_iter().next().filter(|item| item.key == key)?;
    let ConfigItem { value, content_type, mod_revision: revision, managed_by, .. } = first;
    Some(StoredValue {
        value: TypedValue { bytes: value.unwrap_or_default(), content_type },
        revision,
        managed_by,
    })
}

/// Converts the error of a watch that ended before its first event.
fn into_client_error(error: WatchError) -> ClientError {
    match error {
        WatchError::Compacted(problem) | WatchError::HistoryChanged(problem) | WatchError::Gone(problem) => {
            ClientError::Problem(problem)
        }
        WatchError::Failed(error) => error,
        // Only a session watch ends that way.
        WatchError::Ended => ClientError::Protocol { status: 200, detail: ProtocolError::State },
    }
}

/// Classification of a failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RequestFailure {
    /// The key changed concurrently, or the outcome of the write is unknown. The next reconcile reads it
    /// again.
    Stale(String),
    /// The cluster is temporarily unavailable.
    Unavailable(String),
    /// The Holdfast namespace does not exist.
    NoNamespace,
    /// The cluster rejects the request, and a retry would not help.
    Refused(String),
}

impl RequestFailure {
    pub(super) fn of(error: &ClientError) -> Self {
        let why = error.to_string();
        let code = error.code();
        if code == Some(ErrorCode::NamespaceNotFound) {
            return Self::NoNamespace;
        }
        // A reused idempotency key belongs to an earlier write of another value over the same revision, whose
        // outcome is known by now.
        if code == Some(ErrorCode::RevisionMismatch) || code == Some(ErrorCode::IdempotencyKeyReused) {
            return Self::Stale(why);
        }
        // The members get a new admin token later than the operator.
        if code.map(ErrorCode::status) == Some(401) {
            return Self::Unavailable(why);
        }
        match error {
            ClientError::OutcomeUnknown { .. } => Self::Stale(why),
            ClientError::Problem(problem) if problem.retryable => Self::Unavailable(why),
            // The response is not from Holdfast, but for example from a proxy without a backend.
            ClientError::Unreachable { .. } | ClientError::Protocol { .. } => Self::Unavailable(why),
            ClientError::Problem(_) | ClientError::InvalidRequest(_) => Self::Refused(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, RequestFailure, SecurityStatus, StoreConnections, stored_value};
    use crate::fixtures::api_server::ApiServer;
    use crate::fixtures::cluster;
    use holdfast_api::client::{AttemptError, ClientError, InvalidRequest};
    use holdfast_api::config::{ConfigItem, ConfigList};
    use holdfast_api::{ErrorCode, Problem};

    #[test]
    fn a_longer_key_with_the_same_prefix_does_not_match() {
        let list = |key: &str| ConfigList {
            items: vec![ConfigItem {
                key: key.to_owned(),
                value: Some(b"red".to_vec()),
                content_type: "text/plain".to_owned(),
                create_revision: 1,
                mod_revision: 7,
                version: 2,
                session: None,
                managed_by: None,
            }],
            revision: 9,
            next_cursor: None,
        };
        assert_eq!(stored_value(list("app/color"), "app/color").map(|found| found.revision), Some(7));
        assert_eq!(stored_value(list("app/colors"), "app/color"), None);
    }

    #[tokio::test]
    async fn a_connection_is_kept_until_the_clusters_security_changes() {
        let kube = ApiServer::with([]).client();
        let connections = StoreConnections::default();
        let mut cluster = cluster(|_| {});
        let first = connections.get(&kube, &cluster).await.unwrap();
        assert!(Arc::ptr_eq(&first, &connections.get(&kube, &cluster).await.unwrap()));
        cluster.status.get_or_insert_default().security =
            Some(SecurityStatus { serves_tls: true, ..SecurityStatus::default() });
        connections.drop_outdated(&cluster);
        assert!(first.outdated.is_cancelled());
        assert!(
            connections.get(&kube, &cluster).await.is_err(),
            "without a CA there is no client, not a plain one"
        );
    }

    #[tokio::test]
    async fn a_connection_and_its_watches_end_when_the_admin_token_changes() {
        let keys = |version| serde_json::json!({ "metadata": { "resourceVersion": version } });
        let server = ApiServer::with([("secrets/prod-keys", keys("1"))]);
        let connections = StoreConnections::default();
        let first = connections.get(&server.client(), &cluster(|_| {})).await.unwrap();
        server.edit(|objects| drop(objects.insert("secrets/prod-keys".to_owned(), keys("2"))));
        let second = connections.get(&server.client(), &cluster(|_| {})).await.unwrap();
        assert!(first.outdated.is_cancelled() && !second.outdated.is_cancelled());
    }

    #[test]
    fn client_errors_are_classified() {
        let failure = |code| RequestFailure::of(&ClientError::from(Problem::new(code, "why")));
        assert_eq!(failure(ErrorCode::NamespaceNotFound), RequestFailure::NoNamespace);
        for code in [ErrorCode::RevisionMismatch, ErrorCode::IdempotencyKeyReused] {
            assert!(matches!(failure(code), RequestFailure::Stale(_)), "{code}");
        }
        for code in [ErrorCode::NoLeader, ErrorCode::Overloaded, ErrorCode::ShuttingDown] {
            assert!(matches!(failure(code), RequestFailure::Unavailable(_)), "{code}");
        }
        for code in
            [ErrorCode::TooLarge, ErrorCode::InvalidName, ErrorCode::Forbidden, ErrorCode::DiskReserve]
        {
            assert!(matches!(failure(code), RequestFailure::Refused(_)), "{code}");
        }
        let lost = ClientError::OutcomeUnknown { attempts: 2, last: AttemptError::NoTime };
        assert!(matches!(RequestFailure::of(&lost), RequestFailure::Stale(_)));
        let silent = ClientError::Unreachable { attempts: 2, last: AttemptError::NoTime };
        assert!(matches!(RequestFailure::of(&silent), RequestFailure::Unavailable(_)));
        let path = ClientError::InvalidRequest(InvalidRequest::Path);
        assert!(matches!(RequestFailure::of(&path), RequestFailure::Refused(_)));
    }
}
