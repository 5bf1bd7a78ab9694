//! The clusters that a client must not return to, because one that it has used replaced them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use reqwest::header::{HeaderMap, HeaderValue};

use crate::{Applied, ErrorCode, Problem, client::AttemptError, header};

/// The number of ids that are remembered.
const IDS_MAX: usize = 16;
const ID_BYTES_MAX: usize = 64;
/// The cause of the `no-leader` with which a node of a replaced cluster rejects a request.
const CAUSE: &str = "cluster-replaced";

/// The ids of replaced clusters, newest first.
#[derive(Debug, Default)]
pub(crate) struct ReplacedClusters(Mutex<Vec<String>>);

impl ReplacedClusters {
    /// Remembers the predecessors that a response names, unless its own cluster is replaced.
    pub(super) fn learn(&self, headers: &HeaderMap) {
        let Some(cluster) = cluster_of(headers) else { return };
        let mut known = self.ids();
        if !headers.contains_key(header::CLUSTER_REPLACES) || known.iter().any(|id| id == cluster) {
            return;
        }
        let lines = headers.get_all(header::CLUSTER_REPLACES).iter();
        let entries = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
        let listed = entries.filter_map(|entry| str::from_utf8(entry.trim_ascii()).ok());
        let mut ids = Vec::new();
        for id in listed.filter(|id| is_id(id) && *id != cluster).chain(known.iter().map(String::as_str)) {
            if ids.len() < IDS_MAX && !ids.iter().any(|earlier| earlier == id) {
                ids.push(id.to_owned());
            }
        }
        *known = ids;
    }

    /// Returns the value of [`header::REPLACED`], unless no cluster is known to be replaced.
    pub(super) fn header(&self) -> Option<HeaderValue> {
        let list = self.ids().join(", ");
        (!list.is_empty()).then(|| HeaderValue::from_str(&list).expect("the ids are ASCII"))
    }

    /// Checks that a response or an event of this cluster can be used.
    ///
    /// # Errors
    /// A problem for which [`is_discarded`] holds. [`AttemptError`] is exhaustive, so it cannot get a variant for this.
    pub(super) fn check(&self, cluster: Option<&str>) -> Result<(), AttemptError> {
        let Some(cluster) = cluster.filter(|cluster| self.ids().iter().any(|id| id == cluster)) else {
            return Ok(());
        };
        let detail = format!("the response is from cluster {cluster}, which has been replaced");
        let mut problem = Problem::new(ErrorCode::NoLeader, detail);
        problem.cause = Some(CAUSE.to_owned());
        problem.applied = Applied::Unknown;
        Err(AttemptError::Problem(Box::new(problem)))
    }

    fn ids(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the id of the cluster that has sent a response.
pub(super) fn cluster_of(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::CLUSTER_ID)?.to_str().ok()
}

/// Returns whether a node has declined a request because its cluster is replaced.
pub(super) fn is_refusal(problem: &Problem) -> bool {
    problem.cause.as_deref() == Some(CAUSE) && problem.applied == Applied::No
}

/// Returns whether a problem stands for a response that the client has discarded.
pub(super) fn is_discarded(problem: &Problem) -> bool {
    problem.cause.as_deref() == Some(CAUSE) && problem.applied == Applied::Unknown
}

fn is_id(text: &str) -> bool {
    (1..=ID_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
}
