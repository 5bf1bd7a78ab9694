//! `holdfast config retention` and `erase`: how much history is kept, and removing values from it.

use clap::Args;
use holdfast_api::client::ClientError;
use holdfast_api::config::{EraseRequest, Retention, RetentionChange};
use holdfast_api::duration;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::access::parse_size;
use crate::config::item::describe_key;
use crate::config::prefix::{Selection, SelectionArgs, check_not_empty, describe_prefix};
use crate::confirm::{self, ConfirmArgs};
use crate::output;
use crate::target::ClientTarget;

/// A smaller size without a unit was probably meant in MiB or GiB.
const PLAIN_BYTES_MIN: u64 = 4_096;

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
    #[arg(long, value_name = "TIME", value_parser = duration::parse_millis)]
    age: Option<u64>,
    /// Delete the oldest versions regardless above this size, such as 256MiB. For the cluster, this is the sum of all
    /// namespaces
    #[arg(long, value_name = "SIZE", value_parser = parse_limit)]
    bytes: Option<u64>,
    /// Whether a compaction by an etcd client frees old versions, or keeps them for REST
    #[arg(long, value_name = "MODE", value_parser = ["free", "keep"])]
    etcd_compact: Option<String>,
    /// Make the namespace inherit all settings again
    #[arg(long, conflicts_with_all = ["cluster", "versions", "age", "bytes", "etcd_compact"])]
    reset: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

/// The flags of `holdfast config erase`.
#[derive(Debug, Args)]
pub(super) struct EraseArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    /// Confirm an empty prefix, which matches every key of the namespace
    #[arg(long, requires = "prefix")]
    all: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

fn parse_limit(text: &str) -> Result<u64, String> {
    match text.parse::<u64>() {
        Ok(1..PLAIN_BYTES_MIN) => {
            Err(format!("the size needs a unit, such as {text}MiB; {text}B would delete nearly all history"))
        }
        Ok(_) | Err(_) => Ok(parse_size(text)?),
    }
}

const fn plural(count: u64) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Returns what a change would set and delete, or else a reset.
async fn preview(
    target: &ClientTarget,
    namespace: Option<&str>,
    change: Option<&RetentionChange>,
) -> Result<Retention, ClientError> {
    let mut request = change.cloned().unwrap_or_default();
    request.dry_run = true;
    if change.is_some() {
        return Ok(target.client().set_retention(namespace, &request).await?.value);
    }
    let cluster = target.client().retention(None).await?.value;
    request.versions = Some(cluster.versions);
    request.age_ms = Some(cluster.age_ms);
    request.bytes = Some(cluster.bytes);
    request.etcd_compact_frees = Some(cluster.etcd_compact_frees);
    let mut preview = target.client().set_retention(namespace, &request).await?.value;
    preview.inherited = ["versions", "age_ms", "bytes", "etcd_compact_frees"].map(str::to_owned).into();
    Ok(preview)
}

fn describe_loss(preview: &Retention, scope: &str) -> Option<String> {
    let versions = preview.due_versions?;
    let size = indicatif::BinaryBytes(preview.due_bytes?);
    Some(format!(
        "delete {versions} earlier version{} ({size}) from the history of {scope}",
        plural(versions)
    ))
}

pub(super) async fn retention(args: RetentionArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let RetentionArgs { cluster, versions, age, bytes, etcd_compact, reset, confirm } = args;
    let client = target.client();
    let namespace = (!cluster).then_some(&*target.namespace);
    let mut change = RetentionChange::default();
    change.versions = versions;
    change.age_ms = age;
    change.bytes = bytes;
    change.etcd_compact_frees = etcd_compact.map(|mode| mode == "free");
    let scope = namespace.map_or_else(|| "the cluster".to_owned(), |name| format!("namespace {name}"));
    let failed = |verb: &str, error| target.failed(&format!("{verb} the retention of {scope}"), &error);
    let is_read = !reset && change == RetentionChange::default();
    let change = (!reset).then_some(&change);
    if !is_read && confirm.asks() {
        // Without a preview it still asks. The change itself reports the error.
        let preview = preview(target, namespace, change).await.unwrap_or_default();
        if preview.due_versions != Some(0) {
            let unknown = || format!("delete the history of {scope} that the new retention does not keep");
            confirm::ask(&describe_loss(&preview, &scope).unwrap_or_else(unknown)).await?;
        }
    }
    let retention = match change {
        _ if is_read => client.retention(namespace).await.map_err(|error| failed("read", error))?.value,
        _ if confirm.dry_run => {
            preview(target, namespace, change).await.map_err(|error| failed("preview", error))?
        }
        Some(change) => {
            client.set_retention(namespace, change).await.map_err(|error| failed("change", error))?.value
        }
        None => {
            client.reset_retention(&target.namespace).await.map_err(|error| failed("reset", error))?.value
        }
    };
    output::result(
        target.output,
        &retention,
        |Retention {
             versions, age_ms, bytes, etcd_compact_frees, etcd_compact_refused, inherited, ..
         }| {
            let unit = (bytes.trailing_zeros() as usize / 10).min(3);
            let rows = [
                ("versions", "versions", versions.to_string()),
                ("age", "age_ms", duration::brief(*age_ms)),
                ("bytes", "bytes", format!("{}{}", bytes >> (10 * unit), ["", "KiB", "MiB", "GiB"][unit])),
                (
                    "etcd-compact",
                    "etcd_compact_frees",
                    match (etcd_compact_refused, etcd_compact_frees) {
                        (true, _) => "refused",
                        (false, true) => "free",
                        (false, false) => "keep",
                    }
                    .to_owned(),
                ),
            ];
            let source = |field| {
                ["namespace", "cluster", "bootstrap"]
                    [usize::from(cluster) + usize::from(inherited.iter().any(|name| name == field))]
            };
            output::table(
                &["SETTING", "VALUE", "FROM"],
                &rows.map(|(name, field, value)| vec![name.to_owned(), value, source(field).to_owned()]),
            )?;
            describe_loss(&retention, &scope)
                .map_or(Ok(()), |loss| output::line(&format!("would {loss}; nothing was changed")))
        },
    )
}

pub(super) async fn erase(
    EraseArgs { selection, all, confirm }: EraseArgs,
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
    if confirm.asks() {
        request.dry_run = true;
        match target.client().erase(&target.namespace, &request).await.map(|preview| preview.value.erased) {
            Ok(0) => {}
            Ok(count) => {
                confirm::ask(&format!("erase {count} past value{} of {what}", plural(count))).await?
            }
            Err(error) => return Err(target.failed(&format!("erase {what}"), &error)),
        }
    }
    request.dry_run = confirm.dry_run;
    let erased = target.client().erase(&target.namespace, &request).await;
    let result = erased.map_err(|error| target.failed(&format!("erase {what}"), &error))?.value;
    if result.erased + result.existing == 0 {
        let advice = "check the spelling, the namespace and --prefix; a deleted key that was erased before has no versions";
        return Err(target.refused(
            ExitReason::NotFound,
            &format!("erase {what}"),
            "no version was found",
            advice,
        ));
    }
    output::result(target.output, &result, |result| {
        let [erased, kept] = if confirm.dry_run { ["would erase", "would keep"] } else { ["erased", "kept"] };
        output::line(&format!("{erased} {} past value{} of {what}", result.erased, plural(result.erased)))?;
        if result.existing > 0 {
            output::line(&format!(
                "{kept} {} current value{}; to erase a current value, delete or replace it first",
                result.existing,
                plural(result.existing)
            ))?;
        }
        Ok(())
    })
}
