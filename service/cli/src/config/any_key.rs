//! Keys that are not paths, as etcd clients write them. On a command line, such a key is more often a mistake.

use holdfast_api::ErrorCode;
use holdfast_api::query::{HistoryQuery, ListQuery};
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::config::item::describe_key;
use crate::names;
use crate::target::ClientTarget;

/// Explains why a key is not a path, if it is not.
fn explain(key: &str, advice: &str) -> Result<(), Fatal> {
    names::key(key).map(drop).map_err(|why| {
        Fatal::new(
            ExitReason::Usage,
            format!("invalid value '{}' for '<KEY>': {why}{advice}", printable(key)),
        )
    })
}

/// Checks the key of a write. It must be a path, unless `--any-key` is given.
pub(super) fn check_written(key: &str, any_key: bool) -> Result<(), Fatal> {
    if any_key { Ok(()) } else { explain(key, "\n  next:  add --any-key to write exactly this key") }
}

/// Checks the key of a read or a delete. It must be a path, or have a version.
pub(super) async fn check_existing(key: &str, advice: &str, target: &ClientTarget) -> Result<(), Fatal> {
    let Err(invalid) = explain(key, advice) else { return Ok(()) };
    if key.is_empty() {
        return Err(invalid);
    }
    let query = HistoryQuery { limit: Some(1), ..HistoryQuery::default() };
    let Err(error) = target.client().config_history(&target.namespace, key, &query).await else {
        return Ok(());
    };
    if matches!(error.code(), Some(ErrorCode::KeyNotFound | ErrorCode::InvalidName)) {
        return Err(invalid);
    }
    Err(target.failed(&format!("read {}", describe_key(target, key)), &error))
}

/// Warns about a prefix that starts with `/`, unless a key does.
pub(super) async fn warn_about_prefix(prefix: &str, target: &ClientTarget) {
    if !prefix.starts_with('/') {
        return;
    }
    let query = ListQuery { prefix: Some("/".to_owned()), limit: Some(1), ..ListQuery::default() };
    let list = target.client().list_config(&target.namespace, &query).await;
    if list.is_ok_and(|list| list.value.items.is_empty()) {
        names::warn_about_prefix(prefix);
    }
}
