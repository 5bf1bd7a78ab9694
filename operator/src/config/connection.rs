//! The way to the stores: a client for each cluster, what is known of its past, and for how long it has been silent.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use holdfast_api::ErrorCode;
use holdfast_api::client::{Answer, Client, ClientError, ProtocolError, WatchError};
use holdfast_api::config::{ConfigItem, ConfigList};
use holdfast_api::query::{ListQuery, WatchQuery};
use holdfast_crds::HoldfastCluster;
use kube::ResourceExt;

use crate::config::decide::{KeyObservation, StoreState, StoredValue, TypedValue};
use crate::members::{ServiceClientError, service_client};

/// How long a call may take with all its attempts: an election fits in.
const CALL_DEADLINE: Duration = Duration::from_secs(8);
/// How long one attempt may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// For how long one value's failure to reach a cluster speaks for all others. They would wait for the same deadline, one after
/// the other, and keep those of other clusters waiting.
const UNAVAILABLE_TTL: Duration = Duration::from_secs(5);

/// The links to all clusters.
#[derive(Debug, Default)]
pub(super) struct StoreConnections {
    /// By namespace and name of the `HoldfastCluster`.
    known: Mutex<BTreeMap<(String, String), Arc<StoreConnection>>>,
}

/// The link to one cluster.
#[derive(Debug)]
pub(super) struct StoreConnection {
    /// The uid of its resource: another one of the same name has other keys.
    pub(super) cluster_uid: String,
    pub(super) client: Client,
    known: Mutex<ConnectionCache>,
}

/// What one call leaves for the next.
#[derive(Debug, Default)]
struct ConnectionCache {
    /// The id of the Holdfast cluster that answered, and that of its past: a restore changes both.
    history: Option<(String, String)>,
    /// Until when it counts as silent, and why.
    unavailable: Option<(Instant, String)>,
}

impl StoreConnections {
    /// The link to a cluster.
    ///
    /// # Errors
    /// [`ServiceClientError`] when there can be none.
    pub(super) async fn get(
        &self,
        kube: &kube::Client,
        cluster: &HoldfastCluster,
    ) -> Result<Arc<StoreConnection>, ServiceClientError> {
        let key = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let cluster_uid = cluster.uid().unwrap_or_default();
        let known = self.lock().get(&key).cloned();
        if let Some(connection) = known
            && connection.cluster_uid == cluster_uid
        {
            return Ok(connection);
        }
        let client = service_client(kube, cluster).await?;
        let client = client.with_deadline(CALL_DEADLINE).with_attempt_timeout(ATTEMPT_TIMEOUT);
        let connection = Arc::new(StoreConnection { cluster_uid, client, known: Mutex::default() });
        self.lock().insert(key, Arc::clone(&connection));
        Ok(connection)
    }

    /// Forgets a cluster that is no more.
    pub(super) fn forget(&self, namespace: &str, cluster: &str) {
        self.lock().remove(&(namespace.to_owned(), cluster.to_owned()));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(String, String), Arc<StoreConnection>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StoreConnection {
    /// Looks at a key.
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

    /// The key, the store's past and its revision, all of one moment.
    async fn read(&self, namespace: &str, key: &str) -> Result<KeyObservation, ClientError> {
        let mut asked = None;
        loop {
            let Answer { value: list, cluster_id, .. } =
                self.client.list_config(namespace, &query_for(key)).await?;
            let cluster_id = cluster_id.unwrap_or_default();
            let known = self.lock().history.clone();
            // The past belongs to this answer when the same cluster answered before it was asked for and after.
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

    /// The past of the store. Only events name it, and each stream of them begins with one.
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
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Asks for a key with everything about it: of all keys that begin with it, it is the first.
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

/// What ended a stream of events before its first one.
fn into_client_error(error: WatchError) -> ClientError {
    match error {
        WatchError::Compacted(problem) | WatchError::HistoryChanged(problem) | WatchError::Gone(problem) => {
            ClientError::Problem(problem)
        }
        WatchError::Failed(error) => error,
        // Only sessions end.
        WatchError::Ended => ClientError::Protocol { status: 200, detail: ProtocolError::State },
    }
}

/// What a call that failed means for a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RequestFailure {
    /// Somebody changed the key meanwhile, or nobody knows whether the write was carried out: the next look tells.
    Stale(String),
    /// The cluster does not answer at the moment.
    Unavailable(String),
    /// The cluster has no such namespace.
    NoNamespace,
    /// It does not take the request, today or tomorrow.
    Refused(String),
}

impl RequestFailure {
    pub(super) fn of(error: &ClientError) -> Self {
        let (why, code) = (error.to_string(), error.code());
        if code == Some(ErrorCode::NamespaceNotFound) {
            return Self::NoNamespace;
        }
        // A key that was used before belongs to a write of the same version with another value: its outcome is known by now.
        if code == Some(ErrorCode::RevisionMismatch) || code == Some(ErrorCode::IdempotencyKeyReused) {
            return Self::Stale(why);
        }
        match error {
            ClientError::OutcomeUnknown { .. } => Self::Stale(why),
            ClientError::Problem(problem) if problem.retryable => Self::Unavailable(why),
            // Something else than the service answers, such as a proxy that has no backend.
            ClientError::Unreachable { .. } | ClientError::Protocol { .. } => Self::Unavailable(why),
            ClientError::Problem(_) | ClientError::InvalidRequest(_) => Self::Refused(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{RequestFailure, stored_value};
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
