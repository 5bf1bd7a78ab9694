//! Converts config items to their API form.

use holdfast_api::config::{ChangeNote, ConfigItem, ConfigWrite};
use holdfast_core::domain;
use holdfast_core::{ConfigKey, Revision};

/// An item with its value.
pub(crate) fn of_item(item: domain::ConfigItem) -> ConfigItem {
    of_entry(item.into())
}

/// Converts a list entry, which has a value only if the list was requested with values.
pub(crate) fn of_entry(entry: domain::ConfigEntry) -> ConfigItem {
    ConfigItem {
        key: entry.key.into(),
        value: entry.value.map(Vec::from),
        content_type: entry.content_type,
        create_revision: entry.create_revision.as_u64(),
        mod_revision: entry.mod_revision.as_u64(),
        version: entry.version,
        session: entry.session.map(String::from),
        managed_by: crate::respond::non_empty(entry.managed_by),
    }
}

/// Converts the caller and the message of a change.
pub(crate) fn of_note(domain::ChangeNote { caller, message }: domain::ChangeNote) -> ChangeNote {
    ChangeNote { caller, message: crate::respond::non_empty(message) }
}

/// Returns the result of a write.
pub(crate) fn of_write(
    key: &ConfigKey,
    create_revision: Revision,
    mod_revision: Revision,
    version: u64,
) -> ConfigWrite {
    ConfigWrite {
        key: key.as_str().to_owned(),
        create_revision: create_revision.as_u64(),
        mod_revision: mod_revision.as_u64(),
        version,
    }
}
