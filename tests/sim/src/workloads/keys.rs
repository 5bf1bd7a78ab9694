//! Reads, writes, transactions, batches, rollbacks and schemas.

use std::collections::BTreeMap;

use holdfast_api::client::{IdempotencyKey, PrefixOptions, TxnOptions, WriteCondition, WriteOptions};
use holdfast_api::config::{BatchResult, ConfigItem, ETag, RollbackRequest, TxnResult};
use holdfast_api::error::ErrorCode;
use holdfast_api::query::{Consistency, ListQuery, ReadQuery};
use rand::{random_bool, random_range};
use serde_json::json;

use super::{Actor, JSON, NAMESPACE, random_key, random_prefix, recent_revision, request, settle};
use crate::expectation::Expectation::Prompt;
use crate::model::{SCHEMA_PREFIX, Version, model};
use crate::settings::{pick, random_ms};

fn version(item: ConfigItem) -> Version {
    (item.mod_revision, item.value.unwrap_or_default().into())
}

pub fn check_list(prefix: &str, revision: u64, items: Vec<ConfigItem>) {
    check_versions(
        prefix,
        revision,
        &items.into_iter().map(|item| (item.key.clone(), version(item))).collect(),
    );
}

pub(super) fn check_versions(prefix: &str, revision: u64, found: &BTreeMap<String, Version>) {
    let expected = model().keys.list(prefix, revision);
    let revisions = |items: &BTreeMap<String, Version>| {
        Vec::from_iter(items.iter().map(|(key, (at, _))| format!("{key}@{at}")))
    };
    check!(
        "read",
        *found == expected,
        "at revision {revision}, a list has {:?} instead of {:?}",
        revisions(found),
        revisions(&expected)
    );
}

/// Returns a `mod_revision` that the key has, or had a moment ago.
pub(super) fn likely_revision(key: &str) -> u64 {
    let at = if random_bool(0.7) { u64::MAX } else { recent_revision() };
    model().keys.mod_revision(key, at)
}

pub(super) async fn write(actor: &Actor) -> Option<()> {
    let key = random_key(random_prefix());
    let (id, value) = actor.new_value();
    let expected = random_bool(0.4).then(|| likely_revision(&key));
    let condition = match expected {
        None => WriteCondition::None,
        Some(0) => WriteCondition::Absent,
        Some(revision) => WriteCondition::Revision(ETag(revision)),
    };
    let idempotency_key = pick(&[IdempotencyKey::Random, IdempotencyKey::Random, IdempotencyKey::Without]);
    let options = WriteOptions { condition, idempotency_key, ..WriteOptions::default() };
    let client = actor.client.with_message(if random_bool(0.01) { "why" } else { "" });
    let floor = model().revision;
    let revision = match random_range(0..10) {
        0 => {
            actor
                .timed(Prompt, "a delete", client.delete_config(NAMESPACE, &key, &WriteOptions::default()))
                .await
                .ok()?;
            check_read(&key, floor, None);
            return Some(());
        }
        1 => {
            let to = RollbackRequest { to_revision: recent_revision() };
            let written = actor
                .timed(Prompt, "a rollback", client.rollback_config(NAMESPACE, &key, &to, &options))
                .await
                .ok()?;
            check_restored(&key, to.to_revision, written.value.mod_revision);
            written.value.mod_revision
        }
        _ => {
            let result =
                actor.timed(Prompt, "a put", client.put_config(NAMESPACE, &key, value, JSON, &options)).await;
            if result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::RevisionMismatch)) {
                let model = model();
                let has_differed =
                    (floor..=model.revision).any(|at| Some(model.keys.mod_revision(&key, at)) != expected);
                check!(
                    "condition",
                    has_differed,
                    "{id} was rejected although {key} had revision {expected:?}"
                );
            }
            let revision = settle(&id, result)?.value.mod_revision;
            model().acknowledge(&id, revision);
            revision
        }
    };
    let replaced = model().keys.mod_revision(&key, revision - 1);
    check!(
        "condition",
        expected.is_none_or(|expected| expected == replaced),
        "revision {revision} replaced {replaced}, not {expected:?}"
    );
    Some(())
}

fn check_restored(prefix: &str, from: u64, revision: u64) {
    let values =
        |at| Vec::from_iter(model().keys.list(prefix, at).into_iter().map(|(key, (_, value))| (key, value)));
    check!(
        "rollback",
        values(from) == values(revision),
        "revision {revision} does not restore {prefix} to revision {from}"
    );
}

/// Checks that a key had this version at `floor` or later.
fn check_read(key: &str, floor: u64, found: Option<&Version>) {
    let model = model();
    let was_current = (floor..=model.revision).any(|at| model.keys.get(key, at).as_ref() == found);
    check!(
        "read",
        was_current,
        "{key} was read with revision {:?}, which it has not had since {floor}",
        found.map(|(at, _)| at)
    );
}

pub(super) async fn read(actor: &Actor) -> Option<()> {
    let key = random_key(random_prefix());
    let min_revision = random_bool(0.2).then(recent_revision);
    let floor = min_revision.unwrap_or(model().revision);
    let query = ReadQuery { min_revision, ..ReadQuery::default() };
    let (floor, query) = if random_bool(0.1) {
        (0, ReadQuery { consistency: Some(Consistency::Stale), ..ReadQuery::default() })
    } else {
        (floor, query)
    };
    let result = if random_bool(0.2) {
        actor
            .cluster
            .client_of(actor.random_host())
            .with_deadline(random_ms(100..900))
            .get_config(NAMESPACE, &key, &query)
            .await
    } else {
        actor.timed(Prompt, "a read", actor.client.get_config(NAMESPACE, &key, &query)).await
    };
    let found = match result {
        Err(error) if error.code() == Some(ErrorCode::KeyNotFound) => None,
        Err(error) if error.code() == Some(ErrorCode::NamespaceNotFound) => {
            fail!("read", "{query:?}: {error}")
        }
        result => Some(result.ok()?.value),
    };
    check_read(&key, floor, found.map(|found| (found.mod_revision, found.bytes)).as_ref());
    Some(())
}

/// Lists a prefix, sometimes from many clients at once.
pub(super) async fn list(actor: &Actor) {
    let list = async |_| {
        let prefix = random_prefix();
        let at_revision = random_bool(0.3).then(recent_revision);
        let floor = at_revision.unwrap_or(model().revision);
        let query =
            ListQuery { prefix: Some(prefix.to_owned()), values: true, at_revision, ..ListQuery::default() };
        let Ok(list) = actor.timed(Prompt, "a list", actor.client.list_config(NAMESPACE, &query)).await
        else {
            return;
        };
        check!(
            "read",
            floor <= list.value.revision,
            "a list has revision {} after {floor}",
            list.value.revision
        );
        check_list(prefix, at_revision.unwrap_or(list.value.revision), list.value.items);
    };
    futures_util::future::join_all((0..if random_bool(0.03) { 20 } else { 1 }).map(list)).await;
}

pub(super) async fn transact(actor: &Actor) -> Option<()> {
    let compared = random_key("a/");
    let written = random_key(SCHEMA_PREFIX);
    let (id, value) = actor.new_value();
    let expected = likely_revision(&compared);
    let floor = model().revision;
    let txn = request(json!({
        "compare": [{ "key": compared, "target": "mod_revision", "op": "=", "value": expected }],
        "success": [{ "get": { "key": compared } }, { "put": { "key": written, "value": value, "content_type": JSON } }],
        "failure": [{ "get": { "key": compared } }],
    }));
    let result =
        actor.timed(Prompt, "a transaction", actor.client.txn(NAMESPACE, &txn, &TxnOptions::default())).await;
    let mut result = settle(&id, result)?.value;
    let TxnResult::Get(read) = result.results.remove(0) else {
        fail!("transaction", "the first result of {id} is not its get")
    };
    let found = read.item.map(version);
    check_read(&compared, floor, found.as_ref());
    check!(
        "transaction",
        result.succeeded == (found.as_ref().map_or(0, |(at, _)| *at) == expected),
        "{id} took the wrong branch"
    );
    if result.succeeded {
        model().acknowledge(&id, result.revision);
        check!("transaction", model().keys.get(&compared, result.revision) == found, "{id} is not atomic");
    } else {
        model().refuse(&id, "the comparison failed");
    }
    Some(())
}

pub(super) async fn write_prefix(actor: &Actor) -> Option<()> {
    let prefix = random_prefix();
    let options = PrefixOptions::default();
    if random_bool(0.3) {
        let to = RollbackRequest { to_revision: recent_revision() };
        let result = actor
            .timed(
                Prompt,
                "a rollback of a prefix",
                actor.client.rollback_prefix(NAMESPACE, prefix, &to, &options),
            )
            .await;
        let BatchResult { revision, created, updated, deleted, skipped, .. } = result.ok()?.value;
        if skipped == 0 && created + updated + deleted > 0 {
            check_restored(prefix, to.to_revision, revision);
        }
        return Some(());
    }
    let (id, value) = actor.new_value();
    let prune = random_bool(0.3);
    let puts = ["n1", "n3"]
        .map(|name| json!({ "key": format!("{prefix}{name}"), "value": value, "content_type": JSON }));
    let batch = request(json!({ "put": puts, "prefix": prune.then_some(prefix), "prune": prune }));
    let result = actor
        .timed(Prompt, "a batch", actor.client.write_batch(NAMESPACE, &batch, &TxnOptions::default()))
        .await;
    let revision = settle(&id, result)?.value.revision;
    model().acknowledge(&id, revision);
    let items = model().keys.list(prefix, revision);
    let written = items.values().filter(|(at, _)| *at == revision).count();
    check!(
        "batch",
        written == 2 && (!prune || items.len() == 2),
        "{id} wrote {written} keys and left {}",
        items.len()
    );
    Some(())
}

/// Changes the schema in the midst of rollbacks, so that it overtakes one that has already been validated.
pub(super) async fn change_schema(actor: &Actor) {
    let roll_back = async {
        for _ in 0..4 {
            let key = random_key(SCHEMA_PREFIX);
            let to = RollbackRequest { to_revision: model().revision };
            if let Ok(written) =
                actor.client.rollback_config(NAMESPACE, &key, &to, &WriteOptions::default()).await
            {
                check_restored(&key, to.to_revision, written.value.mod_revision);
            }
        }
    };
    tokio::join!(put_or_delete_schema(actor), roll_back);
    tokio::time::sleep(random_ms(0..6_000)).await;
}

async fn put_or_delete_schema(actor: &Actor) {
    if random_bool(0.7) {
        let schema =
            json!({ "title": super::unique_id("schema"), "properties": { "ok": { "const": true } } });
        let _ = actor
            .timed(Prompt, "a new schema", actor.client.put_schema(NAMESPACE, SCHEMA_PREFIX, &schema))
            .await;
    } else {
        let _ = actor
            .timed(Prompt, "the removal of a schema", actor.client.delete_schema(NAMESPACE, SCHEMA_PREFIX))
            .await;
    }
}
