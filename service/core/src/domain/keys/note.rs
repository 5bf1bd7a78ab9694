//! The caller and the message of a config change. A revision's note is kept as long as one of its versions is.

use serde::{Deserialize, Serialize};

use crate::Revision;
use crate::access::Actor;
use crate::domain::entry::Entry;
use crate::domain::low_water_marks::Index;
use crate::domain::{Change, Command, Event, Fault, Table, Tables, View, tables::key, tables::record};

/// The origin of a config change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeNote {
    /// The caller's subject, or `admin` for the admin token. `None` if the caller is anonymous or unknown.
    pub caller: Option<String>,
    /// The caller's message; may be empty.
    pub message: String,
}

/// The note of one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NoteRow {
    pub(crate) note: ChangeNote,
    /// The retained versions of that revision, deletes included. Invariant: at least one.
    pub(crate) versions: u64,
}

impl<T: Tables> View<'_, T> {
    /// Returns the note of a revision that changed config, if it has a caller or a message.
    pub fn change_note(&self, revision: Revision) -> Result<Option<ChangeNote>, Fault> {
        let row: Option<NoteRow> = record::read(self.tables(), Table::Note, &key::revision_prefix(revision))?;
        Ok(row.map(|row| row.note))
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Stores the note of a config write that has just been executed, for each revision that changed a key.
    pub(crate) fn record_note(&mut self, command: &Command) {
        if command.written_namespace().is_none() && !matches!(command.inner(), Command::Tree(_)) {
            return;
        }
        let caller = command.requester().filter(|requester| requester.actor != Actor::Anonymous);
        let message = command.annotation().map_or("", |annotation| &annotation.message);
        if caller.is_none() && message.is_empty() {
            return;
        }
        let is_version =
            |event: &&Event| matches!(event.change, Change::ConfigPut { .. } | Change::ConfigDeleted { .. });
        let revisions: Vec<_> = self.events.iter().filter(is_version).map(|event| event.revision).collect();
        for same in revisions.chunk_by(PartialEq::eq) {
            let note = ChangeNote { caller: caller.map(ToString::to_string), message: message.to_owned() };
            self.rows.put(
                Table::Note,
                key::revision_prefix(same[0]),
                &NoteRow { note, versions: same.len() as u64 },
            );
        }
    }

    /// Counts one compacted version of a revision, and deletes the revision's note with the last one.
    pub(crate) fn release_note(&mut self, revision: Revision) -> Result<(), Fault> {
        let key = key::revision_prefix(revision);
        match self.rows.read_indexed::<NoteRow>(Index::Notes, &key)? {
            None => {}
            Some(NoteRow { versions: ..=1, .. }) => self.rows.delete(Table::Note, key),
            Some(row) => self.rows.put(Table::Note, key, &NoteRow { versions: row.versions - 1, ..row }),
        }
        Ok(())
    }
}
