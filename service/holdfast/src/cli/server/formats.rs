//! The output of `holdfast --version`: the version, the supported cluster level, and the newest formats that this build reads.

use std::sync::LazyLock;

use holdfast_cli::config::EXPORT_VERSION;
use holdfast_core::domain::{PROPOSAL_FORMAT, ROW_FORMAT};
use holdfast_peer::PROTOCOL_VERSION;
use holdfast_raft::supported_level;
use holdfast_restore::FORMAT;
use holdfast_storage::data_dir::IDENTITY_RECORD;
use holdfast_storage::snapshot_store::MANIFEST_RECORD;

/// The version, and a line for each format.
pub(crate) fn version_and_formats() -> &'static str {
    // clap needs a `'static` string.
    static TEXT: LazyLock<String> = LazyLock::new(text);
    &TEXT
}

fn text() -> String {
    let formats = [
        ("data directory", u64::from(IDENTITY_RECORD.version)),
        ("state rows", u64::from(ROW_FORMAT)),
        ("log entries", u64::from(supported_level().format())),
        ("proposals", u64::from(PROPOSAL_FORMAT)),
        ("snapshots", u64::from(MANIFEST_RECORD.version)),
        ("peer protocol", u64::from(PROTOCOL_VERSION)),
        ("config exports", EXPORT_VERSION),
        ("backups", u64::from(FORMAT)),
    ];
    let version = holdfast_runtime::version::with_commit();
    let lines = formats.map(|(what, newest)| format!("\n  {what:<16}{newest}"));
    let level = supported_level().0;
    format!(
        "{version}\nhighest supported cluster level: {level}\nnewest supported format versions:{}",
        lines.concat()
    )
}

#[cfg(test)]
mod tests {
    use super::version_and_formats;

    #[test]
    fn the_version_comes_first_and_every_format_has_a_line() {
        let text = version_and_formats();
        assert!(text.starts_with(env!("CARGO_PKG_VERSION")), "{text}");
        for what in [
            "data directory",
            "state rows",
            "log entries",
            "proposals",
            "snapshots",
            "peer protocol",
            "config exports",
            "backups",
        ] {
            let line = text.lines().find_map(|line| line.trim().strip_prefix(what));
            assert!(line.is_some_and(|rest| rest.trim().parse::<u8>().is_ok()), "{what}: {text}");
        }
    }
}
