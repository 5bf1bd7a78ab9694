//! Interrupted snapshot transfers: they resume, and never use wrong data.

use std::fs;

use crate::data_dir::{DataDir, ExpectedIdentity};
use crate::durable;
use crate::snapshot_store::snapshot_store_test::{node, send};
use crate::snapshot_store::{SnapshotError, SnapshotFile, SnapshotManifest, SnapshotStore};

#[test]
fn a_transfer_resumes_after_a_crash() {
    let leader = node();
    let follower = node();
    leader.write("value");
    let sent = leader.build();
    let incoming = follower.store.receive(sent.manifest().clone()).unwrap();
    assert!(!incoming.is_resumed());
    assert_eq!((incoming.size(), incoming.missing_bytes()), (sent.size(), sent.size()));
    send(&sent, &incoming);
    let largest = incoming.files().iter().max_by_key(|file| file.size).unwrap().clone();
    let path = incoming.files_dir().join(&largest.name);
    let whole = fs::read(&path).unwrap();
    fs::write(&path, &whole[..whole.len() / 2]).unwrap();
    drop(incoming);

    let root = follower.data.root().to_owned();
    drop((follower.store, follower.state, follower.data));
    let data = DataDir::open(&root, "node-0", &ExpectedIdentity::default()).unwrap();
    let (store, errors) = SnapshotStore::open(&data.snapshots_dir()).unwrap();
    assert!(errors.is_empty() && store.newest().is_none(), "a part is no snapshot");
    let incoming = store.receive(sent.manifest().clone()).unwrap();
    assert!(incoming.is_resumed());
    assert_eq!(fs::read(&path).unwrap().len(), whole.len() / 2);
    assert_eq!(incoming.missing_bytes(), (whole.len() - whole.len() / 2) as u64);
    fs::write(&path, &whole).unwrap();
    assert_eq!(store.accept(incoming).unwrap().manifest(), sent.manifest());
    assert!(!path.exists(), "it lies with the others now");
}

#[test]
fn another_snapshot_replaces_a_partial_one() {
    let leader = node();
    let follower = node();
    leader.write("old");
    let old = leader.build();
    leader.write("new");
    let new = leader.build();
    send(&old, &follower.store.receive(old.manifest().clone()).unwrap());
    let incoming = follower.store.receive(new.manifest().clone()).unwrap();
    assert!(!incoming.is_resumed());
    assert!(!incoming.files_dir().exists());
    assert_eq!(follower.numbers(), ["incoming"], "there is one at most");
}

#[test]
fn only_files_that_are_wrong_are_sent_again() {
    let leader = node();
    let follower = node();
    leader.write("value");
    let sent = leader.build();
    let mut incoming = follower.store.receive(sent.manifest().clone()).unwrap();
    assert!(incoming.verify().is_err(), "nothing was sent");
    send(&sent, &incoming);
    let dir = incoming.files_dir();
    let files = incoming.files().to_vec();
    let largest = files.iter().max_by_key(|file| file.size).unwrap();
    let mut flipped = fs::read(dir.join(&largest.name)).unwrap();
    let middle = flipped.len() / 2;
    flipped[middle] ^= 1;
    fs::write(dir.join(&largest.name), &flipped).unwrap();
    fs::write(dir.join("999999.sst"), "not in the manifest").unwrap();
    let refused = incoming.verify();
    assert!(matches!(refused, Err(SnapshotError::Damaged { path }) if path.ends_with("999999.sst")));
    let left = fs::read_dir(&dir).unwrap().count();
    assert_eq!(left, files.len() - 1, "the damaged one is gone, the others stay");
    assert!(follower.store.accept(incoming).is_err(), "one is missing");

    let incoming = follower.store.receive(sent.manifest().clone()).unwrap();
    fs::copy(sent.file_path(largest), dir.join(&largest.name)).unwrap();
    let received = follower.store.accept(incoming).unwrap();
    follower.state.replace(SnapshotStore::install(&received, &follower.data, |_| Ok(())).unwrap());
    assert_eq!(follower.value(), "value");
}

#[test]
fn nothing_stays_of_a_snapshot_that_could_not_be_made_durable() {
    let leader = node();
    let follower = node();
    leader.write("value");
    let sent = leader.build();
    let incoming = follower.store.receive(sent.manifest().clone()).unwrap();
    send(&sent, &incoming);
    // Its final name is already in use.
    let taken = follower.data.snapshots_dir().join(durable::numbered(1)).join("x");
    fs::create_dir_all(&taken).unwrap();
    assert!(follower.store.accept(incoming).is_err());
    assert_eq!(follower.numbers(), [durable::numbered(1)]);
    assert!(!follower.store.receive(sent.manifest().clone()).unwrap().is_resumed());
}

#[test]
fn a_stored_snapshot_is_not_sent_again() {
    let leader = node();
    let follower = node();
    leader.write("value");
    let sent = leader.build();
    let incoming = follower.store.receive(sent.manifest().clone()).unwrap();
    send(&sent, &incoming);
    follower.store.accept(incoming).unwrap();
    let mut again = follower.store.receive(sent.manifest().clone()).unwrap();
    assert!(again.is_resumed());
    again.verify().unwrap();
}

#[test]
fn an_obsolete_partial_snapshot_is_removed() {
    let leader = node();
    let follower = node();
    follower.store.forget_incoming(|_| panic!("there is nothing"));
    leader.write("value");
    let sent = leader.build();
    send(&sent, &follower.store.receive(sent.manifest().clone()).unwrap());
    follower.store.forget_incoming(|meta| meta != "value");
    assert_eq!(follower.numbers(), ["incoming"]);
    follower.store.forget_incoming(|meta| meta == "value");
    assert_eq!(follower.numbers(), [""; 0]);
}

#[test]
fn a_manifest_whose_names_lead_out_of_the_directory_is_refused() {
    let node = node();
    let manifest = |names: &[&str]| {
        let file = |name: &&str| SnapshotFile { name: (*name).to_owned(), size: 1, crc: 0 };
        SnapshotManifest { meta: vec![], files: names.iter().map(file).collect() }.encode()
    };
    for names in [&["../x"][..], &["/x"], &[".."], &[""], &["a/b"], &["b", "a"], &["a", "a"]] {
        let refused = node.store.receive(manifest(names));
        assert!(matches!(refused, Err(SnapshotError::Manifest { .. })), "{names:?}");
    }
    node.store.receive(manifest(&["000001.sst", "CURRENT"])).unwrap();
}
