//! A restored directory matches an in-memory restore of the same rows, and a failed restore changes nothing.

use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use holdfast_core::Revision;
use holdfast_core::domain::{
    Contact, Lineage, Machine, MemoryTables, Predecessor, Replacement, RestoreKind, Table,
};
use holdfast_core::testing::history;
use holdfast_storage::data_dir::{DataDir, ExpectedIdentity, IDENTITY_RECORD, Occupant};
use holdfast_storage::state_db::StateDb;
use tempfile::TempDir;

use crate::{
    Manifest, Packer, QuietPeriod, Restoration, RestoreEncryption, RestoreError, RestoreRequest,
    RestoreStage, restore,
};

/// Returns a store with a random history.
fn store(seed: u64) -> MemoryTables {
    let mut tables = MemoryTables::default();
    let mut machine = Machine::load(&tables).unwrap();
    for (leader, proposal) in history(seed, 200) {
        let mut batch = machine.batch(&tables);
        let _ = batch.apply(leader, &proposal).unwrap();
        let changes = batch.finish();
        tables.write(changes);
    }
    tables
}

fn rows(tables: &MemoryTables) -> Vec<(Vec<u8>, Vec<u8>)> {
    tables.rows().map(|(table, key, value)| ([&[table.number()], key].concat(), value.to_vec())).collect()
}

fn back_up(tables: &MemoryTables, file: &Path) {
    let meta = Machine::load(tables).unwrap().meta().clone();
    let (mut packer, first) = Packer::begin(&Manifest {
        format: 1,
        version: "0.1.0".to_owned(),
        made_at: "2026-01-02T03:04:05Z".to_owned(),
        node_id: 1,
        cluster_id: meta.cluster_id.unwrap_or_default(),
        history_id: meta.history_id,
        revision: meta.revision.as_u64(),
        applied_index: 200,
        term: 3,
        stale: false,
        layout: IDENTITY_RECORD.version,
        level: meta.level.0,
        rows_about: 0,
        encrypted_at_rest: false,
        retired: false,
        access: None,
        enforced: false,
        predecessors: Vec::new(),
        successor: None,
        addresses: None,
        standby: None,
        position: None,
        milestones: None,
    });
    let mut backup = first.to_vec();
    for (key, value) in rows(tables) {
        backup.extend(packer.row(&key, &value).into_iter().flatten());
    }
    backup.extend(packer.finish());
    fs::write(file, backup).unwrap();
}

struct RestorePaths {
    _dir: TempDir,
    file: PathBuf,
    open: Box<dyn Fn() -> io::Result<Box<dyn Read>>>,
    data_dir: PathBuf,
}

impl RestorePaths {
    fn with_backup_of(tables: &MemoryTables) -> Self {
        let dir = TempDir::new().unwrap();
        let file = dir.path().join("backup");
        let data_dir = dir.path().join("data");
        back_up(tables, &file);
        let path = file.clone();
        Self { _dir: dir, file, open: Box::new(move || Ok(Box::new(File::open(&path)?))), data_dir }
    }

    fn request(&self) -> RestoreRequest<'_> {
        let data_dir = self.data_dir.as_path();
        RestoreRequest {
            is_move: false,
            data_dir,
            replace: false,
            revision_min: Revision::ZERO,
            name: None,
            etcd_namespace: holdfast_core::NamespaceName::default_namespace(),
            encryption: RestoreEncryption::Unspecified,
            old_keys: Default::default(),
            kind: RestoreKind::Backup,
            quiet: None,
            ignore: Vec::new(),
            gives_up_successor: false,
        }
    }

    fn restore(&self) -> Result<Restoration, RestoreError> {
        restore(&self.open, &self.request(), |_, _| ())
    }
}

/// The tables of a directory's store.
fn tables_in(data_dir: &Path) -> MemoryTables {
    let data = DataDir::open(data_dir, "node", &ExpectedIdentity::default()).unwrap();
    let state = StateDb::open(&data.current_state_dir().unwrap()).unwrap();
    let mut changes = Vec::new();
    let visit = |key: &[u8], value: &[u8]| {
        // Raft's own row belongs to no table.
        if let Some(table) = Table::ALL.into_iter().find(|table| table.number() == key[0]) {
            changes.push(((table, key[1..].to_vec()), Some(value.to_vec())));
        }
        ControlFlow::Continue(())
    };
    state.scan(&[], &[u8::MAX], visit).unwrap();
    let mut tables = MemoryTables::default();
    tables.write(changes);
    tables
}

/// Restores a store in memory.
fn begin(tables: &mut MemoryTables, lineage: &Lineage) {
    let mut more = true;
    while more {
        let mut machine = Machine::load(tables).unwrap();
        let mut batch = machine.batch(tables);
        more = batch.restore(lineage).unwrap();
        let changes = batch.finish();
        tables.write(changes);
    }
}

#[test]
fn a_restored_directory_matches_an_in_memory_restore() {
    for seed in 0..6 {
        let mut tables = store(seed);
        let paths = RestorePaths::with_backup_of(&tables);
        let request = RestoreRequest { quiet: Some(QuietPeriod::NONE), ..paths.request() };
        let restoration = restore(&paths.open, &request, |_, _| ()).unwrap();
        let found = tables_in(&paths.data_dir);
        let source = Predecessor {
            cluster_id: Machine::load(&tables).unwrap().meta().cluster_id.clone().unwrap(),
            replacement: Replacement::Restored,
            contact: Contact::default(),
            outranked_below: Some(Revision::new(restoration.revision)),
        };
        let lineage = Lineage {
            also_replaces: None,
            earlier: vec![source],
            cluster_id: restoration.cluster_id,
            history_id: Machine::load(&found).unwrap().meta().history_id,
            revision: Revision::new(restoration.revision),
            member: restoration.node_id,
        };
        begin(&mut tables, &lineage);
        assert_eq!(found, tables, "seed {seed}");
        assert!(
            restoration.backup.as_ref().unwrap().manifest.revision + 1_000_000_000 <= restoration.revision
        );
    }
}

#[test]
fn two_restores_of_one_backup_share_no_revision_and_no_identity() {
    let paths = RestorePaths::with_backup_of(&store(1));
    let first = paths.restore().unwrap();
    let request = RestoreRequest { replace: true, ..paths.request() };
    let second = restore(&paths.open, &request, |_, _| ()).unwrap();
    assert!(first.revision < second.revision, "{} {}", first.revision, second.revision);
    assert!(first.cluster_id != second.cluster_id && first.node_id != second.node_id);
    assert!(second.kept.is_some_and(|kept| kept.is_dir()));
}

#[test]
fn the_same_restore_again_changes_nothing_and_another_one_is_refused() {
    let paths = RestorePaths::with_backup_of(&store(2));
    let first = paths.restore().unwrap();
    let again = paths.restore().unwrap();
    assert!(again.earlier && !first.earlier);
    assert_eq!(
        (again.revision, again.node_id, &again.cluster_id),
        (first.revision, first.node_id, &first.cluster_id)
    );
    let above = RestoreRequest { revision_min: Revision::new(first.revision + 1), ..paths.request() };
    let named = RestoreRequest { name: Some("other".to_owned()), ..paths.request() };
    for other in [above, named] {
        let refused = restore(&paths.open, &other, |_, _| ());
        assert!(matches!(refused, Err(RestoreError::Taken(Occupant::Restored(..)))), "{refused:?}");
    }
    back_up(&store(3), &paths.file);
    assert!(matches!(paths.restore(), Err(RestoreError::Taken(_))));
}

#[test]
fn a_restore_starts_at_the_requested_minimum_revision() {
    let paths = RestorePaths::with_backup_of(&store(1));
    let revision_min = Revision::new(1 << 52);
    let request = RestoreRequest { revision_min, ..paths.request() };
    assert_eq!(restore(&paths.open, &request, |_, _| ()).unwrap().revision, 1 << 52);
    for revision_min in [Revision::MAX, Revision::new(Revision::MAX.as_u64() - (1 << 40))] {
        let request = RestoreRequest { revision_min, replace: true, ..paths.request() };
        let restored = restore(&paths.open, &request, |_, _| ());
        assert!(matches!(restored, Err(RestoreError::Exhausted(_))), "{restored:?}");
    }
}

#[test]
fn a_damaged_backup_is_refused_before_anything_is_made() {
    let paths = RestorePaths::with_backup_of(&store(4));
    let whole = fs::read(&paths.file).unwrap();
    let mut altered = whole.clone();
    altered[whole.len() / 2] ^= 1;
    for damaged in [&whole[..whole.len() - 1], &altered[..], &b"something else"[..]] {
        fs::write(&paths.file, damaged).unwrap();
        assert!(matches!(paths.restore(), Err(RestoreError::Backup(_))));
        assert!(!paths.data_dir.exists());
    }
}

#[test]
fn a_backup_that_changes_meanwhile_is_refused_and_nothing_is_left() {
    let paths = RestorePaths::with_backup_of(&store(5));
    let other = RestorePaths::with_backup_of(&store(6));
    let bytes = fs::read(&other.file).unwrap();
    // In place, as when a new backup overwrites the old one.
    let changed = restore(&paths.open, &paths.request(), |stage, _| {
        if stage == RestoreStage::Checking {
            fs::write(&paths.file, &bytes).unwrap();
        }
    });
    assert!(matches!(changed, Err(RestoreError::Changed | RestoreError::Backup(_))), "{changed:?}");
    let left: Vec<_> =
        fs::read_dir(&paths.data_dir).into_iter().flatten().map(|entry| entry.unwrap().file_name()).collect();
    assert!(left.iter().all(|name| name == "LOCK"), "{left:?}");
}
