//! Converts config items to their API form.

use holdfast_api::config::{ChangeNote, ConfigItem, ConfigWrite};
use holdfast_core::domain;
use holdfast_core::{ConfigKey, Revision};

/// An item with its value.
pub(crate) fn of_item(item: domain::ConfigItem) -> ConfigItem {
    let domain::ConfigItem {
        key,
        value,
        content_type,
        create_revision,
        mod_revision,
        version,
        session,
        managed_by,
    } = item;
    ConfigItem {
        key: key.into(),
        value: Some(value.into()),
        content_type,
        create_revision: create_revision.as_u64(),
        mod_revision: mod_revision.as_u64(),
        version,
        session: session.map(String::from),
        managed_by: Some(managed_by).filter(|manager| !manager.is_empty()),
    }
}

/// Converts a list entry, which has a value only if the list was requested with values.
pub(crate) fn of_entry(entry: domain::ConfigEntry) -> ConfigItem {
    let domain::ConfigEntry {
        key,
        value,
        value_bytes: _,
        content_type,
        create_revision,
        mod_revision,
        version,
        session,
        managed_by,
    } = entry;
    ConfigItem {
        key: key.into(),
        value: value.map(Vec::from),
        content_type,
        create_revision: create_revision.as_u64(),
        mod_revision: mod_revision.as_u64(),
        version,
        session: session.map(String::from),
        managed_by: Some(managed_by).filter(|manager| !manager.is_empty()),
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
