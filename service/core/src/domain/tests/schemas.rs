//! Tests of stored schemas, and of the condition that a write was validated against them.

use super::access::{binding, by, put_op, put_record, txn};
use super::prefixes::{batch, rollback};
use super::{CheckedStore, config_key, default_ns, leader, ns, put, rev, scope};
use crate::Revision;
use crate::access::QuotaLimits;
use crate::domain::{
    Annotation, Command, Lineage, Precondition, Rejection, RollbackConfig, SetSchema, Success, TxnOp,
};
use crate::limits::SCHEMAS_MAX;

pub(super) fn set_schema(prefix: &str, document: Option<&'static str>) -> Command {
    let namespace = default_ns();
    let prefix = prefix.to_owned();
    let document = document.map(Into::into);
    Command::SetSchema(SetSchema { namespace, prefix, document })
}

fn validated(command: Command, at: Revision) -> Command {
    command.annotated(Annotation { message: String::new(), validated_at: Some(at) })
}

pub(super) fn rollback_key(key: &str, to: Revision) -> Command {
    let namespace = default_ns();
    let key = config_key(key);
    let precondition = Precondition::None;
    Command::RollbackConfig(RollbackConfig {
        namespace,
        key,
        to,
        managed_by: String::new(),
        precondition,
        guard: None,
    })
}

#[test]
fn every_kind_of_write_needs_a_validation_against_the_newest_schema_of_its_key() {
    let mut store = CheckedStore::founded();
    let old = store.apply(put("app/k", "old")).revision;
    store.run(put("app/k", "new"));
    let writes = [
        put("app/k", "1"),
        txn(vec![], vec![], vec![put_op("app/k", "2", None)]),
        Command::WriteBatch(batch(["other", "app/k"], "3")),
        rollback("app/", old),
        rollback_key("app/k", old),
    ];
    for (write, document) in writes.into_iter().zip(["a", "b", "c", "d", "e"]) {
        let stale = store.apply(set_schema("", Some(document))).revision;
        let bound = store.apply(set_schema("app/", Some(document))).revision;
        assert_eq!(store.refusal(write.clone()), Rejection::NotValidated);
        assert_eq!(store.refusal(validated(write.clone(), stale)), Rejection::NotValidated);
        store.run(set_schema("unrelated/", Some(document)));
        store.run(validated(write, bound));
    }
    store.run(txn(vec![], vec![TxnOp::Delete { key: config_key("app/k") }], vec![]));
    store.run(set_schema("", None));
    store.run(put("app", "outside the prefix"));
}

#[test]
fn a_rollback_restores_only_values_that_the_leader_has_seen() {
    let mut store = CheckedStore::founded();
    let old = store.apply(Command::WriteBatch(batch(["a", "b"], "old"))).revision;
    store.run(put("a", "new"));
    let seen = store.apply(set_schema("", Some("{}"))).revision;
    store.run(validated(put("a", "newer"), seen));
    let unseen = store.apply(validated(put("b", "new"), seen)).revision;
    assert_eq!(store.refusal(validated(rollback("", old), seen)), Rejection::NotValidated);
    assert_eq!(store.refusal(validated(rollback_key("b", unseen), seen)), Rejection::NotValidated);
    store.run(validated(rollback("a", old), seen));
}

#[test]
fn the_checks_of_a_rollback_see_earlier_entries_of_the_same_batch() {
    for (is_prefix, has_schema) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut store = CheckedStore::with_users(&["a"]);
        store.limit(QuotaLimits { bytes: Some(4), ..QuotaLimits::default() });
        let to = rev(store.machine.meta().revision.as_u64() + 1);
        let mut commands = vec![put("k", "too large"), put("k", "1")];
        commands.extend(has_schema.then(|| set_schema("", Some("{}"))));
        commands.push(by("a", if is_prefix { rollback("", to) } else { rollback_key("k", to) }));
        let proposals: Vec<_> = commands.into_iter().map(|command| store.proposal(command, None)).collect();
        let mut batch = store.machine.batch(&store.tables);
        let mut outcomes: Vec<_> =
            proposals.iter().map(|proposal| batch.apply(leader(), proposal).unwrap().outcome).collect();
        let rejection = outcomes.pop().unwrap().unwrap_err();
        assert_eq!(rejection == Rejection::NotValidated, has_schema, "{rejection:?}");
        assert_eq!(matches!(rejection, Rejection::QuotaExceeded(_)), !has_schema, "{rejection:?}");
    }
}

#[test]
fn a_retry_gets_its_first_result_and_a_missing_validation_is_not_remembered() {
    let mut store = CheckedStore::founded();
    let first = store.apply_keyed(scope(1), put("k", "1")).outcome;
    let bound = store.apply(set_schema("", Some("{}"))).revision;
    assert_eq!(store.apply_keyed(scope(1), put("k", "1")).outcome, first);
    assert_eq!(store.apply_keyed(scope(2), put("k", "2")).outcome, Err(Rejection::NotValidated));
    assert!(store.apply_keyed(scope(2), validated(put("k", "2"), bound)).outcome.is_ok());
}

#[test]
fn schemas_are_limited_and_only_a_change_takes_a_revision() {
    let mut store = CheckedStore::founded();
    let set = |revision: Option<u64>, existed| Success::SchemaSet { revision: revision.map(rev), existed };
    assert_eq!(store.run(set_schema("0", None)), set(None, false));
    store.apply_all((0..SCHEMAS_MAX).map(|number| set_schema(&number.to_string(), Some("{}"))));
    assert_eq!(store.run(set_schema("0", Some("{}"))), set(Some(2), true));
    let max = SCHEMAS_MAX as u64;
    assert_eq!(store.refusal(set_schema("more", Some("{}"))), Rejection::TooManySchemas { max });
    assert_eq!(store.run(set_schema("0", Some("true"))), set(Some(max + 2), true));
    assert_eq!(store.run(set_schema("0", None)), set(Some(max + 3), true));
}

#[test]
fn only_an_owner_of_the_namespace_changes_its_schemas_and_they_go_with_it() {
    let mut store = CheckedStore::with_users(&["user"]);
    store.run(put_record("owner", binding("owner", "owner")));
    store.run(by("owner", set_schema("", Some("{}"))));
    assert!(matches!(store.refusal(by("user", set_schema("", None))), Rejection::Denied(_)));

    store.run(Command::CreateNamespace { name: ns("other") });
    let elsewhere = SetSchema { namespace: ns("other"), prefix: String::new(), document: Some("{}".into()) };
    assert!(matches!(
        store.refusal(by("owner", Command::SetSchema(elsewhere.clone()))),
        Rejection::Denied(_)
    ));
    store.run(Command::SetSchema(elsewhere));
    store.run(Command::DeleteNamespace { name: ns("other") });
    store.run(Command::CreateNamespace { name: ns("other") });
    assert_eq!(store.view().schema(&ns("other"), ""), Ok(None));
}

#[test]
fn a_restore_keeps_schemas_and_notes() {
    let mut store = CheckedStore::with_users(&["a"]);
    let written = store.apply(by("a", put("k", "1"))).revision;
    store.run(set_schema("k", Some("{}")));
    let member = super::leader().node;
    let lineage = Lineage {
        also_replaces: None,
        earlier: Vec::new(),
        cluster_id: "restored".to_owned(),
        history_id: 8,
        revision: rev(1_000),
        member,
    };
    let mut more = true;
    while more {
        let mut batch = store.machine.batch(&store.tables);
        more = batch.restore(&lineage).unwrap();
        let changes = batch.finish();
        store.tables.write(changes);
    }
    assert_eq!(store.refusal(put("k", "2")), Rejection::NotValidated);
    assert!(store.view().change_note(written).unwrap().is_some());
}

#[test]
fn a_reader_sees_the_schemas_that_overlap_its_keys() {
    let mut store = CheckedStore::founded();
    store.grant("a", &["read keys/app/db/*", "read keys/one", "read locks/*"]);
    let reader = super::access::requester("a");
    let sees = |prefix| store.machine.policy().may_read_under(&reader, &default_ns(), prefix);
    assert_eq!(
        ["", "app/", "app/db/x", "one", "app/web/", "one/"].map(sees),
        [true, true, true, true, false, false]
    );
}
