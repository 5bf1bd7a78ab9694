//! `holdfast config rm`, `history`, `diff` and `rollback` with `--prefix`: all keys with a prefix at once.

use std::time::Duration;

use crate::config::secret::{self, MASK, ShowSecrets};
use clap::Args;
use holdfast_api::client::{Client, PrefixOptions};
use holdfast_api::config::{
    BatchResult, ConfigItem, KeyChange, PrefixDiff, PrefixHistory, PrefixRevision, RollbackRequest,
    WriteGuard,
};
use holdfast_api::duration;
use holdfast_api::query::{ListQuery, PrefixDiffQuery, PrefixHistoryQuery, ReadQuery};
use holdfast_api::terminal::printable;
use holdfast_api::{ErrorCode, client::ClientError};
use holdfast_runtime::exit::{ExitReason, Fatal};
use similar::TextDiff;

use crate::config::any_key;
use crate::config::history::{diff_for_stdout, note_cells, page_limit};
use crate::config::item::list_all;
use crate::output;
use crate::target::ClientTarget;

/// The time after which the diff of one value stops looking for the shortest result.
const DIFF_TIMEOUT: Duration = Duration::from_millis(500);

/// How a [`substitute`] differs from the compacted revision.
const SUBSTITUTE: &str = "has the same values, but lacks any key that was deleted in between";

/// The key of a command that can also act on a prefix.
#[derive(Debug, Args)]
pub(super) struct SelectionArgs {
    /// The key, or with --prefix the start of the keys
    #[arg(value_name = "KEY")]
    pub(super) key: String,
    /// Act on all keys that start with KEY; `app` also matches `apple`, so end it with /
    #[arg(long)]
    prefix: bool,
}

/// The keys that a command acts on.
pub(super) enum Selection {
    Key(String),
    Prefix(String),
}

impl SelectionArgs {
    /// Returns the selection of a read or a delete.
    pub(super) async fn existing(self, target: &ClientTarget) -> Result<Selection, Fatal> {
        let Self { key, prefix } = self;
        if prefix {
            return Ok(Selection::Prefix(key));
        }
        let advice =
            if key.ends_with('/') { "\n  next:  add --prefix for all keys that start with it" } else { "" };
        any_key::check_existing(&key, advice, target).await?;
        Ok(Selection::Key(key))
    }

    /// Returns the selection of a write.
    pub(super) fn written(self, any_key: bool) -> Result<Selection, Fatal> {
        let Self { key, prefix } = self;
        if prefix {
            Ok(Selection::Prefix(key))
        } else {
            any_key::check_written(&key, any_key).map(|()| Selection::Key(key))
        }
    }
}

/// The flags of a write with `--prefix`.
#[derive(Debug, Args)]
pub(super) struct PrefixWriteArgs {
    /// With --prefix: show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// With --prefix: proceed only if none of the keys changed after this revision
    #[arg(long, value_name = "REV", conflicts_with = "dry_run")]
    unchanged_since: Option<u64>,
    /// With --prefix: confirm an empty prefix, which matches every key of the namespace
    #[arg(long)]
    all: bool,
}

/// Rejects the empty prefix unless `--all` confirms it.
pub(super) fn check_not_empty(prefix: &str, all: bool) -> Result<(), Fatal> {
    if prefix.is_empty() && !all {
        let reason = "the prefix is empty, which matches every key of the namespace; nothing was changed\n  \
                          next:  check for an unset variable, or confirm with --all";
        return Err(Fatal::new(ExitReason::Usage, reason));
    }
    Ok(())
}

impl PrefixWriteArgs {
    /// Rejects these flags for a single key. The `requires` of clap would be waived by a flag that conflicts with
    /// `--prefix`, and a dry run would then write.
    pub(super) fn reject_for_key(&self) -> Result<(), Fatal> {
        if self.dry_run || self.unchanged_since.is_some() || self.all {
            let reason = "--dry-run, --unchanged-since and --all require --prefix; nothing was changed";
            return Err(Fatal::new(ExitReason::Usage, reason));
        }
        Ok(())
    }

    fn options(&self, prefix: &str, guard: Option<WriteGuard>) -> Result<PrefixOptions, Fatal> {
        check_not_empty(prefix, self.all)?;
        Ok(PrefixOptions {
            all: self.all,
            unchanged_since: self.unchanged_since,
            guard,
            ..PrefixOptions::default()
        })
    }
}

/// Names a prefix and its namespace, for messages.
pub(super) fn describe_prefix(target: &ClientTarget, prefix: &str) -> String {
    format!("prefix '{}' in namespace {}", printable(prefix), target.namespace)
}

fn keys(count: u64) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}

/// `holdfast config rm --prefix`.
pub(super) async fn remove(
    prefix: String,
    args: &PrefixWriteArgs,
    guard: Option<WriteGuard>,
    client: &Client,
    target: &ClientTarget,
) -> Result<(), Fatal> {
    let options = args.options(&prefix, guard)?;
    if args.dry_run {
        let list = list_all(target, &ListQuery { prefix: Some(prefix), ..ListQuery::default() }).await?;
        return output::result(target.output, &list, |list| {
            list.items.iter().try_for_each(|item| output::line(&printable(&item.key)))?;
            let count = keys(list.items.len() as u64);
            output::notice(&format!("dry run at revision {}: would delete {count}", list.revision));
            Ok(())
        });
    }
    any_key::warn_about_prefix(&prefix, target).await;
    let shown = describe_prefix(target, &prefix);
    let result = client.delete_prefix(&target.namespace, &prefix, &options).await;
    let result = result.map_err(|error| target.failed(&format!("delete {shown}"), &error))?.value;
    if result.deleted == 0 {
        output::warning(&format!("no key has the {shown}; nothing was deleted"));
    }
    output::result(target.output, &result, |result| match result.deleted {
        0 => Ok(()),
        deleted => output::line(&format!("{} deleted at revision {}", keys(deleted), result.revision)),
    })
}

/// `holdfast config rollback --prefix`.
pub(super) async fn rollback(
    (prefix, to, secrets): (String, u64, ShowSecrets),
    args: &PrefixWriteArgs,
    guard: Option<WriteGuard>,
    client: &Client,
    target: &ClientTarget,
) -> Result<(), Fatal> {
    let options = args.options(&prefix, guard)?;
    if let Some(oldest) = substitute(&prefix, to, target).await {
        return Err(target.refused(
            ExitReason::Refused,
            &format!("roll back {}", describe_prefix(target, &prefix)),
            &format!("revision {to} is compacted; nothing was changed"),
            &format!("--to {oldest} {SUBSTITUTE}"),
        ));
    }
    if args.dry_run {
        return preview_rollback(prefix, to, secrets, target).await;
    }
    any_key::warn_about_prefix(&prefix, target).await;
    let request = RollbackRequest { to_revision: to };
    let result = client.rollback_prefix(&target.namespace, &prefix, &request, &options).await;
    let what = format!("roll back {}", describe_prefix(target, &prefix));
    let result = result.map_err(|error| target.failed(&what, &error))?.value;
    warn_about_skipped(result.skipped);
    if result.created + result.updated + result.deleted != 0 {
        // The rollback is done, so a failure to read it must not fail the command.
        match Box::pin(changed_secrets(prefix, result.revision, target)).await {
            Ok(changes) => warn_about_secrets("changed", &changes),
            Err(fatal) => output::warning(&format!("secret values may have changed: {}", fatal.reason)),
        }
    }
    output::result(target.output, &result, |&BatchResult { revision, created, updated, deleted, .. }| {
        if created + updated + deleted == 0 {
            return output::line(&format!("nothing to roll back to revision {to}"));
        }
        output::line(&format!(
            "rolled back to revision {to}, at revision {revision}: {created} created, {updated} updated, {deleted} deleted"
        ))
    })
}

/// For a compacted revision, returns the oldest one that is not, provided that the history of the prefix shows no change in
/// between. The caller's own request reports any error.
async fn substitute(prefix: &str, wanted: u64, target: &ClientTarget) -> Option<u64> {
    let client = target.client();
    let namespace = &target.namespace;
    let list = ListQuery {
        prefix: Some(prefix.to_owned()),
        limit: Some(1),
        at_revision: Some(wanted),
        ..ListQuery::default()
    };
    let Err(ClientError::Problem(problem)) = client.list_config(namespace, &list).await else {
        return None;
    };
    let oldest = problem.revision.filter(|_| problem.code() == ErrorCode::RevisionCompacted)?;
    let query = PrefixHistoryQuery {
        prefix: prefix.to_owned(),
        limit: Some(1),
        cursor: Some((oldest + 1).to_string()),
        ..PrefixHistoryQuery::default()
    };
    let last =
        client.prefix_history(namespace, &query).await.ok().and_then(|mut page| page.value.revisions.pop());
    let last = last.filter(|last| last.revision <= wanted)?;
    // That key has a version, so it is unreadable only if a restore has lost the revision, whose changes no history shows.
    let then = ReadQuery { at_revision: Some(wanted), ..ReadQuery::default() };
    let read = client.get_config(namespace, &last.first_key, &then).await;
    let is_lost = read.is_err_and(|error| error.code() == Some(ErrorCode::RevisionCompacted));
    (!is_lost).then_some(oldest)
}

async fn preview_rollback(
    prefix: String,
    to: u64,
    secrets: ShowSecrets,
    target: &ClientTarget,
) -> Result<(), Fatal> {
    // Only `to` can be left out to mean the current revision, so the diff is read forward and reversed.
    let mut diff = read_diff(prefix, to, None, secrets, target).await?;
    std::mem::swap(&mut diff.from, &mut diff.to);
    diff.changes.iter_mut().for_each(|change| std::mem::swap(&mut change.from, &mut change.to));
    let differing = diff.changes.len();
    let is_plain = |item: &ConfigItem| item.session.is_none() && item.managed_by.is_none();
    diff.changes.retain(|change| change.from.iter().chain(&change.to).all(is_plain));
    warn_about_skipped((differing - diff.changes.len()) as u64);
    print_diff(target, &diff)?;
    let marked = secret::list(target).await?;
    let changed = diff.changes.iter().map(|change| change.key.clone()).filter(|key| marked.cover(key));
    warn_about_secrets("would change", &Vec::from_iter(changed));
    output::notice(&format!(
        "dry run at revision {}: would change {}",
        diff.from,
        keys(diff.changes.len() as u64)
    ));
    Ok(())
}

/// Returns the secret keys under a prefix that one revision has changed.
async fn changed_secrets(prefix: String, revision: u64, target: &ClientTarget) -> Result<Vec<String>, Fatal> {
    let marked = secret::list(target).await?;
    if !marked.touch(&prefix) {
        return Ok(Vec::new());
    }
    let diff = read_diff(prefix, revision - 1, Some(revision), ShowSecrets::default(), target).await?;
    Ok(diff.changes.into_iter().map(|change| change.key).filter(|key| marked.cover(key)).collect())
}

fn warn_about_secrets(verb: &str, keys: &[String]) {
    if !keys.is_empty() {
        output::warning(&printable(&format!("the rollback {verb} secret values: {}", keys.join(", "))));
    }
}

fn warn_about_skipped(skipped: u64) {
    if skipped != 0 {
        output::warning(&format!(
            "a rollback of a prefix skips ephemeral and managed keys: {} skipped",
            keys(skipped)
        ));
    }
}

/// `holdfast config diff --prefix`. Returns whether the two revisions are equal.
pub(super) async fn diff(
    prefix: String,
    from: u64,
    to: Option<u64>,
    secrets: ShowSecrets,
    target: &ClientTarget,
) -> Result<bool, Fatal> {
    let substitute = substitute(&prefix, from, target).await.inspect(|oldest| {
        output::warning(&format!(
            "revision {from} is compacted, so revision {oldest} is used; it {SUBSTITUTE}"
        ));
    });
    let from = substitute.unwrap_or(from);
    let diff = read_diff(prefix, from, to, secrets, target).await?;
    print_diff(target, &diff)?;
    Ok(diff.changes.is_empty())
}

async fn read_diff(
    prefix: String,
    from: u64,
    to: Option<u64>,
    secrets: ShowSecrets,
    target: &ClientTarget,
) -> Result<PrefixDiff, Fatal> {
    any_key::warn_about_prefix(&prefix, target).await;
    let what = format!("compare revisions of {}", describe_prefix(target, &prefix));
    let mut query = PrefixDiffQuery { prefix, from, to, ..PrefixDiffQuery::default() };
    let mut changes = Vec::new();
    loop {
        let page = target.client().diff_prefix(&target.namespace, &query).await;
        let mut page = page.map_err(|error| target.failed(&what, &error))?.value;
        changes.append(&mut page.changes);
        query.cursor = page.next_cursor.take();
        if query.cursor.is_none() {
            secrets.mask(target, &mut changes).await?;
            return Ok(PrefixDiff { changes, ..page });
        }
    }
}

fn print_diff(target: &ClientTarget, diff: &PrefixDiff) -> Result<(), Fatal> {
    output::result(target.output, diff, |diff| {
        let text =
            |change| diff_for_stdout(&unified(change, &format!("@{}", diff.from), &format!("@{}", diff.to)));
        diff.changes.iter().try_for_each(|change| output::bytes(text(change).as_bytes()))
    })
}

/// Returns the unified diff of one key, whose names get these suffixes. An item without a value is secret.
pub(super) fn unified(KeyChange { from: old, to: new, .. }: &KeyChange, from: &str, to: &str) -> String {
    let name = |item: &Option<ConfigItem>, suffix: &str| match item {
        Some(item) => format!("{}{suffix}", item.key),
        None => "/dev/null".to_owned(),
    };
    let mut text = format!("--- {}\n+++ {}\n", name(old, from), name(new, to));
    if let (Some(old), Some(new)) = (old, new)
        && old.content_type != new.content_type
    {
        text.push_str(&format!("media type {} became {}\n", old.content_type, new.content_type));
    }
    if old.iter().chain(new).any(|item| item.value.is_none()) {
        return format!("{text}{MASK}\n");
    }
    let [old, new] =
        [old, new].map(|item| item.as_ref().and_then(|item| item.value.as_deref()).unwrap_or_default());
    match (std::str::from_utf8(old), std::str::from_utf8(new)) {
        (Ok(old), Ok(new)) => {
            let mut lines = TextDiff::configure();
            let lines = lines.timeout(DIFF_TIMEOUT).diff_lines(old, new);
            // Most values have no final newline, so it is mentioned only where it changes.
            let is_hinted = !old.is_empty() && !new.is_empty() && old.ends_with('\n') != new.ends_with('\n');
            text + &lines.unified_diff().missing_newline_hint(is_hinted).to_string()
        }
        _ if old == new => text,
        _ => text + &format!("binary values differ: {} bytes became {} bytes\n", old.len(), new.len()),
    }
}

/// `holdfast config history --prefix`.
pub(super) async fn history(prefix: String, limit: Option<u32>, target: &ClientTarget) -> Result<(), Fatal> {
    any_key::warn_about_prefix(&prefix, target).await;
    let what = format!("get the history of {}", describe_prefix(target, &prefix));
    let (wanted, limit) = page_limit(limit);
    let mut query = PrefixHistoryQuery { prefix, limit, ..PrefixHistoryQuery::default() };
    let mut revisions = Vec::new();
    loop {
        let page = target.client().prefix_history(&target.namespace, &query).await;
        let mut page = page.map_err(|error| target.failed(&what, &error))?.value;
        revisions.append(&mut page.revisions);
        query.cursor = page.next_cursor.take();
        if query.cursor.is_none() || wanted <= revisions.len() {
            revisions.truncate(wanted);
            return output::result(target.output, &PrefixHistory { revisions, ..page }, |history| {
                let rows: Vec<Vec<String>> = history.revisions.iter().map(history_row).collect();
                output::table(&["REVISION", "AGE", "CHANGES", "KEYS", "CALLER", "MESSAGE"], &rows)
            });
        }
    }
}

fn history_row(changes: &PrefixRevision) -> Vec<String> {
    let PrefixRevision { revision, age_ms, created, updated, deleted, first_key, note } = changes;
    let counts = [(created, "created"), (updated, "updated"), (deleted, "deleted")];
    let counts: Vec<String> = counts
        .iter()
        .filter(|(count, _)| **count != 0)
        .map(|(count, how)| format!("{count} {how}"))
        .collect();
    let keys = match (created + updated + deleted).saturating_sub(1) {
        0 => first_key.clone(),
        more => format!("{first_key} and {more} more"),
    };
    let [caller, message] = note_cells(note);
    vec![revision.to_string(), duration::brief(*age_ms), counts.join(", "), keys, caller, message]
}
