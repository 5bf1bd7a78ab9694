//! `holdfast config import`: writes the items of an export that are missing or different in the namespace.
//!
//! ```text
//!   read and validate ──▶ compare with the existing keys ──▶ plan ──▶ write each key with compare-and-set
//! ```

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use futures_util::StreamExt;
use holdfast_api::client::{ClientError, TxnOptions, WriteCondition, WriteOptions};
use holdfast_api::config::{
    CompareOp, ConfigItem, ETag, RevisionTarget, TxnCompare, TxnOp, TxnPut, TxnRequest,
};
use holdfast_api::query::ListQuery;
use holdfast_api::terminal::printable;
use holdfast_api::text::TextError;
use holdfast_api::{ErrorCode, Problem};
use holdfast_runtime::exit::{ExitReason, Fatal};
use http::HeaderValue;
use serde::Serialize;

use crate::config::archive::{Archive, ArchiveError};
use crate::config::item::{cannot_read, describe_key, list_all};
use crate::output;
use crate::progress::ProgressLine;
use crate::target::ClientTarget;

/// The number of concurrent writes.
const CONCURRENT_WRITES: usize = 16;
/// The largest file by default. It is held in memory, to be checked before anything is written.
const FILE_BYTES_MAX_DEFAULT: u64 = 1 << 30;

/// The flags of `holdfast config import`.
#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// File written by `holdfast config export`, or - for standard input
    #[arg(value_name = "FILE", default_value = "-")]
    file: PathBuf,
    /// Print the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Delete keys under the exported prefix that are not in the file
    #[arg(long)]
    prune: bool,
    /// How to handle ephemeral keys, which belonged to a session when exported
    #[arg(long, value_enum, value_name = "HOW", default_value_t = EphemeralPolicy::Skip)]
    ephemeral: EphemeralPolicy,
    /// Refuse a larger file, because the whole file is held in memory
    #[arg(long, value_name = "BYTES", default_value_t = FILE_BYTES_MAX_DEFAULT)]
    max_bytes: u64,
}

/// The handling of keys that belonged to a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum EphemeralPolicy {
    /// Do not import them
    Skip,
    /// Import them as permanent keys
    Permanent,
}

/// One write.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ImportStep {
    Create(ConfigItem),
    /// The new item, and the `mod_revision` of the existing one.
    Update(ConfigItem, u64),
    Delete {
        key: String,
        revision: u64,
    },
}

impl ImportStep {
    fn key(&self) -> &str {
        match self {
            Self::Create(item) | Self::Update(item, _) => &item.key,
            Self::Delete { key, .. } => key,
        }
    }
}

/// The changes that an import will make.
#[derive(Debug, Default, PartialEq, Eq)]
struct ImportPlan {
    steps: Vec<ImportStep>,
    unchanged: u64,
    /// Ephemeral keys in the file, which are not imported.
    skipped: Vec<String>,
    /// Existing ephemeral keys that are not in the file, which are not pruned.
    spared: Vec<String>,
}

/// The output of an import or a dry run.
#[derive(Debug, Serialize)]
struct ImportReport {
    dry_run: bool,
    created: Vec<String>,
    updated: Vec<String>,
    deleted: Vec<String>,
    unchanged: u64,
    skipped: Vec<String>,
}

/// `holdfast config import`.
pub(super) async fn import(args: ImportArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let ImportArgs { file, dry_run, prune, ephemeral, max_bytes } = args;
    let Archive { header, items } = read(&file, max_bytes)?;
    let prefix = (!header.prefix.is_empty()).then(|| header.prefix.clone());
    let query = ListQuery { prefix, values: true, ..ListQuery::default() };
    let present = list_all(target, &query).await?;
    let plan = plan(items, present.items, prune, ephemeral);
    for key in &plan.skipped {
        output::notice(&format!("skipped: {} belonged to a session", printable(key)));
    }
    for key in &plan.spared {
        output::notice(&format!("not deleted: {} belongs to an active session", printable(key)));
    }
    let report = report(&plan, dry_run);
    if dry_run {
        let lines: Vec<String> = plan.steps.iter().map(describe).collect();
        return output::result(target.output, &report, |report| {
            lines.iter().try_for_each(|line| output::line(line))?;
            output::line(&summary(report))
        });
    }
    apply(target, plan.steps).await?;
    output::result(target.output, &report, |report| output::line(&summary(report)))
}

fn read(file: &Path, max_bytes: u64) -> Result<Archive, Fatal> {
    let name = file.display().to_string();
    let archive = if name == "-" {
        Archive::read(output::stdin().lock(), max_bytes)
    } else {
        let file = File::open(file).map_err(|error| cannot_read(&name, &error))?;
        if file.metadata().is_ok_and(|file| file.len() > max_bytes) {
            Err(TextError::TooLarge(max_bytes).into())
        } else {
            Archive::read(file, max_bytes)
        }
    };
    archive.map_err(|error| {
        let name = if name == "-" { "standard input" } else { &name };
        let is_too_large = matches!(error, ArchiveError::Text(TextError::TooLarge(_)));
        let advice = if is_too_large { "; raise --max-bytes, or export one prefix at a time" } else { "" };
        Fatal::new(ExitReason::Usage, format!("cannot import {name}: {error}{advice}\n  nothing was written"))
    })
}

fn plan(
    items: Vec<ConfigItem>,
    present: Vec<ConfigItem>,
    prune: bool,
    ephemeral: EphemeralPolicy,
) -> ImportPlan {
    let mut present: BTreeMap<String, ConfigItem> =
        present.into_iter().map(|item| (item.key.clone(), item)).collect();
    let mut plan = ImportPlan::default();
    for mut item in items {
        // A key that is in the file is never pruned, even if it is skipped.
        let existing = present.remove(&item.key);
        if item.session.is_some() && ephemeral == EphemeralPolicy::Skip {
            plan.skipped.push(item.key);
            continue;
        }
        item.session = None;
        match existing {
            None => plan.steps.push(ImportStep::Create(item)),
            Some(existing) if is_same(&item, &existing) => plan.unchanged += 1,
            Some(existing) => plan.steps.push(ImportStep::Update(item, existing.mod_revision)),
        }
    }
    if prune {
        for (key, item) in present {
            if item.session.is_some() {
                plan.spared.push(key);
            } else {
                plan.steps.push(ImportStep::Delete { key, revision: item.mod_revision });
            }
        }
    }
    plan
}

/// Returns whether a write would change nothing but revisions.
fn is_same(item: &ConfigItem, existing: &ConfigItem) -> bool {
    let ConfigItem { key, value, content_type, session, managed_by, .. } = existing;
    item.key == *key
        && item.value == *value
        && item.content_type == *content_type
        && item.session == *session
        && item.managed_by == *managed_by
}

fn report(plan: &ImportPlan, dry_run: bool) -> ImportReport {
    let keys = |wanted: fn(&ImportStep) -> bool| {
        plan.steps.iter().filter(|step| wanted(step)).map(|step| step.key().to_owned()).collect()
    };
    ImportReport {
        dry_run,
        created: keys(|step| matches!(step, ImportStep::Create(_))),
        updated: keys(|step| matches!(step, ImportStep::Update(..))),
        deleted: keys(|step| matches!(step, ImportStep::Delete { .. })),
        unchanged: plan.unchanged,
        skipped: plan.skipped.clone(),
    }
}

fn describe(step: &ImportStep) -> String {
    let verb = match step {
        ImportStep::Create(_) => "create",
        ImportStep::Update(..) => "update",
        ImportStep::Delete { .. } => "delete",
    };
    format!("{verb}  {}", printable(step.key()))
}

fn summary(report: &ImportReport) -> String {
    let ImportReport { dry_run, created, updated, deleted, unchanged, skipped } = report;
    let mut text = if *dry_run { "dry run: " } else { "" }.to_owned();
    text.push_str(&format!(
        "{} created, {} updated, {} deleted, {unchanged} unchanged",
        created.len(),
        updated.len(),
        deleted.len()
    ));
    if !skipped.is_empty() {
        text.push_str(&format!(", {} skipped", skipped.len()));
    }
    text
}

/// Applies the steps, and stops at the first failure. Completed writes are not undone.
async fn apply(target: &ClientTarget, steps: Vec<ImportStep>) -> Result<(), Fatal> {
    let total = steps.len();
    let mut progress = ProgressLine::on_terminal();
    let mut done = 0_usize;
    let mut writes = futures_util::stream::iter(steps)
        .map(|step| async move {
            let key = step.key().to_owned();
            let outcome = write(target, step).await;
            (key, outcome)
        })
        .buffer_unordered(CONCURRENT_WRITES);
    while let Some((key, outcome)) = writes.next().await {
        if let Err(error) = outcome {
            let what = format!("import {}", describe_key(target, &key));
            let mut fatal = target.failed(&what, &error);
            fatal.reason.push_str(&format!(
                "\n  {done} of {total} changes were applied; run the import again to apply the rest"
            ));
            return Err(fatal);
        }
        done += 1;
        if let Some(progress) = &mut progress {
            progress.update(&format!("{done} of {total} keys"), Some((total - done) as u64));
        }
    }
    Ok(())
}

/// Applies one step. It has its own idempotency key, so that a lost response cannot apply it twice.
async fn write(target: &ClientTarget, step: ImportStep) -> Result<(), ClientError> {
    let namespace = &target.namespace;
    let (item, revision) = match step {
        ImportStep::Create(item) => (item, 0),
        ImportStep::Update(item, revision) => (item, revision),
        ImportStep::Delete { key, revision } => {
            let condition = WriteCondition::Revision(ETag(revision));
            let options = WriteOptions { condition, ..WriteOptions::default() };
            target.client().delete_config(namespace, &key, &options).await?;
            return Ok(());
        }
    };
    let as_header = |text: &str| HeaderValue::from_str(text).is_ok();
    if !as_header(&item.content_type) || item.managed_by.as_deref().is_some_and(|by| !as_header(by)) {
        return write_by_txn(target, item, revision).await;
    }
    let ConfigItem { key, value, content_type, managed_by, .. } = item;
    let condition =
        if revision == 0 { WriteCondition::Absent } else { WriteCondition::Revision(ETag(revision)) };
    let options = WriteOptions { condition, managed_by, ..WriteOptions::default() };
    let value = value.unwrap_or_default();
    target.client().put_config(namespace, &key, value, &content_type, &options).await?;
    Ok(())
}

/// Writes an item whose manager or media type is not valid in an HTTP header.
async fn write_by_txn(target: &ClientTarget, item: ConfigItem, revision: u64) -> Result<(), ClientError> {
    let ConfigItem { key, value, content_type, managed_by, .. } = item;
    let (target_of, op) = (RevisionTarget::ModRevision, CompareOp::Equal);
    let compare = TxnCompare::Revision { key: key.clone(), target: target_of, op, value: revision };
    let put = TxnPut {
        key: key.clone(),
        value: value.unwrap_or_default(),
        content_type: Some(content_type),
        session: None,
        managed_by,
    };
    let request = TxnRequest { compare: vec![compare], success: vec![TxnOp::Put(put)], failure: Vec::new() };
    let response = target.client().txn(&target.namespace, &request, &TxnOptions::default()).await?;
    if response.value.succeeded {
        return Ok(());
    }
    let detail = format!("{key} was modified concurrently");
    Err(Problem::new(ErrorCode::RevisionMismatch, detail).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &str, value: &str) -> ConfigItem {
        ConfigItem {
            key: key.to_owned(),
            value: Some(value.as_bytes().to_vec()),
            content_type: "text/plain".to_owned(),
            create_revision: 3,
            mod_revision: 9,
            version: 4,
            session: None,
            managed_by: None,
        }
    }

    fn owned(key: &str) -> ConfigItem {
        ConfigItem { session: Some("s".to_owned()), ..item(key, "v") }
    }

    #[test]
    fn only_what_differs_is_written_and_revisions_do_not_count() {
        let existing = |key: &str, value: &str| ConfigItem {
            create_revision: 1,
            mod_revision: 2,
            version: 1,
            ..item(key, value)
        };
        let managed = ConfigItem { managed_by: Some("git".to_owned()), ..item("managed", "v") };
        let typed = ConfigItem { content_type: "text/html".to_owned(), ..item("typed", "v") };
        let items = vec![
            item("changed", "new"),
            managed.clone(),
            item("new", "v"),
            item("same", "v"),
            item("taken", "v"),
            typed.clone(),
        ];
        let present = vec![
            existing("changed", "old"),
            existing("managed", "v"),
            existing("other", "v"),
            existing("same", "v"),
            ConfigItem { mod_revision: 2, ..owned("taken") },
            existing("typed", "v"),
        ];
        let expected = ImportPlan {
            steps: vec![
                ImportStep::Update(item("changed", "new"), 2),
                ImportStep::Update(managed, 2),
                ImportStep::Create(item("new", "v")),
                ImportStep::Update(item("taken", "v"), 2),
                ImportStep::Update(typed, 2),
            ],
            unchanged: 1,
            ..ImportPlan::default()
        };
        assert_eq!(plan(items, present, false, EphemeralPolicy::Skip), expected);
    }

    #[test]
    fn pruning_keeps_exported_and_ephemeral_keys() {
        let items = vec![item("a", "v"), owned("mine")];
        let present = vec![item("a", "v"), item("extra", "v"), item("mine", "v"), owned("theirs")];
        let expected = ImportPlan {
            steps: vec![ImportStep::Delete { key: "extra".to_owned(), revision: 9 }],
            unchanged: 1,
            skipped: vec!["mine".to_owned()],
            spared: vec!["theirs".to_owned()],
        };
        assert_eq!(plan(items, present, true, EphemeralPolicy::Skip), expected);
    }

    #[test]
    fn keys_of_sessions_are_made_permanent_only_when_asked() {
        let plan = plan(vec![owned("mine")], Vec::new(), false, EphemeralPolicy::Permanent);
        assert_eq!(plan.steps, [ImportStep::Create(item("mine", "v"))]);
        assert_eq!(plan.skipped, Vec::<String>::new());
        let report = report(&plan, true);
        assert_eq!(summary(&report), "dry run: 1 created, 0 updated, 0 deleted, 0 unchanged");
    }
}
