//! Retention and compaction, from cluster level 4 on.

use super::{CheckedStore, config_key, default_ns, ns, put, rev};
use crate::LogTime;
use crate::domain::{
    Command, Compactor, DeleteConfig, EtcdCommand, HistoryCommand, Precondition, PutConfig, Retention,
    Success,
};

pub(super) fn put_in(namespace: &str, key: &str, value: &str) -> Command {
    let Command::PutConfig(put) = put(key, value) else { unreachable!() };
    Command::PutConfig(PutConfig { namespace: ns(namespace), ..put })
}

pub(super) fn delete(key: &str) -> Command {
    Command::DeleteConfig(DeleteConfig {
        namespace: default_ns(),
        key: config_key(key),
        precondition: Precondition::None,
        guard: None,
    })
}

const UNSET: Retention = Retention { versions: None, age_ms: None, bytes: None, etcd_compact_frees: None };

impl CheckedStore {
    fn retain(&mut self, namespace: Option<&str>, retention: Retention) {
        self.outcome(Command::History(HistoryCommand::SetRetention {
            namespace: namespace.map(ns),
            retention: Some(retention),
        }))
        .unwrap();
    }

    fn round(&mut self, compactor: &mut Compactor) {
        let now = LogTime::from_ms(self.now_ms);
        let superseded = |store: &Self| store.view().meta().unwrap().counters.superseded;
        let previewed = superseded(self) - self.view().due_after(None, UNSET, now).unwrap().versions;
        compactor.begin(&self.view(), now).unwrap();
        self.finish_round(compactor);
        assert_eq!(superseded(self), previewed);
    }

    fn finish_round(&mut self, compactor: &mut Compactor) {
        while let Some(trims) = compactor.step(&self.view(), 100).unwrap() {
            for trim in trims {
                let outcome = self.outcome(Command::History(HistoryCommand::Trim(trim.clone())));
                let Ok(Success::Trimmed { bytes, more: false, .. }) = outcome else { panic!("{outcome:?}") };
                compactor.trimmed(&trim, bytes);
            }
        }
    }

    pub(super) fn kept(&self, namespace: &str, key: &str) -> usize {
        self.view().config_history(&ns(namespace), &config_key(key), None, 1_000).unwrap().versions.len()
    }
}

#[test]
fn a_busy_namespace_loses_its_own_history_and_nobody_elses() {
    let mut store = CheckedStore::founded();
    let mut compactor = Compactor::default();
    store.apply_all([Command::CreateNamespace { name: ns("busy") }]);
    store.apply_all((0..11).map(|_| put("a", "123456789")));
    store.retain(None, Retention { bytes: Some(1_000), ..UNSET });
    for _ in 0..2 {
        store.apply_all((0..1_500).map(|_| put_in("busy", "b", "123456789")));
        store.round(&mut compactor);
        assert_eq!((store.kept("default", "a"), store.kept("busy", "b")), (11, 91));
    }
    assert_eq!(store.view().check_complete(&default_ns(), rev(1)), Ok(Ok(())));
    assert_eq!(store.view().compacted_revision(&ns("busy")), Ok(rev(3_013 - 90)));
    store.retain(Some("busy"), Retention { bytes: Some(50), ..UNSET });
    store.round(&mut compactor);
    assert_eq!((store.kept("default", "a"), store.kept("busy", "b")), (11, 6));
}

#[test]
fn changed_limits_on_age_and_count_apply_to_the_existing_history() {
    let mut store = CheckedStore::founded();
    let mut compactor = Compactor::default();
    store.apply_all((0..150).map(|_| put("a", "v")).chain([
        put("gone", "1"),
        put("gone", "2"),
        delete("gone"),
        put("gone", "3"),
    ]));
    store.retain(Some("default"), Retention { versions: Some(120), age_ms: Some(100), ..UNSET });
    store.at(100).round(&mut compactor);
    assert_eq!((store.kept("default", "a"), store.kept("default", "gone")), (150, 4));
    store.at(101).round(&mut compactor);
    assert_eq!((store.kept("default", "a"), store.kept("default", "gone")), (120, 1));
    store.apply_all((0..5).map(|_| put("a", "v")));
    store.retain(Some("default"), Retention { versions: Some(2), ..UNSET });
    store.round(&mut compactor);
    assert_eq!(store.kept("default", "a"), 6);
    store.at(300).round(&mut compactor);
    assert_eq!(store.kept("default", "a"), 2);
}

#[test]
fn a_round_that_began_before_the_retention_was_raised_deletes_nothing() {
    let mut store = CheckedStore::founded();
    let mut compactor = Compactor::default();
    store.apply_all((0..5).map(|_| put("a", "v")));
    store.retain(None, Retention { bytes: Some(1), ..UNSET });
    compactor.begin(&store.view(), LogTime::ZERO).unwrap();
    store.retain(None, Retention { bytes: Some(100), ..UNSET });
    store.finish_round(&mut compactor);
    assert_eq!(store.kept("default", "a"), 5);
}

#[test]
fn an_etcd_compaction_frees_versions_only_where_the_retention_says_so() {
    let mut store = CheckedStore::founded();
    let mut compactor = Compactor::default();
    store.apply_all([
        put("a", "1"),
        put("a", "2"),
        put("a", "3"),
        delete("a"),
        Command::Etcd(EtcdCommand::Compact { namespace: default_ns(), revision: rev(5) }),
    ]);
    store.retain(None, UNSET);
    store.round(&mut compactor);
    assert_eq!(store.kept("default", "a"), 4);
    assert!(Compactor::for_etcd(&store.view(), &default_ns(), true).unwrap().is_none());
    store.retain(None, Retention { etcd_compact_frees: Some(true), ..UNSET });
    store.round(&mut compactor);
    assert_eq!((store.kept("default", "a"), store.view().compacted_revision(&default_ns())), (2, Ok(rev(4))));
    store.finish_round(&mut Compactor::for_etcd(&store.view(), &default_ns(), true).unwrap().unwrap());
    assert_eq!(store.kept("default", "a"), 0);
    // The first compactor has not seen those deletions.
    store.apply_all((0..4).map(|_| put("a", "v")));
    store.retain(None, Retention { bytes: Some(4), ..UNSET });
    store.round(&mut compactor);
    assert_eq!(store.kept("default", "a"), 3);
}
