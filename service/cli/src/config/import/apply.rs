//! Writes the steps of an import in as few revisions as the cluster allows.
//!
//! A small import is one transaction, which conflicts only with writes to its own keys. A larger one uses batches, and
//! falls back to transactions if other clients keep writing under its prefix. More than one revision needs `--batches`.

use holdfast_api::client::{Client, ClientError, TxnOptions, WriteCondition, WriteOptions};
use holdfast_api::config::{
    BatchPut, BatchRequest, CompareOp, ConfigItem, ETag, RevisionTarget, TxnCompare, TxnKey, TxnOp, TxnPut,
    TxnRequest,
};
use holdfast_api::{ErrorCode, Problem};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::limits;
use http::HeaderValue;

use crate::config::import::plan::{ImportPlan, ImportStep};
use crate::progress::ProgressLine;
use crate::target::ClientTarget;

/// The size of a transaction. Its JSON fits a request even if every byte takes a six-byte escape.
const TXN_BYTES_MAX: usize = limits::ENTRY_BYTES_MAX / 6;
/// The times that one batch is repeated because other keys under the prefix have changed.
const BATCH_RETRIES_MAX: u32 = 5;

/// Whether a write may take several revisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::config) enum Batches {
    Allowed,
    /// The command has `--batches`, which was not given.
    NotRequested,
    Never,
}

impl Batches {
    /// Fails if the steps are too many or too large for what is allowed.
    pub(in crate::config) fn check_size(self, steps: &[ImportStep]) -> Result<(), Fatal> {
        if batch_size(steps).max(1) >= steps.len() {
            return Ok(());
        }
        let reason = format!(
            "they exceed its {} changes or {} MiB",
            limits::BATCH_KEYS_MAX,
            limits::BATCH_BYTES_MAX >> 20
        );
        self.allow(ExitReason::Refused, &reason)
    }

    fn allow(self, exit: ExitReason, reason: &str) -> Result<(), Fatal> {
        let advice = match self {
            Self::Allowed => return Ok(()),
            Self::NotRequested => {
                "\n  next:  --batches writes several revisions, so that readers can see a part of the import"
            }
            Self::Never => "",
        };
        Err(Fatal::new(
            exit,
            format!("cannot write the keys as one revision, because {reason}; nothing was written{advice}"),
        ))
    }
}

/// The progress of an import.
pub(in crate::config) struct ImportWriter<'a> {
    pub(in crate::config) target: &'a ClientTarget,
    pub(in crate::config) message: &'a str,
    /// The prefix of all keys.
    pub(in crate::config) scope: &'a str,
    /// The revision at which the remaining steps are known to be right.
    pub(in crate::config) revision: u64,
    pub(in crate::config) batches: Batches,
}

impl ImportWriter<'_> {
    /// Applies the steps and returns the revisions. Stops at the first failure, and undoes nothing.
    ///
    /// `replan` reads the store again, and returns its revision and the steps that are needed then.
    pub(in crate::config) async fn apply(
        mut self,
        plan: &ImportPlan,
        replan: impl AsyncFn() -> Result<(u64, ImportPlan), Fatal>,
    ) -> Result<Vec<u64>, Fatal> {
        self.batches.check_size(&plan.steps)?;
        let total = plan.steps.len();
        let mut rest = plan.steps.as_slice();
        let is_small = total + plan.unchanged.len() <= limits::TXN_OPS_MAX && txn_size(rest) == total;
        let mut uses_batches = !is_small;
        let mut revisions = Vec::new();
        let mut retries = 0;
        let mut progress = ProgressLine::on_terminal();
        let batches = self.batches;
        let stopped = |mut fatal: Fatal, done: usize| {
            if batches == Batches::Allowed {
                fatal.reason.push_str(&format!(
                    "\n  {done} of {total} changes were applied; run the import again to apply the rest"
                ));
            }
            fatal
        };
        while !rest.is_empty() {
            let client = self.target.client().with_message(self.message);
            let done = total - rest.len();
            let size = if uses_batches { batch_size(rest) } else { txn_size(rest) };
            let steps = &rest[..size.max(1)];
            let outcome = if uses_batches {
                self.batch(&client, steps).await
            } else if size == 0 {
                self.put(&client, steps).await
            } else {
                self.txn(&client, steps, if is_small { &plan.unchanged } else { &[] }).await
            };
            let mut error = match outcome {
                Ok(revision) => {
                    rest = &rest[steps.len()..];
                    revisions.push(revision);
                    self.revision = revision;
                    retries = 0;
                    if let Some(progress) = &mut progress {
                        let left = rest.len();
                        progress.update(&format!("{} of {total} keys", total - left), Some(left as u64));
                    }
                    continue;
                }
                Err(error) => error,
            };
            if uses_batches
                && matches!(error.code(), Some(ErrorCode::RevisionMismatch | ErrorCode::RevisionCompacted))
            {
                let (revision, current) = replan().await.map_err(|fatal| stopped(fatal, done))?;
                if current.steps == rest {
                    self.revision = revision;
                    retries += 1;
                    if retries > BATCH_RETRIES_MAX {
                        if txn_size(rest).max(1) < rest.len() {
                            batches.allow(
                                ExitReason::Conflict,
                                "other clients keep changing keys under their prefix",
                            )?;
                        }
                        uses_batches = false;
                    }
                    continue;
                }
                error = conflict();
            }
            let what = format!(
                "{} keys into namespace {}",
                if batches == Batches::Never { "write" } else { "import" },
                self.target.namespace
            );
            return Err(stopped(self.target.failed(&what, &error), done));
        }
        Ok(revisions)
    }

    async fn batch(&self, client: &Client, steps: &[ImportStep]) -> Result<u64, ClientError> {
        // Only writes near its own keys make it start again.
        let shared = super::common_prefix(steps.iter().map(ImportStep::key));
        let prefix = Some(if shared.len() > self.scope.len() { shared } else { self.scope }.to_owned());
        let unchanged_since = Some(self.revision);
        let mut request = BatchRequest { prefix, unchanged_since, ..BatchRequest::default() };
        for step in steps {
            match step.item().map(txn_put) {
                Some(TxnPut { key, value, content_type, managed_by, .. }) => {
                    request.put.push(BatchPut { key, value, content_type, managed_by });
                }
                None => request.delete.push(step.key().to_owned()),
            }
        }
        Ok(client.write_batch(&self.target.namespace, &request, &TxnOptions::default()).await?.value.revision)
    }

    /// Applies steps if their keys, and the `unchanged` ones, still have the revisions of the plan.
    async fn txn(
        &self,
        client: &Client,
        steps: &[ImportStep],
        unchanged: &[(String, u64)],
    ) -> Result<u64, ClientError> {
        let unchanged = unchanged.iter().map(|(key, revision)| (key.as_str(), *revision));
        let compare =
            steps.iter().map(|step| (step.key(), step.revision())).chain(unchanged).map(|(key, value)| {
                let target = RevisionTarget::ModRevision;
                let op = CompareOp::Equal;
                TxnCompare::Revision { key: key.to_owned(), target, op, value }
            });
        let success = steps.iter().map(|step| match step.item() {
            Some(item) => TxnOp::Put(txn_put(item)),
            None => TxnOp::Delete(TxnKey { key: step.key().to_owned() }),
        });
        let request =
            TxnRequest { compare: compare.collect(), success: success.collect(), failure: Vec::new() };
        let response = client.txn(&self.target.namespace, &request, &TxnOptions::default()).await?.value;
        if response.succeeded { Ok(response.revision) } else { Err(conflict()) }
    }

    /// Writes one value that may be too large for a transaction, unless its metadata is not valid in a header.
    async fn put(&self, client: &Client, steps: &[ImportStep]) -> Result<u64, ClientError> {
        let is_header = |text: &String| HeaderValue::from_str(text).is_ok();
        let item =
            steps[0].item().filter(|it| is_header(&it.content_type) && it.managed_by.iter().all(is_header));
        let Some(ConfigItem { key, value, content_type, managed_by, .. }) = item.cloned() else {
            return self.txn(client, steps, &[]).await;
        };
        let condition = match steps[0].revision() {
            0 => WriteCondition::Absent,
            revision => WriteCondition::Revision(ETag(revision)),
        };
        let options = WriteOptions { condition, managed_by, ..WriteOptions::default() };
        let value = value.unwrap_or_default();
        Ok(client
            .put_config(&self.target.namespace, &key, value, &content_type, &options)
            .await?
            .value
            .mod_revision)
    }
}

fn conflict() -> ClientError {
    Problem::new(ErrorCode::RevisionMismatch, "another client modified one of the keys during the import")
        .into()
}

fn txn_put(item: &ConfigItem) -> TxnPut {
    let ConfigItem { key, value, content_type, managed_by, .. } = item.clone();
    TxnPut {
        key,
        value: value.unwrap_or_default(),
        content_type: Some(content_type),
        session: None,
        managed_by,
    }
}

/// Returns how many of the steps fit one batch.
fn batch_size(steps: &[ImportStep]) -> usize {
    fitting(steps, limits::BATCH_KEYS_MAX, limits::BATCH_BYTES_MAX)
}

fn txn_size(steps: &[ImportStep]) -> usize {
    fitting(steps, limits::TXN_OPS_MAX, TXN_BYTES_MAX)
}

fn fitting(steps: &[ImportStep], count_max: usize, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |step: &&ImportStep| {
        bytes += step.key().len();
        if let Some(ConfigItem { value, content_type, managed_by, .. }) = step.item() {
            bytes += value.as_ref().map_or(0, Vec::len)
                + content_type.len()
                + managed_by.as_ref().map_or(0, String::len);
        }
        bytes <= bytes_max
    };
    steps.iter().take(count_max).take_while(fits).count()
}
