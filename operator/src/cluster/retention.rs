//! Keeps the retention of a cluster equal to `spec.retention`.

use holdfast_api::client::{Client, ClientError};
use holdfast_api::config::RetentionChange;
use holdfast_crds::cluster::RetentionSpec;

use crate::cluster::plan::{Blocked, Guard};

/// Sends the fields that differ to the leader. Returns the guard if that fails.
pub(super) async fn apply(spec: &RetentionSpec, leader: &Client) -> Option<Blocked> {
    let error = update(spec, leader).await.err()?;
    let guard = if matches!(&error, ClientError::Problem(problem) if !problem.retryable) {
        Guard::ApplyFailed
    } else {
        Guard::InFlight
    };
    Some(Blocked { guard, reason: format!("the members do not accept spec.retention: {error}") })
}

async fn update(spec: &RetentionSpec, client: &Client) -> Result<(), ClientError> {
    let current = Box::pin(client.retention(None)).await?.value;
    let differing = |wanted: Option<i64>, unit: u64, current| {
        wanted.map(|wanted| wanted.unsigned_abs().saturating_mul(unit)).filter(|wanted| *wanted != current)
    };
    let mut change = RetentionChange::default();
    change.versions = differing(spec.versions, 1, current.versions);
    change.age_ms = differing(spec.age_seconds, 1_000, current.age_ms);
    change.bytes = differing(spec.mebibytes, 1 << 20, current.bytes);
    change.etcd_compact_frees = spec.etcd_compact_frees.filter(|frees| *frees != current.etcd_compact_frees);
    if change != RetentionChange::default() {
        Box::pin(client.set_retention(None, &change)).await?;
    }
    Ok(())
}
