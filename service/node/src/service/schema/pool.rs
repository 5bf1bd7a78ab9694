//! Runs validations in a few worker processes, which all namespaces share.
//!
//! A namespace runs one job at a time, so an expensive schema occupies one worker, and never an async thread.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_core::NamespaceName;
use holdfast_core::domain::WrittenValue;
use tokio::sync::{Semaphore, oneshot};

use crate::lock;
use crate::service::schema::Violation;
use crate::service::schema::worker::{Document, Limit, Request, Response, Worker};
use crate::service::{Result, ServiceError};

/// The worker processes of a node.
const WORKERS_MAX: usize = 3;
/// The time for one job, including its wait for the jobs before it.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(8);

/// The validators of one node.
pub(crate) struct ValidatorPool {
    /// The queue of each namespace that has a job.
    queues: Mutex<HashMap<NamespaceName, Arc<tokio::sync::Mutex<()>>>>,
    permits: Arc<Semaphore>,
    workers: Arc<Workers>,
}

impl Default for ValidatorPool {
    fn default() -> Self {
        let permits = Arc::new(Semaphore::new(WORKERS_MAX));
        Self { queues: Mutex::default(), permits, workers: Arc::default() }
    }
}

impl ValidatorPool {
    /// Runs a blocking job in the turn of a namespace.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        namespace: &NamespaceName,
        job: impl FnOnce(&Workers) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let queue = {
            let mut queues = lock(&self.queues);
            queues.retain(|_, queue| 1 < Arc::strong_count(queue));
            Arc::clone(queues.entry(namespace.clone()).or_default())
        };
        let finished = tokio::time::timeout(VALIDATION_TIMEOUT, async {
            let turn = (queue.lock_owned().await, Arc::clone(&self.permits).acquire_owned().await);
            let (workers, (sender, result)) = (Arc::clone(&self.workers), oneshot::channel());
            // The thread keeps the turn, also if the caller gives up.
            let thread = std::thread::Builder::new().name("schema".to_owned());
            thread.spawn(move || drop((sender.send(job(&workers)), turn))).ok()?;
            result.await.ok()
        });
        finished.await.ok().flatten().unwrap_or_else(|| {
            Err(ServiceError::Overloaded(format!(
                "the validation against the schemas of namespace {namespace} did not finish; nothing was changed"
            )))
        })
    }
}

/// The workers without a job. The one that was used last is used next, because it has the compiled schemas.
#[derive(Default)]
pub(super) struct Workers(Mutex<Vec<Worker>>);

impl Workers {
    /// Checks that a schema compiles.
    pub(super) fn compile(&self, schema: Document) -> Result<()> {
        self.call(&Request { schemas: vec![schema], values: Vec::new(), violations_max: 0 }).map(drop)
    }

    /// Returns the first values that do not fit one of the schemas of their key.
    ///
    /// # Errors
    /// [`ServiceError::SchemaViolation`] if the validation exceeds a limit.
    pub(super) fn validate(
        &self,
        schemas: Vec<Document>,
        values: impl IntoIterator<Item = WrittenValue>,
        violations_max: usize,
    ) -> Result<Vec<Violation>> {
        let values: Vec<_> = (values.into_iter())
            .filter(|value| schemas.iter().any(|schema| value.key.has_prefix(&schema.prefix)))
            .map(|WrittenValue { key, value, content_type }| (key, value, content_type))
            .collect();
        if values.is_empty() {
            Ok(Vec::new())
        } else {
            self.call(&Request { schemas, values, violations_max })
        }
    }

    fn call(&self, request: &Request) -> Result<Vec<Violation>> {
        let idle = lock(&self.0).pop();
        let response = match idle.map(|worker| self.call_on(worker, request)) {
            // An idle worker may have been killed, and the schemas of its earlier jobs count towards its memory.
            None | Some(Err(_) | Ok(Response::Stopped { limit: Limit::Memory, .. })) => {
                Worker::start().and_then(|worker| self.call_on(worker, request))
            }
            Some(response) => response,
        };
        match response {
            Ok(Response::Checked(violations)) => Ok(violations),
            Ok(Response::Invalid(why)) => Err(ServiceError::InvalidSchema(why)),
            Ok(Response::Stopped { limit, value, schema }) => Err(match request.values.get(value) {
                None => ServiceError::InvalidSchema(format!(
                    "the schema is too complex: compiling it needs more than {limit}; use fewer or smaller patterns"
                )),
                Some((key, ..)) => ServiceError::SchemaViolation(Box::new(Violation {
                    key: key.clone(),
                    prefix: request.schemas[schema].prefix.clone(),
                    pointer: String::new(),
                    message: format!(
                        "the validation needs more than {limit}; simplify the schema, or write less"
                    ),
                })),
            }),
            Err(error) => {
                tracing::warn!(%error, "the process that validates schemas failed");
                Err(ServiceError::Overloaded(format!(
                    "the process that validates schemas failed: {error}; nothing was changed"
                )))
            }
        }
    }

    fn call_on(&self, mut worker: Worker, request: &Request) -> io::Result<Response> {
        let response = worker.call(request)?;
        if !matches!(response, Response::Stopped { .. }) {
            lock(&self.0).push(worker);
        }
        Ok(response)
    }
}
