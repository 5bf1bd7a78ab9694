//! `holdfast config import`: writes the keys of a file that are missing or different in the namespace.
//!
//! ```text
//!   read and validate ──▶ compare with the existing keys ──▶ plan ──▶ write, unless the keys have changed since
//! ```

pub(super) mod apply;
pub(super) mod plan;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use holdfast_api::config::ConfigItem;
use holdfast_api::query::ListQuery;
use holdfast_api::terminal::printable;
use holdfast_api::text::TextError;
use holdfast_runtime::exit::{ExitReason, Fatal};
use serde::Serialize;
use similar::TextDiff;

use crate::config::import::apply::{Batches, ImportWriter};
use crate::config::import::plan::{EphemeralPolicy, ImportPlan, ImportStep};
use crate::config::item::{cannot_read, list_all};
use crate::config::secret::{MASK, ShowSecrets};
use crate::config::{AnyKeyArg, MessageArg};
use crate::target::ClientTarget;
use crate::{names, output};
use holdfast_formats::{self as formats, Fidelity, Input, InputError, InputFormat, Profile, ReadOptions};

/// The time after which the diff of one value may be longer than necessary.
const DIFF_TIMEOUT: Duration = Duration::from_millis(200);

/// The flags of `holdfast config import`.
#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// File or directory, or - for standard input
    #[arg(value_name = "PATH", default_value = "-")]
    path: PathBuf,
    /// Put this prefix before every key. A missing / is added to its end
    #[arg(long, value_name = "PREFIX", value_parser = names::folder)]
    prefix: Option<String>,
    /// Format of the input [default: an export by its header, or else by the extension of the file; standard input is JSON
    /// or YAML]
    #[arg(long, value_enum)]
    format: Option<InputFormat>,
    /// Import the documents of a Spring profile: as a layer under PREFIX, or merged into the others. Can be repeated
    #[arg(long, value_name = "NAME[=PREFIX]", value_parser = Profile::parse)]
    profile: Vec<Profile>,
    /// Delete the keys under --prefix, or under the exported prefix, that are not in the input
    #[arg(long)]
    prune: bool,
    /// Use several revisions if one cannot hold the changes. Readers can then see a part of them
    #[arg(long)]
    batches: bool,
    /// Fail instead, which is the default
    #[arg(long, hide = true, conflicts_with = "batches")]
    atomic: bool,
    #[command(flatten)]
    any: AnyKeyArg,
    #[command(flatten)]
    write: WriteArgs,
    /// How to handle ephemeral keys, which belonged to a session when exported
    #[arg(long, value_enum, value_name = "HOW", default_value_t = EphemeralPolicy::Skip)]
    ephemeral: EphemeralPolicy,
    /// Refuse a larger input, because all of it is held in memory. A higher limit also allows more lines and values
    /// [default: 256 MiB for the output of `holdfast config export`, 64 MiB for a directory, otherwise 8 MiB]
    #[arg(long, value_name = "SIZE", value_parser = crate::access::parse_size)]
    max_bytes: Option<u64>,
}

/// The flags that `import` and `promote` share.
#[derive(Debug, Args)]
struct WriteArgs {
    /// Print the changes as a diff, without applying them
    #[arg(long)]
    dry_run: bool,
    /// Let --prune delete secret keys, and `promote` copy and replace them
    #[arg(long)]
    include_secrets: bool,
    #[command(flatten)]
    message: MessageArg,
    #[command(flatten)]
    secrets: ShowSecrets,
    #[command(flatten)]
    syntax: super::syntax::SyntaxArg,
}

/// The flags of `holdfast config promote`.
#[derive(Debug, Args)]
pub(super) struct PromoteArgs {
    /// Prefix to copy from
    #[arg(value_name = "FROM", value_parser = names::folder)]
    from: String,
    /// Prefix to copy to
    #[arg(value_name = "TO", value_parser = names::folder)]
    to: String,
    /// Also delete the keys that only TO has
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    write: WriteArgs,
}

/// The keys to write.
struct Transfer<'a> {
    input: &'a Input,
    /// The prefixes that it is compared with.
    prefixes: Vec<&'a str>,
    prune: bool,
    ephemeral: EphemeralPolicy,
    batches: Batches,
    /// For a promotion: the prefix that the keys come from.
    origin: Option<&'a str>,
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
    /// The revisions that the import created.
    revisions: Vec<u64>,
}

/// `holdfast config import`.
pub(super) async fn import(args: ImportArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let input = read(&args)?;
    input.notices.iter().for_each(|notice| output::notice(notice));
    if input.items.is_empty() && input.scope.is_none() {
        output::warning("the input has no keys");
    }
    let own = input
        .scope
        .as_deref()
        .or(args.prefix.as_deref())
        .unwrap_or_else(|| common_prefix(input.items.iter().map(|item| &*item.key)));
    let prefixes = args.profile.iter().filter_map(|profile| profile.prefix.as_deref()).chain([own]).collect();
    transfer(
        Transfer {
            input: &input,
            prefixes,
            prune: args.prune,
            ephemeral: args.ephemeral,
            batches: if args.batches { Batches::Allowed } else { Batches::NotRequested },
            origin: None,
        },
        &args.write,
        target,
    )
    .await
}

/// `holdfast config promote`.
pub(super) async fn promote(
    PromoteArgs { from, to, prune, write }: PromoteArgs,
    target: &ClientTarget,
) -> Result<(), Fatal> {
    if from.starts_with(&to) || to.starts_with(&from) {
        return Err(Fatal::new(ExitReason::Usage, "one prefix contains the other"));
    }
    let items = super::source::read(target, std::slice::from_ref(&from), None).await?.items;
    if items.is_empty() {
        return Err(Fatal::new(ExitReason::NotFound, "there is nothing to promote"));
    }
    let items = items
        .into_iter()
        .map(|(name, item)| ConfigItem { key: format!("{to}{name}"), managed_by: None, ..item })
        .collect();
    let input = Input::of(items, Fidelity::MediaTypes);
    transfer(
        Transfer {
            input: &input,
            prefixes: vec![&to],
            prune,
            ephemeral: EphemeralPolicy::Skip,
            batches: Batches::Never,
            origin: Some(&from),
        },
        &write,
        target,
    )
    .await
}

async fn transfer(
    Transfer { input, prefixes, prune, ephemeral, batches, origin }: Transfer<'_>,
    args: &WriteArgs,
    target: &ClientTarget,
) -> Result<(), Fatal> {
    let scope = if let [only] = prefixes[..] { only } else { common_prefix(prefixes.iter().copied()) };
    let folder = &scope[..scope.rfind('/').map_or(0, |slash| slash + 1)];
    let secrets = super::secret::list(target).await?;
    let is_secret = |key: &str| {
        secrets.cover(key)
            || input.secrets.iter().any(|mark| key.starts_with(mark))
            || origin.is_some_and(|origin| secrets.cover(&key.replacen(scope, origin, 1)))
    };
    // A file names the keys that it writes, but seldom has the secret ones. Environments have different secrets.
    let is_withheld = |step: &ImportStep| {
        !args.include_secrets && (origin.is_some() || step.item().is_none()) && is_secret(step.key())
    };
    let compare_all = async || {
        let mut present = Vec::new();
        let mut at_revision = None;
        for prefix in &prefixes {
            let prefix = (!prefix.is_empty()).then(|| (*prefix).to_owned());
            let list =
                list_all(target, &ListQuery { prefix, values: true, at_revision, ..ListQuery::default() })
                    .await?;
            at_revision = Some(list.revision);
            present.extend(list.items);
        }
        let nested =
            input.has_dotted_names.then(|| Input::of(input.items_over(folder, &present), input.fidelity));
        Ok::<_, Fatal>((
            at_revision.unwrap_or_default(),
            plan::plan(nested.as_ref().unwrap_or(input), present, prune, ephemeral),
        ))
    };
    let compare = async || {
        let (revision, mut plan) = compare_all().await?;
        plan.withhold(is_withheld);
        Ok((revision, plan))
    };
    let (revision, mut plan) = compare_all().await?;
    for step in plan.withhold(is_withheld) {
        let verb = if step.item().is_some() { "copied" } else { "deleted" };
        output::notice(&format!(
            "not {verb}: {} is secret; --include-secrets includes it",
            printable(step.key())
        ));
    }
    let changes: Vec<_> = plan.steps.iter().map(|step| (step.key(), step.item())).collect();
    let mut previous = plan.previous.iter();
    // A string in a document is not a file, whatever its name is.
    for step in plan.steps.iter().filter(|_| input.fidelity != Fidelity::Types) {
        let old = matches!(step, ImportStep::Update(..)).then(|| previous.next()).flatten();
        let Some(new) = step.item() else { continue };
        args.syntax
            .check(&new.key, &new.content_type, new.value.as_deref().unwrap_or_default(), async {
                old.cloned()
            })
            .await?;
    }
    super::schema::check_trees(target, scope, &changes).await?;
    for key in &plan.skipped {
        output::notice(&format!("skipped: {} belonged to a session", printable(key)));
    }
    for key in &plan.spared {
        output::notice(&format!("not deleted: {} belongs to an active session", printable(key)));
    }
    // Before the preview and the marks.
    batches.check_size(&plan.steps)?;
    let mut report = report(&plan, args.dry_run);
    if args.dry_run {
        let is_masked = |key: &str| !args.secrets.show_secrets && is_secret(key);
        return output::result(target.output, &report, |report| {
            output::line(&(describe(&plan, is_masked) + &summary(report)))
        });
    }
    if let Some(origin) = origin.filter(|_| args.include_secrets) {
        let copies: Vec<_> = input.items.iter().map(|item| item.key.as_str()).collect();
        super::secret::copy_marks(target, origin, scope, &copies).await?;
    }
    super::secret::add_marks(target, input.secrets.clone()).await?;
    let writer = ImportWriter {
        target,
        message: args.message.message.as_deref().unwrap_or_default(),
        scope,
        revision,
        batches,
    };
    report.revisions = Box::pin(writer.apply(&plan, compare)).await?;
    output::result(target.output, &report, |report| {
        match report.revisions[..] {
            [] => {}
            [revision] => output::notice(&format!(
                "{} as revision {revision}",
                origin.map_or("imported", |_| "promoted")
            )),
            [first, .., last] => output::notice(&format!("imported in revisions {first} to {last}")),
        }
        output::line(&summary(report))
    })
}

fn read(args: &ImportArgs) -> Result<Input, Fatal> {
    let path = printable(&args.path.to_string_lossy());
    let refused = |cause: &str| {
        let name = if args.path == Path::new("-") { "standard input" } else { &path };
        Fatal::new(ExitReason::Usage, format!("cannot import {name}: {cause}\n  nothing was written"))
    };
    let prefix = args.prefix.as_deref().unwrap_or_default();
    let options = ReadOptions {
        format: args.format,
        prefix,
        bytes_max: args.max_bytes,
        any_key: args.any.any_key,
        profiles: &args.profile,
    };
    let input = match formats::read(&args.path, output::stdin().lock(), options) {
        Ok(input) => input,
        Err(InputError::Text(TextError::Io(error))) => return Err(cannot_read(&path, &error)),
        Err(error @ (InputError::Text(TextError::TooLarge(_)) | InputError::TooMany(..))) => {
            let remedy = "raise --max-bytes to a multiple of the default that --help shows";
            return Err(refused(&format!("{error}; {remedy}, or import one prefix at a time")));
        }
        Err(error) => return Err(refused(&error.to_string())),
    };
    if args.prune && input.scope.is_none() {
        if args.prefix.is_none() {
            return Err(refused("--prune needs --prefix; use --prefix '' to prune the whole namespace"));
        }
        // A generator that fails in a pipeline leaves an empty input.
        if input.items.is_empty() {
            return Err(refused("it has no keys, so --prune would delete all keys under the prefix"));
        }
    }
    Ok(input)
}

/// Returns the longest prefix of all keys.
pub(super) fn common_prefix<'a>(keys: impl Iterator<Item = &'a str> + Clone) -> &'a str {
    let (Some(first), Some(last)) = (keys.clone().min(), keys.max()) else { return "" };
    let shared = first.chars().zip(last.chars());
    let shared = shared.take_while(|(one, other)| one == other && *one != holdfast_types::ConfigKey::ESCAPE);
    &first[..shared.map(|(c, _)| c.len_utf8()).sum()]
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
        unchanged: plan.unchanged.len() as u64,
        skipped: plan.skipped.clone(),
        revisions: Vec::new(),
    }
}

/// Lists the steps, each with an indented diff of its value.
fn describe(plan: &ImportPlan, is_secret: impl Fn(&str) -> bool) -> String {
    let mut text = String::new();
    let mut previous = plan.previous.iter();
    for step in &plan.steps {
        let (verb, old) = match step {
            ImportStep::Create(_) => ("create", None),
            ImportStep::Update(..) => ("update", previous.next()),
            ImportStep::Delete { .. } => ("delete", None),
        };
        text.push_str(&format!("{verb}  {}\n", printable(step.key())));
        if let Some(new) = step.item().and_then(|item| item.value.as_ref()) {
            let diff = if old == Some(new) {
                "(only its metadata changes)".to_owned()
            } else if is_secret(step.key()) {
                MASK.to_owned()
            } else {
                diff(old.map_or(&[], Vec::as_slice), new)
            };
            text.extend(diff.split_terminator('\n').map(|line| format!("    {}\n", printable(line))));
        }
    }
    text
}

fn diff(old: &[u8], new: &[u8]) -> String {
    let (Ok(old), Ok(new)) = (std::str::from_utf8(old), std::str::from_utf8(new)) else {
        return format!("(binary: {} bytes, before {})", new.len(), old.len());
    };
    let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(old, new);
    let is_one_line = diff.old_len() <= 1 && diff.new_len() <= 1;
    let is_hinted = !old.is_empty() && old.ends_with('\n') != new.ends_with('\n');
    let unified = diff.unified_diff().missing_newline_hint(is_hinted).to_string();
    unified.split_inclusive('\n').skip(usize::from(is_one_line || old.is_empty())).collect()
}

fn summary(report: &ImportReport) -> String {
    let ImportReport { dry_run, created, updated, deleted, unchanged, skipped, revisions: _ } = report;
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
