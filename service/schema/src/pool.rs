//! Runs validations in a few worker processes, which all namespaces share.
//!
//! A namespace runs one job at a time, so an expensive schema occupies one worker, and never an async thread.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_core::domain::WrittenValue;
use holdfast_core::{ConfigKey, NamespaceName};
use holdfast_error::{Result, ServiceError, Violation};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use crate::worker::{Document, Request, Response, WORKER_BYTES_MAX, Worker, WorkerLimit};

/// The worker processes of a node.
const WORKERS_MAX: usize = 3;
/// The memory of the first worker with its cached schemas. The others have only that of one request.
const FIRST_WORKER_BYTES_MAX: u64 = 256 << 20;
/// The time for one job, including its wait for the jobs before it.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(8);

/// The validators of one node.
pub struct ValidatorPool {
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
    pub async fn run<T: Send + 'static>(
        &self,
        namespace: &NamespaceName,
        job: impl FnOnce(&Workers) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let queue = {
            let mut queues = self.queues.lock();
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            Arc::clone(queues.entry(namespace.clone()).or_default())
        };
        let finished = tokio::time::timeout(VALIDATION_TIMEOUT, async {
            let turn = (queue.lock_owned().await, Arc::clone(&self.permits).acquire_owned().await);
            let workers = Arc::clone(&self.workers);
            let (sender, result) = oneshot::channel();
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

/// The workers, which start on demand. The first free one is used, so that it has the compiled schemas.
#[derive(Default)]
pub struct Workers([Mutex<Option<Worker>>; WORKERS_MAX]);

impl Workers {
    /// Checks that a schema compiles.
    pub fn compile(&self, schema: Document) -> Result<()> {
        self.call(&Request { schema, values: Vec::new(), violations_max: 0, are_trees: false }).map(drop)
    }

    /// Returns a member that the schema requires, and that its tree lacks.
    pub fn check_tree(&self, schema: Document, tree: &serde_json::Value) -> Result<Option<Violation>> {
        let key = ConfigKey::from_text(format!("{}*", schema.prefix))
            .map_err(|why| ServiceError::InvalidSchema(why.to_string()))?;
        let values = vec![(key, tree.to_string().into(), String::new())];
        let mut found = self.call(&Request { schema, values, violations_max: 1, are_trees: true })?;
        Ok(found.pop().map(|(_, violation)| violation))
    }

    /// Returns the first values that do not fit one of the schemas of their key.
    ///
    /// # Errors
    /// [`ServiceError::SchemaViolation`] if the validation exceeds a limit.
    pub fn validate(
        &self,
        schemas: Vec<Document>,
        values: impl IntoIterator<Item = WrittenValue>,
        violations_max: usize,
    ) -> Result<Vec<Violation>> {
        let values = Vec::from_iter(values);
        let began = Instant::now();
        let mut found = BTreeMap::new();
        // Each has its own limits, so schemas that were accepted one by one also work together.
        for schema in schemas {
            let (indexes, values): (Vec<_>, Vec<_>) = (values.iter().enumerate())
                .filter(|(_, it)| it.key.has_prefix(&schema.prefix))
                .map(|(index, it)| (index, (it.key.clone(), it.value.clone(), it.content_type.clone())))
                .unzip();
            if began.elapsed() > VALIDATION_TIMEOUT {
                return Err(ServiceError::Overloaded(
                    "the validation did not finish; nothing was changed".to_owned(),
                ));
            }
            if !values.is_empty() {
                for (index, violation) in
                    self.call(&Request { schema, values, violations_max, are_trees: false })?
                {
                    found.entry(indexes[index]).or_insert(violation);
                }
            }
        }
        Ok(found.into_values().take(violations_max).collect())
    }

    fn call(&self, request: &Request) -> Result<Vec<(usize, Violation)>> {
        let free = self.0.iter().enumerate().find_map(|(index, slot)| Some((index, slot.try_lock()?)));
        let (index, mut slot) = free.unwrap_or_else(|| (0, self.0[0].lock()));
        let idle = slot.take();
        let bytes_max = if index == 0 { FIRST_WORKER_BYTES_MAX } else { WORKER_BYTES_MAX };
        let mut call = |mut worker: Worker| {
            let response = worker.call(request, bytes_max)?;
            *slot = (!matches!(response, Response::Stopped { .. })).then_some(worker);
            Ok(response)
        };
        let response = match idle.map(&mut call) {
            // An idle worker may have been killed, and the schemas of its earlier jobs count towards its memory.
            None | Some(Err(_) | Ok(Response::Stopped { limit: WorkerLimit::Memory, .. })) => {
                Worker::start().and_then(call)
            }
            Some(response) => response,
        };
        match response {
            Ok(Response::Checked(violations)) => Ok(violations),
            Ok(Response::Invalid(why)) => Err(ServiceError::InvalidSchema(why)),
            Ok(Response::Stopped { limit, value }) => Err(match request.values.get(value) {
                None => ServiceError::InvalidSchema(format!(
                    "the schema is too complex: compiling it needs more than {limit}; use fewer or smaller patterns"
                )),
                Some((key, ..)) => ServiceError::SchemaViolation(Box::new(Violation {
                    key: key.clone(),
                    prefix: request.schema.prefix.clone(),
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
}
