//! The class of every kind of command.

use std::collections::BTreeSet;

use crate::domain::{Class, Command};
use crate::testing::{COMMAND_KINDS, command_kind, history_with_every_command};

type Property = fn(Class) -> bool;

/// For each property, the names of the kinds that have it. The classes of trees depend on their action.
const TABLE: [(Property, &str); 5] = [
    (|class| class.frees, "Release EndSession Forfeit RevokeLease"),
    (
        |class| class.is_urgent,
        "Release EndSession Forfeit RevokeLease Downgrade Confirm Withdraw Close Revoke RevokeSession ForceRelease CancelWait Expire \
         Tick Compact Trim Access SetEncryptionKey NoteLease Operate Succession Found",
    ),
    (|class| class.is_background, "Expire Compact Trim Erase Convert"),
    (|class| class.is_repeatable, "Release EndSession Forfeit Downgrade Confirm HoldLock"),
    (|class| class.is_awaited, "EndSession Forfeit RevokeLease Operate Succession"),
];

/// Returns the name of the innermost variant in the pattern of a kind.
fn name_of(kind: &str) -> &str {
    match kind.rsplit("Command::").next().unwrap().split(['(', ' ']).next().unwrap() {
        "Compact" if kind.contains("Etcd") => "EtcdCompact",
        "Release" if kind.contains("History") => "ConfigRelease",
        name => name,
    }
}

#[test]
fn every_kind_of_command_has_the_class_in_the_table() {
    let mut seen = BTreeSet::new();
    for (_, proposal) in (0..8).flat_map(|seed| history_with_every_command(seed, 400)) {
        let kind = command_kind(&proposal.command);
        seen.insert(kind);
        if !matches!(proposal.command.inner(), Command::Tree(_)) {
            let expected = TABLE.map(|(_, names)| names.split(' ').any(|name| name == name_of(kind)));
            assert_eq!(TABLE.map(|(has, _)| has(proposal.command.class())), expected, "{kind}");
        }
    }
    assert_eq!(seen, COMMAND_KINDS.iter().copied().collect());
}
