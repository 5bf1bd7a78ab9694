//! Reads a cluster's policy, and makes it equal to a plan.

use holdfast_api::ErrorCode;
use holdfast_api::access::{Binding, Issuer, Quota, Role};
use holdfast_api::client::{Client, ClientError};
use holdfast_api::query::ListQuery;

use crate::access::plan::{PolicyPlan, RecordGroup};
use crate::access::records::{Origin, Policy, PolicyKind, PolicyRecord, RecordKey};

/// A failed change of the policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum WriteError {
    /// This record cannot be written, but others may.
    #[error("{0}")]
    Rejected(String),
    /// The cluster accepts no changes now.
    #[error("{0}")]
    Unavailable(String),
}

impl From<ClientError> for WriteError {
    fn from(error: ClientError) -> Self {
        let status = error.code().map(ErrorCode::status);
        // A full policy or too many namespaces is 429, which the client has retried until its deadline.
        if matches!(status, Some(400 | 409 | 413 | 422 | 429))
            || matches!(error, ClientError::InvalidRequest(_))
        {
            Self::Rejected(error.to_string())
        } else {
            Self::Unavailable(error.to_string())
        }
    }
}

/// The operations that change a policy.
pub(super) trait PolicyWriter {
    async fn put(&mut self, record: &PolicyRecord) -> Result<(), WriteError>;
    /// Succeeds if the record does not exist.
    async fn delete(&mut self, key: &RecordKey) -> Result<(), WriteError>;
}

impl PolicyWriter for Client {
    async fn put(&mut self, record: &PolicyRecord) -> Result<(), WriteError> {
        let written = match record {
            PolicyRecord::Binding(binding) => Box::pin(self.put_record(binding)).await.map(drop),
            PolicyRecord::Role(role) => Box::pin(self.put_record(role)).await.map(drop),
            PolicyRecord::Issuer(issuer) => Box::pin(self.put_record(issuer)).await.map(drop),
            PolicyRecord::Quota(quota) => Box::pin(self.put_record(quota)).await.map(drop),
            PolicyRecord::Namespace(name) => Box::pin(self.put_namespace(name)).await.map(drop),
        };
        Ok(written?)
    }

    async fn delete(&mut self, (kind, name): &RecordKey) -> Result<(), WriteError> {
        let deleted = match kind {
            PolicyKind::Binding => Box::pin(self.delete_record::<Binding>(name)).await.map(drop),
            PolicyKind::Role => Box::pin(self.delete_record::<Role>(name)).await.map(drop),
            PolicyKind::Issuer => Box::pin(self.delete_record::<Issuer>(name)).await.map(drop),
            PolicyKind::Quota => Box::pin(self.delete_record::<Quota>(name)).await.map(drop),
            PolicyKind::Namespace => {
                return Err(WriteError::Rejected("namespaces are never deleted".to_owned()));
            }
        };
        match deleted {
            Err(error) if error.code() != Some(ErrorCode::KeyNotFound) => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// Reads the records and the namespaces of a cluster.
pub(super) async fn read(client: &Client) -> Result<Policy, ClientError> {
    let mut records = Vec::new();
    records.extend(Box::pin(client.list_records()).await?.value.items.into_iter().map(PolicyRecord::Binding));
    records.extend(Box::pin(client.list_records()).await?.value.items.into_iter().map(PolicyRecord::Role));
    records.extend(Box::pin(client.list_records()).await?.value.items.into_iter().map(PolicyRecord::Issuer));
    records.extend(Box::pin(client.list_records()).await?.value.items.into_iter().map(PolicyRecord::Quota));
    let mut policy: Policy = records.into_iter().map(|record| (record.key(), record)).collect();
    let mut query = ListQuery::default();
    loop {
        let page = Box::pin(client.list_namespaces(&query)).await?.value;
        let namespaces = page.items.into_iter().map(|namespace| PolicyRecord::Namespace(namespace.name));
        policy.extend(namespaces.map(|record| (record.key(), record)));
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            return Ok(policy);
        }
    }
}

/// Carries out a plan, and returns for each of its groups why it was rejected, if it was.
///
/// Stale bindings are usually deleted first, so that a revocation waits for nothing. Other stale records are deleted
/// last, when no binding uses them.
///
/// # Errors
/// [`WriteError`] if the cluster is unavailable, or rejects the deletion of a binding.
pub(super) async fn apply(
    writer: &mut impl PolicyWriter,
    plan: &PolicyPlan,
    current: &Policy,
) -> Result<Vec<Option<String>>, WriteError> {
    let (bindings, others): (Vec<_>, Vec<_>) =
        plan.stale.iter().partition(|key| key.0 == PolicyKind::Binding);
    let (first, last) = bindings.split_at(if plan.revokes_last { 0 } else { bindings.len() });
    for key in first {
        writer.delete(key).await?;
    }
    let mut rejections = Vec::new();
    for group in &plan.groups {
        rejections.push(match write_group(writer, group, current).await {
            Ok(()) => None,
            Err(WriteError::Rejected(reason)) => {
                // The rejected edit may have been meant to take rights away.
                if matches!(group.origin, Origin::Access { .. }) {
                    revoke(writer, group, current).await?;
                }
                Some(reason)
            }
            Err(unavailable) => return Err(unavailable),
        });
    }
    for key in last {
        writer.delete(key).await?;
    }
    for key in others {
        // A role that another tool's binding uses may have to stay, which must not hold up the rest.
        if let Err(error @ WriteError::Unavailable(_)) = writer.delete(key).await {
            return Err(error);
        }
    }
    Ok(rejections)
}

/// Deletes the bindings that the operator has written for a group.
async fn revoke(
    writer: &mut impl PolicyWriter,
    group: &RecordGroup,
    current: &Policy,
) -> Result<(), WriteError> {
    for key in group.records.iter().map(PolicyRecord::key).filter(|key| key.0 == PolicyKind::Binding) {
        if current.get(&key).and_then(PolicyRecord::origin).is_some() {
            writer.delete(&key).await?;
        }
    }
    Ok(())
}

async fn write_group(
    writer: &mut impl PolicyWriter,
    group: &RecordGroup,
    current: &Policy,
) -> Result<(), WriteError> {
    for record in &group.records {
        let key = record.key();
        match current.get(&key) {
            Some(existing) if existing == record => {}
            Some(existing) if existing.origin().is_none() => {
                let kind = format!("{:?}", key.0).to_lowercase();
                let name = key.1;
                return Err(WriteError::Rejected(format!(
                    "the {kind} {name} exists, and the operator did not write it; to have it replaced, run \
                     `holdfast access {kind} delete {name}`"
                )));
            }
            _ => {
                writer.put(record).await?;
                tracing::debug!(kind = ?key.0, name = key.1, "wrote a policy record");
            }
        }
    }
    Ok(())
}
