//! `holdfast config get`, `put`, `rm` and `list`.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use holdfast_api::client::{ClientError, WriteCondition, WriteOptions};
use holdfast_api::config::{ConfigItem, ConfigList, ETag, InvalidWriteGuard, WriteGuard};
use holdfast_api::query::Consistency;
use holdfast_api::query::{ListQuery, ReadQuery};
use holdfast_api::sessions::SessionRequest;
use holdfast_api::terminal::printable;
use holdfast_api::{Applied, ErrorCode, Problem, duration};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::{ConfigKey, limits};
use serde::Serialize;

use crate::config::prefix::{self, PrefixWriteArgs, Selection, SelectionArgs};
use crate::config::secret::{self, ShowSecrets};
use crate::config::{AnyKeyArg, MessageArg, any_key, value};
use crate::output::{self, Format};
use crate::target::ClientTarget;
use crate::{names, pages};
use holdfast_formats::leaf;

/// The flags of `holdfast config get`.
#[derive(Debug, Args)]
pub(super) struct GetArgs {
    /// Key to read
    #[arg(value_name = "KEY", value_parser = names::any_key)]
    key: String,
    /// Read the value as of this revision
    #[arg(long, value_name = "REV")]
    at: Option<u64>,
    /// Read the local state of a node, which works without a quorum
    #[arg(long)]
    stale: bool,
}

/// The flags of `holdfast config put`.
#[derive(Debug, Args)]
pub(super) struct PutArgs {
    /// Key to write
    #[arg(value_name = "KEY", value_parser = names::any_key)]
    key: String,
    #[command(flatten)]
    value: ValueArgs,
    /// Media type of the value [default: an imported setting keeps its type; otherwise inferred from the extension of FILE or
    /// KEY, or plain text or binary]
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// Write only if the key exists and was last modified at this revision
    #[arg(long, value_name = "REV", conflicts_with = "create")]
    if_match: Option<u64>,
    /// Write only if the key does not exist
    #[arg(long)]
    create: bool,
    #[command(flatten)]
    guard: GuardArg,
    /// Make the key ephemeral: delete it when this session ends
    #[arg(long, value_name = "ID")]
    session: Option<String>,
    /// Make the key ephemeral: delete it after this time, from 1s to 1h
    #[arg(long, value_name = "TIME", conflicts_with = "session", value_parser = ttl_ms)]
    ttl: Option<u64>,
    /// Name of the tool or team that manages the key (informational)
    #[arg(long, value_name = "TEXT")]
    managed_by: Option<String>,
    #[command(flatten)]
    syntax: super::syntax::SyntaxArg,
    #[command(flatten)]
    any: AnyKeyArg,
    #[command(flatten)]
    message: MessageArg,
}

/// Parses the TTL of a key, which is that of a session, to milliseconds.
fn ttl_ms(text: &str) -> Result<u64, String> {
    let ttl: Duration = duration::parse(text).map_err(|error| error.to_string())?;
    let min = limits::TTL_MS_MIN;
    let max = limits::TTL_MS_MAX;
    let ttl_ms = u64::try_from(ttl.as_millis()).ok().filter(|ttl_ms| (min..=max).contains(ttl_ms));
    ttl_ms
        .ok_or_else(|| format!("a TTL must be between {} and {}", duration::brief(min), duration::brief(max)))
}

/// The source of the value.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct ValueArgs {
    /// Value to write, or - to read it from standard input
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    value: Option<String>,
    /// Read the value from this file
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
}

/// A flag of every write.
#[derive(Debug, Args)]
pub(super) struct GuardArg {
    /// Apply the change only while the lock (or election=NAME) is held with this fencing token
    #[arg(long, value_name = "lock=NAME,token=N", value_parser = guard)]
    guard: Option<WriteGuard>,
}

impl GuardArg {
    /// The guard, if there is one.
    pub(super) fn into_guard(self) -> Option<WriteGuard> {
        self.guard
    }
}

/// Parses a guard. On the command line its parts are separated by a comma, which needs no quoting.
fn guard(text: &str) -> Result<WriteGuard, InvalidWriteGuard> {
    let guard = text.rsplit_once(',').map(|(contest, token)| {
        format!("{};{token}", contest.replace('%', "%25").replace(';', "%3B")).parse().ok()
    });
    guard.flatten().ok_or_else(|| InvalidWriteGuard(text.to_owned()))
}

/// The flags of `holdfast config rm`.
#[derive(Debug, Args)]
pub(super) struct RemoveArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    of_prefix: PrefixWriteArgs,
    /// Delete only if the key exists and was last modified at this revision
    #[arg(long, value_name = "REV", conflicts_with = "prefix")]
    if_match: Option<u64>,
    #[command(flatten)]
    guard: GuardArg,
    #[command(flatten)]
    message: MessageArg,
}

/// The flags of `holdfast config list`.
#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// List only keys that start with this prefix
    #[arg(value_name = "PREFIX")]
    prefix: Option<String>,
    /// Include the values
    #[arg(long)]
    values: bool,
    #[command(flatten)]
    secrets: ShowSecrets,
    /// List the keys as of this revision
    #[arg(long, value_name = "REV")]
    at: Option<u64>,
}

/// `holdfast config get`.
pub(super) async fn get(args: GetArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let GetArgs { key, at, stale } = args;
    let consistency = stale.then_some(Consistency::Stale);
    any_key::check_existing(&key, "", target).await?;
    let failed = |error: ClientError| target.failed(&format!("read {}", describe_key(target, &key)), &error);
    if target.output == Format::Table {
        let query = ReadQuery { at_revision: at, consistency, ..ReadQuery::default() };
        let response = target.client().get_config(&target.namespace, &key, &query).await;
        return output::bytes(&response.map_err(failed)?.value.bytes);
    }
    let item = find(target, &key, at, consistency).await.map_err(failed)?;
    let missing = || failed(Problem::new(ErrorCode::KeyNotFound, format!("key {key} does not exist")).into());
    output::result(target.output, &item.ok_or_else(missing)?, |_| Ok(()))
}

/// Names a key and its namespace, for messages.
pub(super) fn describe_key(target: &ClientTarget, key: &str) -> String {
    format!("key {} in namespace {}", printable(key), target.namespace)
}

/// Reads an item with all its metadata, through a list. A plain read returns only part of the metadata.
pub(super) async fn find(
    target: &ClientTarget,
    key: &str,
    at: Option<u64>,
    consistency: Option<Consistency>,
) -> Result<Option<ConfigItem>, ClientError> {
    // A prefix cannot have an escaped byte. Without one, no key with this prefix comes before the key itself.
    let (prefix, limit) =
        key.split_once(ConfigKey::ESCAPE).map_or((key, Some(1)), |(start, _)| (start, None));
    let prefix = Some(
        prefix
            .char_indices()
            .take_while(|(at, c)| at + c.len_utf8() <= limits::KEY_BYTES_MAX)
            .map(|(_, c)| c)
            .collect(),
    );
    let limit = limit.filter(|_| key.len() <= limits::KEY_BYTES_MAX);
    let mut query =
        ListQuery { prefix, limit, values: true, at_revision: at, consistency, ..ListQuery::default() };
    loop {
        let list = target.client().list_config(&target.namespace, &query).await?.value;
        let found = list.items.into_iter().find(|item| item.key == key);
        if found.is_some() || limit.is_some() || list.next_cursor.is_none() {
            return Ok(found);
        }
        query.cursor = list.next_cursor;
        query.at_revision = None;
    }
}

/// The JSON and YAML output of a write.
#[derive(Debug, Serialize)]
struct WriteOutput<'a> {
    key: &'a str,
    mod_revision: u64,
    created: bool,
}

/// Prints the result of a write.
pub(super) fn print_written(
    target: &ClientTarget,
    key: &str,
    mod_revision: u64,
    created: bool,
) -> Result<(), Fatal> {
    let written = WriteOutput { key, mod_revision, created };
    output::result(target.output, &written, |written| {
        let verb = if written.created { "created" } else { "written" };
        output::line(&format!("{} {verb} at revision {}", printable(key), written.mod_revision))
    })
}

/// `holdfast config put`.
pub(super) async fn put(args: PutArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let PutArgs {
        key,
        value,
        content_type,
        if_match,
        create,
        guard,
        mut session,
        ttl,
        managed_by,
        any,
        syntax,
        message,
    } = args;
    any_key::check_written(&key, any.any_key)?;
    let bytes = read_value(&value)?;
    let condition = match (if_match, create) {
        (Some(revision), _) => WriteCondition::Revision(ETag(revision)),
        (None, true) => WriteCondition::Absent,
        (None, false) => WriteCondition::None,
    };
    let file = value.file.as_deref().and_then(Path::to_str);
    let failed = |error| target.failed(&format!("write {}", describe_key(target, &key)), &error);
    let old = match target
        .client()
        .get_config(&target.namespace, &key, &ReadQuery::default())
        .await
        .map_err(failed)
    {
        Ok(old) => {
            Some(value::new_item(key.clone(), old.value.bytes.to_vec(), old.value.content_type.as_deref()))
        }
        Err(fatal) if fatal.exit == ExitReason::Unavailable => return Err(fatal),
        // The key is new, or the write will fail with a better reason.
        Err(_) => None,
    };
    let inferred = value::media_type(file.into_iter().chain([key.as_str()]), &bytes);
    let (bytes, content_type) = match (content_type, &old) {
        (Some(content_type), _) => (bytes, content_type),
        (None, Some(old)) if inferred.starts_with("text/plain") && leaf::is_typed(old) => {
            value::edited(old, bytes)
        }
        (None, Some(old)) => (bytes, leaf::with_names(inferred, old)),
        (None, None) => (bytes, inferred.to_owned()),
    };
    syntax.check(&key, &content_type, &bytes, async { old?.value }).await?;
    let client = message.client(target.client());
    if ttl.is_some() {
        // Nobody renews this session, so the key expires with it.
        let name = Some(holdfast_types::limits::KEY_TTL_SESSION_NAME.to_owned());
        let request = SessionRequest { ttl_ms: ttl, name, ..SessionRequest::default() };
        session = Some(client.post_session(&request).await.map_err(failed)?.value.id);
    }
    let options =
        WriteOptions { condition, guard: guard.into_guard(), managed_by, session, ..WriteOptions::default() };
    let response = client.put_config(&target.namespace, &key, bytes, &content_type, &options).await;
    if let (Err(error @ ClientError::Problem(_)), Some(_), Some(session)) = (&response, ttl, &options.session)
        && error.applied() == Applied::No
    {
        // If this fails too, the session expires by itself.
        let _ = client.delete_session(session).await;
    }
    let written = response.map_err(failed)?.value;
    print_written(target, &key, written.mod_revision, written.created)
}

fn read_value(args: &ValueArgs) -> Result<Vec<u8>, Fatal> {
    match args {
        ValueArgs { file: Some(file), .. } if file.as_os_str() == "-" => read_limited(output::stdin(), "-"),
        ValueArgs { file: Some(path), .. } => {
            let name = path.display().to_string();
            let file = std::fs::File::open(path).map_err(|error| cannot_read(&name, &error))?;
            read_limited(file, &name)
        }
        ValueArgs { value: Some(value), .. } if value == "-" => read_limited(output::stdin(), "-"),
        ValueArgs { value: Some(value), .. } => Ok(value.clone().into_bytes()),
        ValueArgs { value: None, file: None } => Ok(Vec::new()),
    }
}

/// Reads a value, and fails as soon as it exceeds the server's size limit.
fn read_limited(source: impl Read, name: &str) -> Result<Vec<u8>, Fatal> {
    let mut bytes = Vec::new();
    let limit = u64::try_from(limits::VALUE_BYTES_MAX).unwrap_or(u64::MAX);
    source.take(limit + 1).read_to_end(&mut bytes).map_err(|error| cannot_read(name, &error))?;
    if bytes.len() > limits::VALUE_BYTES_MAX {
        let name = if name == "-" { "standard input" } else { name };
        let reason = format!("{name} exceeds the maximum value size of {limit} bytes");
        return Err(Fatal::new(ExitReason::Usage, reason));
    }
    Ok(bytes)
}

pub(super) fn cannot_read(name: &str, error: &std::io::Error) -> Fatal {
    let name = if name == "-" { "standard input" } else { name };
    Fatal::new(ExitReason::Usage, format!("cannot read {name}: {error}"))
}

/// `holdfast config rm`.
pub(super) async fn remove(args: RemoveArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let RemoveArgs { selection, of_prefix, if_match, guard, message } = args;
    let client = message.client(target.client());
    let key = match selection.existing(target).await? {
        Selection::Key(key) => key,
        Selection::Prefix(prefix) => {
            return prefix::remove(prefix, &of_prefix, guard.into_guard(), &client, target).await;
        }
    };
    of_prefix.reject_for_key()?;
    // An unconditional delete has the same response whether or not the key existed.
    let condition =
        if_match.map_or(WriteCondition::Present, |revision| WriteCondition::Revision(ETag(revision)));
    let options = WriteOptions { condition, guard: guard.into_guard(), ..WriteOptions::default() };
    match client.delete_config(&target.namespace, &key, &options).await {
        Ok(_) => output::done(target.output, &format!("{} deleted", printable(&key))),
        Err(error) if if_match.is_none() && error.code() == Some(ErrorCode::RevisionMismatch) => {
            let advice = prefix_advice(target, &key).await.unwrap_or_default();
            output::warning(&format!(
                "{} does not exist; nothing was deleted{advice}",
                describe_key(target, &key)
            ));
            Ok(())
        }
        Err(error) => Err(target.failed(&format!("delete {}", describe_key(target, &key)), &error)),
    }
}

/// Returns advice for a missing key that looks like a directory, because other keys are below it.
async fn prefix_advice(target: &ClientTarget, key: &str) -> Option<String> {
    let prefix = format!("{key}/");
    let query = ListQuery { prefix: Some(prefix.clone()), limit: Some(1), ..ListQuery::default() };
    let list = target.client().list_config(&target.namespace, &query).await.ok()?.value;
    let example = printable(&list.items.first()?.key);
    let prefix = names::shell_word(&prefix);
    Some(format!(
        "\n  next:  keys such as {example} start with {prefix}; list them with `holdfast config list {prefix} -n {namespace}`, \
         or delete them with `holdfast config rm --prefix {prefix} -n {namespace}`",
        namespace = target.namespace
    ))
}

/// Returns all items that match a query, at one revision.
pub(super) async fn list_all(target: &ClientTarget, wanted: &ListQuery) -> Result<ConfigList, Fatal> {
    let namespace = &target.namespace;
    let list = pages::all(wanted.prefix.clone(), async |query| {
        // A cursor already pins the revision of the first page.
        let at_revision = if query.cursor.is_none() { wanted.at_revision } else { None };
        let query = ListQuery { values: wanted.values, at_revision, ..query };
        let page = target.client().list_config(namespace, &query).await;
        let what = format!("list keys in namespace {namespace}");
        Ok(page.map_err(|error| target.failed(&what, &error))?.value)
    })
    .await?;
    if list.items.is_empty() {
        any_key::warn_about_prefix(wanted.prefix.as_deref().unwrap_or_default(), target).await;
    }
    Ok(list)
}

/// `holdfast config list`.
pub(super) async fn list(args: ListArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let ListArgs { prefix, values, secrets, at } = args;
    let query = ListQuery { prefix, values, at_revision: at, ..ListQuery::default() };
    let mut list = list_all(target, &query).await?;
    if values {
        let masked = secrets.masked(target).await?;
        list.items.iter_mut().filter(|item| masked.cover(&item.key)).for_each(|item| item.value = None);
    }
    output::result(target.output, &list, |list: &ConfigList| {
        let headings = ["KEY", "REVISION", "VERSION", "TYPE", "OWNER", "VALUE"];
        let columns = if values { headings.len() } else { headings.len() - 1 };
        let rows: Vec<Vec<String>> = list.items.iter().map(|item| row(item, columns)).collect();
        output::table(&headings[..columns], &rows)
    })
}

fn row(item: &ConfigItem, columns: usize) -> Vec<String> {
    let mut row = vec![
        item.key.clone(),
        item.mod_revision.to_string(),
        item.version.to_string(),
        item.content_type.clone(),
        owner(item),
        secret::preview(item),
    ];
    row.truncate(columns);
    row
}

/// Formats the manager and the session of an item.
pub(super) fn owner(item: &ConfigItem) -> String {
    match (&item.managed_by, &item.session) {
        (None, None) => "-".to_owned(),
        (Some(manager), None) => manager.clone(),
        (None, Some(session)) => format!("session {session}"),
        (Some(manager), Some(session)) => format!("{manager}, session {session}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guard_is_written_with_a_comma() {
        assert_eq!(guard("lock=jobs/a,token=42"), Ok(WriteGuard::lock("jobs/a", 42)));
        assert_eq!(guard("election=a,token=42"), Ok(WriteGuard::election("a", 42)));
        for bad in ["", "lock=a", "lock=a;token=1", "token=1,lock=a", "lock=a,token=x"] {
            assert_eq!(guard(bad), Err(InvalidWriteGuard(bad.to_owned())));
        }
    }

    #[test]
    fn an_oversized_value_is_rejected_before_it_is_sent() {
        let most = vec![0; limits::VALUE_BYTES_MAX];
        assert_eq!(read_limited(most.as_slice(), "f").unwrap().len(), most.len());
        let more = vec![0; limits::VALUE_BYTES_MAX + 1];
        assert_eq!(read_limited(more.as_slice(), "f").unwrap_err().exit, ExitReason::Usage);
    }
}
