//! The store that the import of an etcd snapshot begins.

use std::collections::BTreeMap;

use super::history::rows;
use super::restore::lineage;
use super::{CheckedStore, config_key, default_ns, put, rev};
use crate::domain::invariants::check;
use crate::domain::{Command, ConfigItem, HistoryCommand, LEVEL, Rejection, Table, Trim};

/// Returns a store with the key `k`, which etcd wrote for the third time at revision 40.
fn imported() -> CheckedStore {
    let mut store = CheckedStore::unfounded();
    let item = ConfigItem {
        key: config_key("k"),
        value: "old".into(),
        content_type: String::new(),
        create_revision: rev(10),
        mod_revision: rev(40),
        version: 3,
        session: None,
        managed_by: String::new(),
    };
    let mut batch = store.machine.batch(&store.tables);
    batch.begin_etcd_import(&lineage(), &default_ns(), &BTreeMap::new()).unwrap();
    batch.import_etcd_key(&default_ns(), item).unwrap();
    let changes = batch.finish();
    store.tables.write(changes);
    assert_eq!(check(&store.tables), []);
    store
}

#[test]
fn an_imported_key_is_in_the_version_log_until_it_is_trimmed() {
    let mut store = imported();
    let layout = |store: &CheckedStore| {
        [Table::VersionLog, Table::ConfigVersion, Table::ConfigChange].map(|table| rows(store, table))
    };
    assert_eq!((store.machine.meta().level, layout(&store)), (LEVEL, [1, 0, 0]));
    assert_eq!(store.view().config_get(&default_ns(), &config_key("k")).unwrap().unwrap().value, "old");

    let keys = [(config_key("k"), store.apply(put("k", "new")).revision)].into();
    assert_eq!(layout(&store), [2, 0, 0]);
    let trim = Trim { namespace: default_ns(), keys, keep: 1, generation: 1 };
    store.apply_all([Command::History(HistoryCommand::Trim(trim))]);
    assert_eq!(layout(&store), [1, 0, 0]);
}

#[test]
fn an_import_inherits_no_revision() {
    let store = imported();
    assert_eq!(store.view().succession().unwrap().inherited, []);
    for revision in [1, 40] {
        let complete = store.view().check_complete(&default_ns(), rev(revision)).unwrap();
        assert_eq!(complete, Err(Rejection::RevisionCompacted { oldest: lineage().revision }));
    }
}
