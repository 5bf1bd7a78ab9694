//! `holdfast config export`: all items under a prefix, read at one revision.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use holdfast_api::client::ConfigError;
use holdfast_api::query::ListQuery;
use holdfast_runtime::document::Syntax;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::config::item::list_all;
use crate::progress::ProgressLine;
use crate::target::ClientTarget;
use crate::{config::source, output};
use holdfast_formats::archive::{self, ExportHeader};
use holdfast_formats::{EnvReader, directory, write};

/// The flags of `holdfast config export`.
#[derive(Debug, Args)]
pub(super) struct ExportArgs {
    /// Export only keys that start with this prefix. Of several, a later one overrides an earlier one
    #[arg(value_name = "PREFIX")]
    prefixes: Vec<String>,
    /// Export this release of the last PREFIX instead of the keys
    #[arg(long, value_name = "NAME", conflicts_with = "at")]
    release: Option<String>,
    /// Export the keys as of this revision
    #[arg(long, value_name = "REV")]
    at: Option<u64>,
    /// Format of the output. All but ndjson have only keys and values, and omit PREFIX from the keys
    #[arg(long, value_enum, default_value_t = ExportFormat::Ndjson)]
    format: ExportFormat,
    /// Directory to write with --format directory. It must be missing or empty
    #[arg(long, value_name = "DIR", required_if_eq("format", "directory"))]
    to: Option<PathBuf>,
    /// Name of the ConfigMap [default: derived from PREFIX]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Programs that must read the output of --format env correctly. The export fails for a key that
    /// one of them would misread [default: all of them]
    #[arg(long, value_enum, value_name = "READER[,READER]", value_delimiter = ',')]
    env_reader: Option<Vec<EnvReader>>,
    /// Accept a prefix that has no keys. The format ndjson always does
    #[arg(long)]
    allow_empty: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ExportFormat {
    /// A header line, then one line for each key with all its metadata
    Ndjson,
    /// One file for each key
    #[value(alias = "dir")]
    Directory,
    /// Nested JSON objects
    Json,
    /// Nested YAML maps
    #[value(alias = "yml")]
    Yaml,
    /// NAME=VALUE lines of a .env file
    #[value(alias = "dotenv")]
    Env,
    /// TOML tables
    Toml,
    /// Java properties, with names joined by dots
    Properties,
    /// INI, with a section for each folder
    Ini,
    /// A Kubernetes ConfigMap manifest
    Configmap,
}

/// `holdfast config export`.
pub(super) async fn export(args: ExportArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let ExportArgs { mut prefixes, release, at, format, to, name, env_reader, allow_empty } = args;
    let usage = |cause: &str| Fatal::new(ExitReason::Usage, cause);
    if to.is_some() != (format == ExportFormat::Directory) {
        return Err(usage("--to and --format directory go together; other formats go to standard output"));
    }
    if name.is_some() && format != ExportFormat::Configmap {
        return Err(usage("--name needs --format configmap"));
    }
    if env_reader.is_some() && format != ExportFormat::Env {
        return Err(usage("--env-reader needs --format env"));
    }
    if format == ExportFormat::Ndjson {
        if prefixes.len() > 1 || release.is_some() {
            return Err(usage("layers and releases need another --format, such as yaml"));
        }
        return archive(prefixes.pop(), at, target).await;
    }
    let prefixes = source::folders(prefixes)?;
    let last = prefixes.last().map_or("", String::as_str);
    let snapshot = match release {
        Some(release) => super::release::read(target, last, &release).await?.into(),
        None => {
            let snapshot = source::read_at(target, &prefixes, at).await?;
            if let Some(prefix) = snapshot.empty_prefixes.first().filter(|_| !allow_empty) {
                return Err(source::failed(target, &ConfigError::Empty(prefix.clone())));
            }
            snapshot
        }
    };
    source::warnings(&prefixes, &snapshot).iter().for_each(|warning| output::warning(warning));
    let items = source::items(&snapshot);
    let syntax = [
        (ExportFormat::Json, Syntax::Json),
        (ExportFormat::Yaml, Syntax::Yaml),
        (ExportFormat::Toml, Syntax::Toml),
    ];
    let syntax = syntax.into_iter().find(|(of, _)| *of == format);
    let warnings = syntax.map(|(_, syntax)| write::lost_types(&items, syntax)).unwrap_or_default();
    let written = match format {
        ExportFormat::Ndjson => unreachable!("it has returned above"),
        ExportFormat::Directory => {
            let secrets = super::secret::list(target).await?;
            let mode_of = |name: &str| {
                snapshot.origins(name).any(|key| secrets.cover(key)).then_some(directory::PRIVATE_MODE)
            };
            directory::export(&to.unwrap_or_default(), &source::files(&snapshot), mode_of)
                .map(|()| String::new())
        }
        ExportFormat::Json => write::json(&items),
        ExportFormat::Yaml => write::yaml(&items),
        ExportFormat::Toml => write::toml(&items),
        ExportFormat::Properties => write::properties(&items),
        ExportFormat::Env => write::env(&items, env_reader.as_deref().unwrap_or_default()),
        ExportFormat::Ini => write::ini(&items),
        ExportFormat::Configmap => write::config_map(&items, &name.unwrap_or(object_name(last))),
    };
    warnings.iter().for_each(|warning| output::warning(warning));
    let text = written.map_err(|cause| {
        Fatal::new(
            ExitReason::Refused,
            format!("cannot export: {cause}\n  next:  --format ndjson holds any keys"),
        )
    })?;
    output::bytes(text.as_bytes())
}

/// Derives the name of a Kubernetes object from a prefix.
fn object_name(prefix: &str) -> String {
    let words: Vec<&str> =
        prefix.split(|c: char| !c.is_ascii_alphanumeric()).filter(|it| !it.is_empty()).collect();
    if words.is_empty() { "config".to_owned() } else { words.join("-").to_ascii_lowercase() }
}

async fn archive(prefix: Option<String>, at: Option<u64>, target: &ClientTarget) -> Result<(), Fatal> {
    let namespace = &target.namespace;
    // Count first: the header contains the number of items, and the progress bar needs it.
    let mut query = ListQuery { prefix, at_revision: at, ..ListQuery::default() };
    let counted = list_all(target, &query).await?;
    let total = counted.items.len() as u64;
    let prefix = query.prefix.as_deref().unwrap_or_default();
    let mut header = ExportHeader::new(namespace, counted.revision, prefix, total);
    let marks = super::secret::list(target).await?.prefixes.into_iter();
    header.secrets =
        marks.filter(|mark| counted.items.iter().any(|item| item.key.starts_with(mark))).collect();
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
