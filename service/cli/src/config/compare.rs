//! The difference between two prefixes, or two releases.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::process::ExitCode;

use holdfast_api::client::ConfigSnapshot;
use holdfast_api::config::{ConfigItem, KeyChange};
use holdfast_formats::document::{DocumentDiff, DocumentFormat};
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::config::history::diff_for_stdout;
use crate::config::prefix::unified;
use crate::config::secret::ShowSecrets;
use crate::config::{document, source};
use crate::output;
use crate::target::ClientTarget;

/// `holdfast config diff A/ B/`.
pub(super) async fn prefixes(
    [from, to]: [&str; 2],
    secrets: ShowSecrets,
    target: &ClientTarget,
) -> Result<ExitCode, Fatal> {
    let from = source::read(target, &source::folders([from])?, None).await?;
    let to = source::read(target, &source::folders([to])?, Some(from.revision)).await?;
    print(&from, &to, None, secrets, target).await
}

/// Prints the keys that differ, and returns the exit code of `diff`. With a format, and for a release on a terminal, they are
/// the lines of one document.
pub(super) async fn print(
    from: &ConfigSnapshot,
    to: &ConfigSnapshot,
    format: Option<DocumentFormat>,
    secrets: ShowSecrets,
    target: &ClientTarget,
) -> Result<ExitCode, Fatal> {
    let names: BTreeSet<_> = from.items.keys().chain(to.items.keys()).collect();
    let is_same = |a: &ConfigItem, b: &ConfigItem| (&a.value, &a.content_type) == (&b.value, &b.content_type);
    let changes = names.into_iter().map(|name| KeyChange {
        key: name.clone(),
        from: from.items.get(name).cloned(),
        to: to.items.get(name).cloned(),
    });
    let mut changes: Vec<_> = changes
        .filter(|it| !it.from.as_ref().zip(it.to.as_ref()).is_some_and(|(a, b)| is_same(a, b)))
        .collect();
    let masked = secrets.masked(target).await?;
    for change in &mut changes {
        if from.origins(&change.key).chain(to.origins(&change.key)).any(|key| masked.cover(key)) {
            change.from.iter_mut().chain(&mut change.to).for_each(|item| item.value = None);
        }
    }
    let as_document = format.is_some() || (from.release.is_some() && std::io::stdout().is_terminal());
    let documents = as_document.then(|| DocumentDiff::new(from, to, format, |key| masked.cover(key)));
    let [from, to] =
        [from, to].map(|side| side.release.as_ref().map(|name| format!("@{name}")).unwrap_or_default());
    output::result(target.output, &serde_json::json!({ "changes": changes }), |_| {
        if let Some(DocumentDiff { texts: [old, new], .. }) = &documents {
            output::bytes(document::diff(old, new, [&from, &to]).as_bytes())?;
        }
        changes
            .iter()
            .filter(|change| !documents.as_ref().is_some_and(|it| it.shown.contains(&change.key)))
            .try_for_each(|change| output::bytes(diff_for_stdout(&unified(change, &from, &to)).as_bytes()))
    })?;
    Ok(if changes.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(ExitReason::Refused.code()) })
}
