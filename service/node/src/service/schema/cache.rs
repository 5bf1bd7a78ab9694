//! The compiled schemas of each namespace, and the threads that use them.
//!
//! A namespace runs one job at a time, on a thread of its own. An expensive schema therefore delays only the writes that
//! are validated in its namespace, and never an async worker.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_core::{NamespaceName, Revision};
use tokio::sync::oneshot;

use crate::lock;
use crate::service::schema::validator::Validator;
use crate::service::{Result, ServiceError};

/// Namespaces whose compiled schemas are cached. Above this, those of idle namespaces are dropped.
const CACHED_NAMESPACES_MAX: usize = 256;
/// The time for one job, including its wait for the jobs before it.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The validator recurses over the schema for each level of the value. Only the pages that it touches use memory.
const STACK_BYTES: usize = 128 << 20;

/// The validators of one namespace, by the revision that bound their schema.
type Compiled = BTreeMap<Revision, Validator>;

/// The validators of one node.
#[derive(Default)]
pub(crate) struct ValidatorCache(Mutex<HashMap<NamespaceName, Arc<tokio::sync::Mutex<Compiled>>>>);

impl ValidatorCache {
    /// Runs a job with the validators of a namespace.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        namespace: &NamespaceName,
        job: impl FnOnce(&mut Compiled) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let compiled = {
            let mut all = lock(&self.0);
            if CACHED_NAMESPACES_MAX <= all.len() && !all.contains_key(namespace) {
                all.retain(|_, compiled| 1 < Arc::strong_count(compiled));
            }
            Arc::clone(all.entry(namespace.clone()).or_default())
        };
        let finished = tokio::time::timeout(VALIDATION_TIMEOUT, async {
            let (mut compiled, (sender, result)) = (compiled.lock_owned().await, oneshot::channel());
            let thread = std::thread::Builder::new().name("schema".to_owned()).stack_size(STACK_BYTES);
            thread.spawn(move || drop(sender.send(job(&mut compiled)))).ok()?;
            result.await.ok()
        });
        finished.await.ok().flatten().unwrap_or_else(|| {
            Err(ServiceError::Overloaded(format!(
                "the validation against the schemas of namespace {namespace} did not finish; nothing was changed"
            )))
        })
    }
}
