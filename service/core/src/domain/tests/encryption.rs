//! The cluster's encryption key.

use super::CheckedStore;
use super::golden_level_4::assert_pinned;
use crate::domain::{Command, KeyFingerprint};

const fn set_key(byte: u8) -> Command {
    Command::SetEncryptionKey { fingerprint: KeyFingerprint([byte; 8]) }
}

#[test]
fn the_command_and_its_row_are_as_pinned() {
    assert_pinned(
        CheckedStore::founded_at(1),
        [set_key(7)].into_iter(),
        include_str!("encryption_level_5.txt"),
    );
}

#[test]
fn the_last_key_counts_and_takes_no_revision() {
    let mut store = CheckedStore::founded();
    let revision = store.machine.meta().revision;
    assert_eq!(store.view().encryption_key(), Ok(None));

    store.apply_all([set_key(1), set_key(0xab)]);

    assert_eq!(store.view().encryption_key().unwrap().unwrap().to_string(), "abababababababab");
    assert_eq!(store.machine.meta().revision, revision);
}
