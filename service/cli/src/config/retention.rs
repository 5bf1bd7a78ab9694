//! `holdfast config retention` and `erase`: how much history is kept, and removing values from it.

use clap::Args;
use holdfast_api::config::{EraseRequest, Retention, RetentionChange};
use holdfast_api::duration;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::access::parse_size;
use crate::config::item::describe_key;
use crate::config::prefix::{Selection, SelectionArgs, check_not_empty, describe_prefix};
use crate::output;
use crate::target::ClientTarget;

/// The flags of `holdfast config retention`.
#[derive(Debug, Args)]
pub(super) struct RetentionArgs {
    /// Act on the cluster, from which namespaces inherit
    #[arg(long)]
    cluster: bool,
    /// Keep this many of the newest versions of each existing key at any age
    #[arg(long, value_name = "N")]
    versions: Option<u64>,
    /// Keep any other version for this long after it was overwritten or deleted, such as 12h or 30d
    #[arg(long, value_name = "DURATION", value_parser = parse_age)]
    age: Option<u64>,
    /// Delete the oldest versions regardless above this size, such as 256MiB. For the cluster, this is the sum of all
    /// namespaces
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    bytes: Option<u64>,
    /// Whether a compaction by an etcd client frees old versions, or keeps them for REST
    #[arg(long, value_name = "MODE", value_parser = ["free", "keep"])]
    etcd_compact: Option<String>,
    /// Make the namespace inherit all settings again
    #[arg(long, conflicts_with_all = ["cluster", "versions", "age", "bytes", "etcd_compact"])]
    reset: bool,
}

/// The flags of `holdfast config erase`.
#[derive(Debug, Args)]
pub(super) struct EraseArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    /// Confirm an empty prefix, which matches every key of the namespace
    #[arg(long, requires = "prefix")]
    all: bool,
}

/// Parses a duration that may begin with days. Returns milliseconds.
pub(crate) fn parse_age(text: &str) -> Result<u64, String> {
    let (days, rest) = text
        .split_once('d')
        .and_then(|(days, rest)| Some((days.parse::<u32>().ok()?, if rest.is_empty() { "0" } else { rest })))
        .unwrap_or((0, text));
    let rest = duration::parse(rest).map_err(|error| error.to_string())?;
    Ok(u64::try_from(u128::from(days) * 86_400_000 + rest.as_millis()).unwrap_or(u64::MAX))
}

pub(super) async fn retention(args: RetentionArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let RetentionArgs { cluster, versions, age, bytes, etcd_compact, reset } = args;
    let (client, namespace, mut change) =
        (target.client(), (!cluster).then_some(&*target.namespace), RetentionChange::default());
    (change.versions, change.age_ms, change.bytes) = (versions, age, bytes);
    change.etcd_compact_frees = etcd_compact.map(|mode| mode == "free");
    let (verb, result) = if reset {
        ("reset", client.reset_retention(&target.namespace).await)
    } else if change == RetentionChange::default() {
        ("read", client.retention(namespace).await)
    } else {
        ("change", client.set_retention(namespace, &change).await)
    };
    let scope = namespace.map_or_else(|| "the cluster".to_owned(), |name| format!("namespace {name}"));
    let retention =
        result.map_err(|error| target.failed(&format!("{verb} the retention of {scope}"), &error))?.value;
    output::result(
        target.output,
        &retention,
        |Retention { versions, age_ms, bytes, etcd_compact_frees, inherited, .. }| {
            let unit = (bytes.trailing_zeros() as usize / 10).min(3);
            let rows = [
                ("versions", "versions", versions.to_string()),
                ("age", "age_ms", duration::brief(*age_ms)),
                ("bytes", "bytes", format!("{}{}", bytes >> (10 * unit), ["", "KiB", "MiB", "GiB"][unit])),
                (
                    "etcd-compact",
                    "etcd_compact_frees",
                    if *etcd_compact_frees { "free" } else { "keep" }.to_owned(),
                ),
            ];
            let source = |field| {
                ["namespace", "cluster", "bootstrap"]
                    [usize::from(cluster) + usize::from(inherited.iter().any(|name| name == field))]
            };
            output::table(
                &["SETTING", "VALUE", "FROM"],
                &rows.map(|(name, field, value)| vec![name.to_owned(), value, source(field).to_owned()]),
            )
        },
    )
}

pub(super) async fn erase(
    EraseArgs { selection, all }: EraseArgs,
    target: &ClientTarget,
) -> Result<(), Fatal> {
    // A key that has no history left may still be in the files.
    let (what, mut request) = match selection.written(true)? {
        Selection::Key(key) if key.is_empty() => {
            return Err(Fatal::new(ExitReason::Usage, "the key is empty"));
        }
        Selection::Key(key) => (describe_key(target, &key), EraseRequest::key(key)),
        Selection::Prefix(prefix) => {
            check_not_empty(&prefix, all)?;
            (describe_prefix(target, &prefix), EraseRequest::prefix(prefix))
        }
    };
    request.all = all;
    let erased = target.client().erase(&target.namespace, &request).await;
    let result = erased.map_err(|error| target.failed(&format!("erase {what}"), &error))?.value;
    if result.erased + result.existing == 0 {
        output::warning(&format!(
            "found no version of {what}; check the spelling, the namespace and --prefix"
        ));
    }
    output::result(target.output, &result, |result| {
        let plural = |count| if count == 1 { "" } else { "s" };
        output::line(&format!("erased {} past value{} of {what}", result.erased, plural(result.erased)))?;
        if 0 < result.existing {
            output::line(&format!(
                "kept {} current value{}; to erase a current value, delete or replace it first",
                result.existing,
                plural(result.existing)
            ))?;
        }
        Ok(())
    })
}
