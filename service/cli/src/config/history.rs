//! `holdfast config history`, `diff` and `rollback`.

use std::io::IsTerminal;
use std::process::ExitCode;

use crate::config::secret::{MASK, ShowSecrets};
use clap::Args;
use holdfast_api::client::{WriteCondition, WriteOptions};
use holdfast_api::config::{
    AnnotatedHistory, AnnotatedVersion, ChangeNote, ConfigDiff, ConfigVersion, ETag, RollbackRequest,
};
use holdfast_api::duration;
use holdfast_api::query::{DiffQuery, HistoryQuery};
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::limits;

use crate::config::item::{GuardArg, describe_key, owner};
use crate::config::prefix::{self, PrefixWriteArgs, Selection, SelectionArgs};
use crate::config::{AnyKeyArg, MessageArg, secret};
use crate::output;
use crate::target::ClientTarget;

/// The flags of `holdfast config history`.
#[derive(Debug, Args)]
pub(super) struct HistoryArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    secrets: ShowSecrets,
    /// Show only the newest N versions
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

/// The flags of `holdfast config diff`.
#[derive(Debug, Args)]
pub(super) struct DiffArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    secrets: ShowSecrets,
    /// Revision to compare from, or a prefix to compare KEY with
    #[arg(value_name = "FROM")]
    from: String,
    /// Revision to compare to [default: the latest]
    #[arg(value_name = "TO")]
    to: Option<u64>,
    /// Read what the node has, without a leader, as on a retired cluster or a standby
    #[arg(long)]
    stale: bool,
}

/// The flags of `holdfast config rollback`.
#[derive(Debug, Args)]
pub(super) struct RollbackArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    secrets: ShowSecrets,
    /// Revision whose value to restore
    #[arg(long, value_name = "REV")]
    to: u64,
    #[command(flatten)]
    of_prefix: PrefixWriteArgs,
    /// Roll back only if the key exists and was last modified at this revision
    #[arg(long, value_name = "REV", conflicts_with = "prefix")]
    if_match: Option<u64>,
    #[command(flatten)]
    guard: GuardArg,
    /// Name of the tool or team that manages the key (informational)
    #[arg(long, value_name = "TEXT", conflicts_with = "prefix")]
    managed_by: Option<String>,
    #[command(flatten)]
    any: AnyKeyArg,
    #[command(flatten)]
    message: MessageArg,
}

/// Returns the number of rows that `--limit` asks for, and the size of a page.
pub(super) fn page_limit(limit: Option<u32>) -> (usize, Option<u32>) {
    let wanted = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    (wanted, limit.map(|limit| limit.min(u32::try_from(limits::PAGE_ROWS_MAX).unwrap_or(u32::MAX))))
}

/// Returns the caller and the first line of the message, for a table.
pub(super) fn note_cells(ChangeNote { caller, message }: &ChangeNote) -> [String; 2] {
    let mut lines = message.as_deref().unwrap_or("-").trim().lines();
    let first = lines.next().unwrap_or_default();
    let message = if lines.next().is_some() { format!("{first}…") } else { first.to_owned() };
    [caller.as_deref().unwrap_or("-").to_owned(), message]
}

/// `holdfast config history`.
pub(super) async fn history(args: HistoryArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let key = match args.selection.existing(target).await? {
        Selection::Key(key) => key,
        Selection::Prefix(prefix) => return prefix::history(prefix, args.limit, target).await,
    };
    let (wanted, limit) = page_limit(args.limit);
    let mut query = HistoryQuery { limit, ..HistoryQuery::default() };
    let mut merged: Option<AnnotatedHistory> = None;
    loop {
        let page = target.client().annotated_history(&target.namespace, &key, &query).await;
        let what = format!("get the history of {}", describe_key(target, &key));
        let mut page = page.map_err(|error| target.failed(&what, &error))?.value;
        query.cursor = page.next_cursor.take();
        match &mut merged {
            None => merged = Some(page),
            Some(merged) => merged.versions.append(&mut page.versions),
        }
        if let Some(merged) = &mut merged
            && (query.cursor.is_none() || wanted <= merged.versions.len())
        {
            merged.versions.truncate(wanted);
            if args.secrets.masked(target).await?.cover(&key) {
                for AnnotatedVersion { version, .. } in &mut merged.versions {
                    if let ConfigVersion::Written(written) = version {
                        written.item.value = None;
                    }
                }
            }
            return output::result(target.output, merged, show_history);
        }
    }
}

fn show_history(history: &AnnotatedHistory) -> Result<(), Fatal> {
    let headings = ["REVISION", "AGE", "VERSION", "OWNER", "VALUE", "CALLER", "MESSAGE"];
    let has_notes = history.versions.iter().any(|version| version.note != ChangeNote::default());
    let columns = if has_notes { headings.len() } else { headings.len() - 2 };
    let row = |AnnotatedVersion { version, note }: &AnnotatedVersion| {
        let (what, owner, value) = match version {
            ConfigVersion::Deleted(deleted) => {
                let how = if deleted.expired { "expired" } else { "deleted" };
                (how.to_owned(), "-".to_owned(), String::new())
            }
            ConfigVersion::Written(written) => {
                let item = &written.item;
                (item.version.to_string(), owner(item), secret::preview(item))
            }
        };
        let cells =
            [version.mod_revision().to_string(), duration::brief(version.age_ms()), what, owner, value];
        cells.into_iter().chain(note_cells(note)).take(columns).collect()
    };
    let rows: Vec<Vec<String>> = history.versions.iter().map(row).collect();
    output::table(&headings[..columns], &rows)
}

/// `holdfast config diff`. The exit code is 1 when the two differ.
pub(super) async fn diff(args: DiffArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    let DiffArgs { selection, secrets, from, to, stale } = args;
    let target = &target.stale_if(stale);
    let from = match from.parse() {
        Ok(from) => from,
        Err(_) if to.is_none() && (from.ends_with('/') || selection.key.ends_with('/')) => {
            return super::compare::prefixes([&selection.key, &from], secrets, target).await;
        }
        Err(_) => {
            return Err(Fatal::new(
                ExitReason::Usage,
                format!(
                    "invalid value '{}' for '<FROM>': expected a revision, or a prefix that ends with /",
                    printable(&from)
                ),
            ));
        }
    };
    let is_equal = match selection.existing(target).await? {
        Selection::Key(key) => diff_key(key, from, to, secrets, target).await?,
        Selection::Prefix(prefix) => prefix::diff(prefix, from, to, secrets, target).await?,
    };
    Ok(if is_equal { ExitCode::SUCCESS } else { ExitCode::from(ExitReason::Refused.code()) })
}

async fn diff_key(
    key: String,
    from: u64,
    to: Option<u64>,
    secrets: ShowSecrets,
    target: &ClientTarget,
) -> Result<bool, Fatal> {
    let query = DiffQuery { from, to, consistency: None, min_revision: None };
    let diff = target.client().diff_config(&target.namespace, &key, &query).await;
    let what = format!("compare versions of {}", describe_key(target, &key));
    let mut diff = diff.map_err(|error| target.failed(&what, &error))?.value;
    if secrets.masked(target).await?.cover(&key) {
        diff.unified = (!diff.equal).then(|| format!("{MASK}\n"));
        diff.from_sha256 = None;
        diff.to_sha256 = None;
    }
    output::result(target.output, &diff, |diff: &ConfigDiff| output::bytes(diff_text(diff).as_bytes()))?;
    Ok(diff.equal)
}

fn diff_text(diff: &ConfigDiff) -> String {
    if diff.equal {
        return String::new();
    }
    let Some(unified) = &diff.unified else {
        let side = |revision: u64, sha256: &Option<String>| match sha256 {
            Some(sha256) => format!("at {revision}: sha256 {sha256}\n"),
            None => format!("at {revision}: no value\n"),
        };
        let sides = side(diff.from, &diff.from_sha256) + &side(diff.to, &diff.to_sha256);
        return format!("the values differ but cannot be shown as a text diff\n{sides}");
    };
    diff_for_stdout(unified)
}

/// Colors a diff and escapes its control characters for a terminal, but leaves it unchanged for a file.
pub(super) fn diff_for_stdout(unified: &str) -> String {
    let terminal = std::io::stdout().is_terminal();
    let plain = std::env::var_os("NO_COLOR").is_some_and(|set| !set.is_empty())
        || std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if terminal { for_terminal(unified, !plain) } else { unified.to_owned() }
}

fn for_terminal(unified: &str, colored: bool) -> String {
    let mut text = String::new();
    for line in unified.split_inclusive('\n') {
        let (line, end) = line.strip_suffix('\n').map_or((line, ""), |line| (line, "\n"));
        let safe: Vec<String> = line.split('\t').map(printable).collect();
        let safe = safe.join("\t");
        let color = match safe.as_bytes() {
            _ if !colored => None,
            [b'-', b'-', b'-', b' ', ..] | [b'+', b'+', b'+', b' ', ..] => Some("1"),
            [b'@', ..] => Some("36"),
            [b'-', ..] => Some("31"),
            [b'+', ..] => Some("32"),
            _ => None,
        };
        match color {
            Some(color) => text.push_str(&format!("\x1b[{color}m{safe}\x1b[0m{end}")),
            None => text.push_str(&(safe + end)),
        }
    }
    text
}

/// `holdfast config rollback`.
pub(super) async fn rollback(args: RollbackArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let RollbackArgs { selection, secrets, to, of_prefix, if_match, guard, managed_by, any, message } = args;
    let client = message.client(target.client());
    let key = match selection.written(any.any_key)? {
        Selection::Key(key) => key,
        Selection::Prefix(prefix) => {
            return prefix::rollback((prefix, to, secrets), &of_prefix, guard.into_guard(), &client, target)
                .await;
        }
    };
    of_prefix.reject_for_key()?;
    let condition =
        if_match.map_or(WriteCondition::None, |revision| WriteCondition::Revision(ETag(revision)));
    let options =
        WriteOptions { condition, guard: guard.into_guard(), managed_by, ..WriteOptions::default() };
    let request = RollbackRequest { to_revision: to };
    let written = client.rollback_config(&target.namespace, &key, &request, &options).await;
    let what = format!("roll back {}", describe_key(target, &key));
    let written = written.map_err(|error| target.failed(&what, &error))?.value;
    output::result(target.output, &written, |written| {
        let key = printable(&written.key);
        output::line(&format!(
            "{key} rolled back to the value of revision {to}, at revision {}",
            written.mod_revision
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIFIED: &str = "--- a\n+++ b\n@@ -1 +1 @@\n-x\ty\x1b[2J\n+z\n same";

    #[test]
    fn a_diff_is_colored_and_escaped() {
        let colored = "\x1b[1m--- a\x1b[0m\n\x1b[1m+++ b\x1b[0m\n\x1b[36m@@ -1 +1 @@\x1b[0m\n\
            \x1b[31m-x\ty\\u{1b}[2J\x1b[0m\n\x1b[32m+z\x1b[0m\n same";
        assert_eq!(for_terminal(UNIFIED, true), colored);
        assert_eq!(for_terminal(UNIFIED, false), UNIFIED.replace('\x1b', "\\u{1b}"));
    }

    #[test]
    fn values_without_a_text_diff_are_shown_by_their_digests() {
        let diff = ConfigDiff {
            key: "a".to_owned(),
            from: 3,
            to: 9,
            equal: false,
            unified: None,
            from_sha256: None,
            to_sha256: Some("ab".to_owned()),
        };
        let expected = "the values differ but cannot be shown as a text diff\n\
            at 3: no value\nat 9: sha256 ab\n";
        assert_eq!(diff_text(&diff), expected);
        assert_eq!(diff_text(&ConfigDiff { equal: true, ..diff }), "");
    }
}
