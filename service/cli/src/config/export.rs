//! `holdfast config export`: all items under a prefix, read at one revision.

use clap::Args;
use holdfast_api::query::ListQuery;
use holdfast_runtime::exit::Fatal;

use crate::config::archive::{self, ExportHeader};
use crate::config::item::list_all;
use crate::output;
use crate::progress::ProgressLine;
use crate::target::ClientTarget;

/// The flags of `holdfast config export`.
#[derive(Debug, Args)]
pub(super) struct ExportArgs {
    /// Export only keys that start with this prefix
    #[arg(value_name = "PREFIX")]
    prefix: Option<String>,
    /// Export the keys as of this revision
    #[arg(long, value_name = "REV")]
    at: Option<u64>,
}

/// `holdfast config export`.
pub(super) async fn export(args: ExportArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let ExportArgs { prefix, at } = args;
    let namespace = &target.namespace;
    // Count first: the header contains the number of items, and the progress bar needs it.
    let mut query = ListQuery { prefix, at_revision: at, ..ListQuery::default() };
    let counted = list_all(target, &query).await?;
    let total = counted.items.len() as u64;
    let prefix = query.prefix.as_deref().unwrap_or_default();
    let header = ExportHeader::new(namespace, counted.revision, prefix, total);
    output::bytes(archive::line(&header).as_bytes())?;
    let mut progress = ProgressLine::on_terminal();
    query = ListQuery { values: true, at_revision: Some(counted.revision), ..query };
    let mut written = 0;
    while written < total {
        let page = target.client().list_config(namespace, &query).await;
        let what = format!("export keys from namespace {namespace}");
        let page = page.map_err(|error| target.failed(&what, &error))?.value;
        let text: String = page.items.iter().map(archive::line).collect();
        output::bytes(text.as_bytes())?;
        written += page.items.len() as u64;
        if let Some(progress) = &mut progress {
            progress.update(&format!("{written} of {total} keys"), Some(total.saturating_sub(written)));
        }
        let Some(cursor) = page.next_cursor else { break };
        query = ListQuery { cursor: Some(cursor), at_revision: None, ..query };
    }
    Ok(())
}
