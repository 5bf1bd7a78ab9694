//! `holdfast config edit PREFIX/`: opens the keys of a prefix as one document, and writes those that have changed.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_api::config::ConfigItem;
use holdfast_api::query::ListQuery;
use holdfast_api::terminal::printable;
use holdfast_formats::document::{Change, Document, DocumentFormat};
use holdfast_runtime::exit::{ExitReason, Fatal};
use similar::TextDiff;

use crate::config::edit::{EditFile, open_editor, temp_file_error};
use crate::config::history::diff_for_stdout;
use crate::config::import::apply::{Batches, ImportWriter};
use crate::config::import::plan::{ImportPlan, ImportStep};
use crate::config::item::list_all;
use crate::config::prefix::describe_prefix;
use crate::config::secret::ShowSecrets;
use crate::config::syntax::SyntaxArg;
use crate::target::ClientTarget;
use crate::{confirm, names, output};

/// The time after which a diff may be longer than necessary.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);
/// The keys that a notice lists.
const LISTED_MAX: usize = 5;

pub(super) struct DocumentEdit<'a> {
    pub(super) prefix: &'a str,
    pub(super) format: Option<DocumentFormat>,
    pub(super) secrets: ShowSecrets,
    pub(super) syntax: SyntaxArg,
    pub(super) is_confirmed: bool,
    pub(super) message: &'a str,
}

/// Returns the changed lines of a document.
pub(super) fn diff(old: &str, new: &str, [from, to]: [&str; 2]) -> String {
    let lines = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(old, new);
    diff_for_stdout(&lines.unified_diff().header(from, to).to_string())
}

impl DocumentEdit<'_> {
    pub(super) async fn run(self, target: &ClientTarget) -> Result<(), Fatal> {
        let prefix = &names::folder(self.prefix).map_err(|cause| Fatal::new(ExitReason::Usage, cause))?;
        let what = format!("edit {}", describe_prefix(target, prefix));
        let (_, items) = read(target, prefix).await?;
        let masked = self.secrets.masked(target).await?;
        let format = self.format.unwrap_or_else(|| DocumentFormat::of(&items));
        let document = Document::new(&items, format, |key| masked.cover(&format!("{prefix}{key}")));
        if !document.left_out.is_empty() {
            let listed = Vec::from_iter(document.left_out.iter().take(LISTED_MAX));
            output::notice(&format!(
                "{} keys are not in the document and stay as they are, such as {listed:?}: they are binary or ephemeral, or \
                 {} cannot hold them",
                document.left_out.len(),
                format.name()
            ));
        }
        let file = EditFile::new(&format!("keys.{}", format.name()), &document.text)
            .map_err(|error| temp_file_error(&what, &error))?;
        loop {
            let is_finished = open_editor(&what, file.path()).await?;
            let text = file.read().map_err(|error| temp_file_error(&what, &error))?;
            let saved = if is_finished {
                self.save(target, prefix, &document, &text).await
            } else {
                Err(Fatal::new(ExitReason::Refused, "terminated; nothing was changed"))
            };
            let Err(mut fatal) = saved else { return Ok(()) };
            fatal.reason = format!("cannot {what}: {}", fatal.reason);
            // Only a mistake in the text can be mended there.
            let is_mendable = is_finished && fatal.exit == ExitReason::Refused && confirm::is_interactive();
            if !(is_mendable && confirm::agrees(format!("error: {}\nEdit it again?", fatal.reason)).await) {
                return Err(
                    file.kept_with(fatal, |path| format!("\n  your edit is saved in {}", path.display()))
                );
            }
        }
    }

    async fn save(
        &self,
        target: &ClientTarget,
        prefix: &str,
        document: &Document,
        text: &[u8],
    ) -> Result<(), Fatal> {
        let refused = |cause: &str| Fatal::new(ExitReason::Refused, format!("{cause}; nothing was changed"));
        let edit = document.edit(text).map_err(|error| refused(&error.to_string()))?;
        edit.notices.iter().for_each(|notice| output::notice(notice));
        if edit.changes.is_empty() {
            return output::done(target.output, "no key has changed; nothing was written");
        }
        let masked = self.secrets.masked(target).await?;
        let after = document.text_after(&edit.changes, |key| masked.cover(&format!("{prefix}{key}")));
        let name = if prefix.is_empty() { "keys" } else { prefix };
        diff(&document.text, &after, [name, name]).lines().for_each(output::notice);

        let with_line = |fatal| with_line(fatal, prefix, &edit.changes);
        for Change { key, old, new, .. } in &edit.changes {
            let Some(ConfigItem { content_type, value: Some(value), .. }) = new else { continue };
            let old = async { old.as_ref()?.value.clone() };
            self.syntax
                .check(&format!("{prefix}{key}"), content_type, value, old)
                .await
                .map_err(with_line)?;
        }
        let steps = |revision_of: &dyn Fn(&Change) -> u64| ImportPlan {
            steps: edit.changes.iter().map(|change| step(prefix, change, revision_of(change))).collect(),
            ..ImportPlan::default()
        };
        let plan = steps(&|change| change.old.as_ref().map_or(0, |old| old.mod_revision));
        let replan = async || {
            let (revision, items) = read(target, prefix).await?;
            let revisions = BTreeMap::from_iter(items.into_iter().map(|item| (item.key, item.mod_revision)));
            Ok((revision, steps(&|change| revisions.get(&change.key).copied().unwrap_or(0))))
        };
        let keys = Vec::from_iter(plan.steps.iter().map(|step| (step.key(), step.item())));
        super::schema::check_trees(target, prefix, &keys).await?;
        if confirm::is_interactive()
            && !self.is_confirmed
            && !confirm::agrees("Save these changes?".to_owned()).await
        {
            return Err(Fatal::new(ExitReason::Usage, "not confirmed; nothing was changed"));
        }

        let (revision, current): (u64, ImportPlan) = replan().await?;
        if let Some((step, _)) = plan.steps.iter().zip(&current.steps).find(|(planned, now)| planned != now) {
            let cause = format!(
                "another client has changed {} meanwhile; nothing was changed",
                printable(step.key())
            );
            return Err(with_line(Fatal::new(ExitReason::Conflict, cause)));
        }
        let writer =
            ImportWriter { target, message: self.message, scope: prefix, revision, batches: Batches::Never };
        let revisions = Box::pin(writer.apply(&plan, replan)).await.map_err(with_line)?;
        let count =
            if plan.steps.len() == 1 { "1 key".to_owned() } else { format!("{} keys", plan.steps.len()) };
        let revision = revisions.last().copied().unwrap_or_default();
        let changed = Vec::from_iter(plan.steps.iter().map(ImportStep::key));
        output::result(target.output, &serde_json::json!({ "revision": revision, "keys": changed }), |_| {
            output::line(&format!("{count} changed in revision {revision}"))
        })
    }
}

/// Reads the keys of a prefix, without that prefix.
async fn read(target: &ClientTarget, prefix: &str) -> Result<(u64, Vec<ConfigItem>), Fatal> {
    let query = ListQuery {
        prefix: (!prefix.is_empty()).then(|| prefix.to_owned()),
        values: true,
        ..ListQuery::default()
    };
    let list = list_all(target, &query).await?;
    let named =
        |item: ConfigItem| Some(ConfigItem { key: item.key.strip_prefix(prefix)?.to_owned(), ..item });
    Ok((list.revision, list.items.into_iter().filter_map(named).collect()))
}

/// Returns the write of a change, on the condition that its key has a revision, or 0 for none.
fn step(prefix: &str, change: &Change, revision: u64) -> ImportStep {
    let key = format!("{prefix}{}", change.key);
    match change.new.clone() {
        None => ImportStep::Delete { key, revision },
        Some(new) if revision == 0 => ImportStep::Create(ConfigItem { key, ..new }),
        Some(new) => ImportStep::Update(ConfigItem { key, ..new }, revision),
    }
}

/// Adds the line of the key that an error names.
fn with_line(mut fatal: Fatal, prefix: &str, changes: &[Change]) -> Fatal {
    let named = changes.iter().filter(|change| fatal.reason.contains(&format!(" {prefix}{} ", change.key)));
    if let Some(line) = named.filter_map(|change| change.line).next() {
        fatal.reason = format!("line {line}: {}", fatal.reason);
    }
    fatal
}
