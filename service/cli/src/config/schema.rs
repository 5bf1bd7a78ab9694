//! `holdfast config schema`: the JSON Schemas that the values below a prefix must fit.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use holdfast_api::config::{ConfigSchema, SchemaReport};
use holdfast_api::{ErrorCode, config::ConfigItem, query::ListQuery, terminal::printable, text};
use holdfast_runtime::document::VALUES_KEYWORD;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::limits;
use serde_json::Value;

use crate::config::prefix::describe_prefix;
use crate::output;
use crate::target::ClientTarget;
use holdfast_formats::json::without_comments;

/// The flags of `holdfast config schema`.
#[derive(Debug, Args)]
pub(super) struct SchemaArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Bind a JSON Schema to a prefix
    ///
    /// From then on, a value that does not fit cannot be written to a key with this prefix.
    /// Existing values that do not fit are kept and listed. An earlier schema of the same prefix
    /// is replaced; those of other prefixes still apply. In a secure cluster, this requires the
    /// role owner.
    #[command(
        verbatim_doc_comment,
        override_usage = "holdfast config schema set [OPTIONS] <PREFIX> <FILE>",
        after_help = "Examples:
  holdfast config schema set services/ service.schema.json
  echo 'type: integer' | holdfast config schema set limits/ -"
    )]
    Set(SetArgs),
    /// Print the schema of a prefix
    #[command(after_help = "Example:
  holdfast config schema get services/ > service.schema.json")]
    Get(PrefixArg),
    /// List the prefixes that have a schema
    #[command(after_help = "Example:
  holdfast config schema list")]
    List,
    /// Remove the schema of a prefix
    #[command(after_help = "Example:
  holdfast config schema rm services/")]
    Rm(PrefixArg),
}

#[derive(Debug, Args)]
struct PrefixArg {
    /// Prefix that the schema is bound to
    #[arg(value_name = "PREFIX")]
    prefix: String,
}

#[derive(Debug, Args)]
struct SetArgs {
    /// Start of the keys that must fit; `app` also matches `apple`, so end it with /
    #[arg(value_name = "PREFIX")]
    prefix: String,
    /// Schema in JSON or YAML, or - to read it from standard input
    #[arg(value_name = "FILE", required_unless_present = "file")]
    path: Option<PathBuf>,
    /// The same as FILE, spelled as in `config put`.
    #[arg(short, long, hide = true, conflicts_with = "path")]
    file: Option<PathBuf>,
    /// How values are read: `parsed` as their media type says, also YAML and TOML; `tree` as the leaves of one imported document;
    /// `json` as JSON or else as a string [default: as by the prefix's present schema, or parsed]
    #[arg(long, value_name = "HOW", value_parser = ["parsed", "tree", "json"])]
    values: Option<String>,
}

/// Runs the command.
pub(super) async fn run(args: SchemaArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let client = target.client();
    let namespace = &target.namespace;
    let failed = |verb: &str, prefix: &str, error| {
        target.failed(&format!("{verb} the schema of {}", describe_prefix(target, prefix)), &error)
    };
    match args.command {
        Command::Set(SetArgs { prefix, path, file, values }) => {
            let mut schema = read(&path.or(file).unwrap_or_default())?;
            let values = match values.map(Value::from).or_else(|| schema.get(VALUES_KEYWORD).cloned()) {
                Some(values) => values,
                None => match client.get_schema(namespace, &prefix).await {
                    Ok(bound) => bound.value.schema[VALUES_KEYWORD].clone(),
                    Err(error) if error.code() == Some(ErrorCode::KeyNotFound) => "parsed".into(),
                    Err(error) => return Err(failed("set", &prefix, error)),
                },
            };
            if !values.is_null() {
                schema[VALUES_KEYWORD] = values;
            }
            super::any_key::warn_about_prefix(&prefix, target).await;
            let report = client.put_schema(namespace, &prefix, &schema).await;
            show_report(target, &report.map_err(|error| failed("set", &prefix, error))?.value)
        }
        Command::Get(PrefixArg { prefix }) => {
            let bound = client.get_schema(namespace, &prefix).await;
            let mut bound = bound.map_err(|error| failed("read", &prefix, error))?.value;
            // `set` adds it by default.
            bound
                .schema
                .as_object_mut()
                .into_iter()
                .for_each(|schema| schema.retain(|name, value| name != VALUES_KEYWORD || value != "parsed"));
            output::result(target.output, &bound, |bound| output::line(&format!("{:#}", bound.schema)))
        }
        Command::List => {
            let list = client.list_schemas(namespace).await;
            let what = format!("list schemas in namespace {namespace}");
            output::result(
                target.output,
                &list.map_err(|error| target.failed(&what, &error))?.value,
                |list| {
                    output::table(
                        &["PREFIX", "REVISION", "TITLE"],
                        &list.items.iter().map(row).collect::<Vec<_>>(),
                    )
                },
            )
        }
        Command::Rm(PrefixArg { prefix }) => {
            client
                .delete_schema(namespace, &prefix)
                .await
                .map_err(|error| failed("remove", &prefix, error))?;
            output::done(target.output, &format!("schema of {} removed", describe_prefix(target, &prefix)))
        }
    }
}

/// Checks each whole tree that an import changes. The leader checks only single keys, and so misses a required one that is absent.
pub(super) async fn check_trees(
    target: &ClientTarget,
    scope: &str,
    changes: &[(&str, Option<&ConfigItem>)],
) -> Result<(), Fatal> {
    let schemas = target.client().list_schemas(&target.namespace).await;
    let schemas = schemas.map_err(|error| target.failed("list the schemas", &error))?.value.items;
    for ConfigSchema { prefix, schema, .. } in schemas {
        if schema[VALUES_KEYWORD] != "tree"
            || !prefix.starts_with(scope)
            || !changes.iter().any(|(key, _)| key.starts_with(&prefix))
        {
            continue;
        }
        let query = ListQuery { prefix: Some(prefix.clone()), values: true, ..ListQuery::default() };
        let present = super::item::list_all(target, &query).await?.items;
        let items: BTreeMap<_, _> = present
            .iter()
            .map(|item| (item.key.as_str(), Some(item)))
            .chain(changes.iter().copied())
            .collect();
        let items = items.into_iter().filter_map(|(key, item)| {
            Some(ConfigItem {
                key: key.strip_prefix(&prefix)?.trim_start_matches('/').to_owned(),
                ..item?.clone()
            })
        });
        let check = || {
            let tree = holdfast_formats::write::json(&items.collect::<Vec<_>>())?
                .parse::<Value>()
                .map_err(|error| error.to_string())?;
            let validator =
                jsonschema::options().offline().build(&schema).map_err(|error| error.to_string())?;
            // The leader checks the leaves, and knows that one from `config put` can be a number.
            let mistake = validator.iter_errors(&tree).find(|error| error.instance().is_object());
            mistake.map_or(Ok(()), |error| {
                Err(format!("at {:?}: {}", error.instance_path().as_str(), error.masked()))
            })
        };
        check().map_err(|why| {
            Fatal::new(
                ExitReason::Refused,
                printable(&format!(
                    "the keys would not fit the schema of {prefix:?}: {why}; nothing was written"
                )),
            )
        })?;
    }
    Ok(())
}

fn row(ConfigSchema { prefix, revision, schema }: &ConfigSchema) -> Vec<String> {
    let prefix = if prefix.is_empty() { "''" } else { prefix };
    vec![prefix.to_owned(), revision.to_string(), schema["title"].as_str().unwrap_or("-").to_owned()]
}

fn show_report(target: &ClientTarget, report: &SchemaReport) -> Result<(), Fatal> {
    output::result(target.output, report, |SchemaReport { prefix, revision, violations, complete: _ }| {
        output::line(&format!("schema bound to {} at revision {revision}", describe_prefix(target, prefix)))?;
        let rows = violations.iter().map(|violation| {
            let path = if violation.pointer.is_empty() { "-" } else { &violation.pointer };
            vec![violation.key.clone(), path.to_owned(), violation.message.clone()]
        });
        if violations.is_empty() {
            Ok(())
        } else {
            output::table(&["KEY", "PATH", "MISTAKE"], &rows.collect::<Vec<_>>())
        }
    })?;
    if !report.violations.is_empty() {
        output::warning("some existing values do not fit the schema; they were kept");
    }
    if !report.complete {
        output::warning("the check of existing values stopped early, so more of them may not fit");
    }
    Ok(())
}

fn read(path: &Path) -> Result<Value, Fatal> {
    // Indentation, comments and UTF-16 make a file larger than the schema that is sent.
    let bytes_max = 16 * limits::SCHEMA_BYTES_MAX as u64;
    let (name, text) = if path.as_os_str() == "-" {
        ("standard input".to_owned(), text::read(output::stdin(), bytes_max))
    } else {
        let text = std::fs::File::open(path).map_err(Into::into).and_then(|file| text::read(file, bytes_max));
        (path.display().to_string(), text)
    };
    let is_yaml = path
        .extension()
        .is_some_and(|extension| ["yaml", "yml"].iter().any(|yaml| extension.eq_ignore_ascii_case(yaml)));
    let schema = text.map_err(|error| error.to_string()).and_then(|text| parse(&text, is_yaml));
    schema.map_err(|why| {
        Fatal::new(ExitReason::Usage, format!("cannot read {name}: {why}; nothing was changed"))
    })
}

/// Parses JSON or YAML. Text that looks like JSON is never read as YAML, in which a mistake such as a missing colon
/// would become part of a keyword, and so disable it.
fn parse(text: &str, is_yaml: bool) -> Result<Value, String> {
    let json = without_comments(text);
    // Unlike the JSON type, this one rejects duplicate keys.
    let mut document: serde_yaml::Value = if !is_yaml && json.trim_start().starts_with('{') {
        serde_json::from_str(&json).map_err(|error| error.to_string())?
    } else {
        serde_yaml::from_str(text).map_err(|error| error.to_string())?
    };
    document.apply_merge().map_err(|error| error.to_string())?;
    if !document.is_mapping() {
        return Err("a schema must be an object, such as {\"type\": \"integer\"}".to_owned());
    }
    serde_json::to_value(document).map_err(|error| error.to_string())
}
