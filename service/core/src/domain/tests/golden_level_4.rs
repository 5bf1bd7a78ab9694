//! The bytes that cluster level 4 adds, pinned in `level_4.txt`: proposals, outcomes, and the rows that apply writes.

use super::golden::{hex, unhex};
use super::releases::command;
use super::{CheckedStore, config_key, default_ns, put, rev};
use crate::domain::{
    ClaimRef, Command, Erase, EraseCursor, HistoryCommand, KeySpan, LEVEL, NewRelease, Proposal,
    ReleaseAction, Retention, RolloutAction, RolloutStep, Trim,
};

#[test]
fn every_format_of_level_4_is_as_it_is_pinned() {
    let mut store = CheckedStore::founded_at(1);
    store.apply_all(["1", "2", "3", "4"].map(|value| put("a/b", value)));
    let retention = Some(Retention {
        versions: Some(2),
        age_ms: Some(300),
        bytes: Some(4),
        etcd_compact_frees: Some(true),
    });
    let erase = |from| {
        HistoryCommand::Erase(Erase {
            namespace: default_ns(),
            span: KeySpan::prefix("a".into()),
            from: Some(from),
        })
    };
    let text = || Some("t".to_owned());
    let roll = |action| command(ReleaseAction::Rollout(action));
    let steps = [RolloutStep::Percent(5), RolloutStep::Labels([("l".to_owned(), "v".to_owned())].into())];
    let start = || roll(RolloutAction::Start { release: None, steps: steps.to_vec(), pause_ms: 6 });
    let claim = ClaimRef::lock_set(default_ns(), crate::ClaimId::new("c").unwrap());
    let commands = [
        HistoryCommand::SetRetention { namespace: None, retention },
        HistoryCommand::SetRetention { namespace: Some(default_ns()), retention },
        HistoryCommand::Trim(Trim {
            namespace: default_ns(),
            keys: [(config_key("a/b"), rev(5))].into(),
            keep: 3,
            generation: 2,
        }),
        erase(EraseCursor::Key(config_key("a"))),
        erase(EraseCursor::Record(vec![7])),
        HistoryCommand::MarkSecret { namespace: default_ns(), prefix: "a".to_owned(), is_secret: true },
        command(ReleaseAction::Create(NewRelease {
            base: vec![String::new()],
            name: text(),
            message: "m".to_owned(),
            caller: text(),
            keep: Some(3),
        })),
        start(),
        roll(RolloutAction::Abort { seen: None, reason: "r".to_owned() }),
        roll(RolloutAction::Promote),
        start(),
        roll(RolloutAction::Advance { seen: rev(10), rank: Some(9) }),
        roll(RolloutAction::Rollback { release: text() }),
        command(ReleaseAction::Delete(text())),
    ];
    let commands =
        commands.map(Command::History).into_iter().chain([Command::HoldLock { claim, min_hold_ms: 8 }]);
    assert_pinned(store, commands, include_str!("level_4.txt"));
}

/// Applies commands at the levels of their pinned proposals, and compares the bytes of their proposals, their outcomes and all rows.
pub(super) fn assert_pinned(mut store: CheckedStore, commands: impl Iterator<Item = Command>, pinned: &str) {
    let mut written = String::new();
    let mut proposals = pinned.lines().filter_map(|line| line.strip_prefix("proposal = "));
    for command in commands {
        store.level = proposals.next().map_or(LEVEL, |bytes| Proposal::level_of(&unhex(bytes)).unwrap());
        let proposal = store.proposal(command, None);
        assert_eq!(Proposal::decode(&proposal.encode()).as_ref(), Ok(&proposal));
        let outcome = postcard::to_stdvec(&store.apply_proposal(&proposal).outcome).unwrap();
        written += &format!("proposal = {}\noutcome = {}\n", hex(&proposal.encode()), hex(&outcome));
    }
    written.extend(
        store
            .tables
            .rows()
            .map(|(table, key, value)| format!("row {:02x}{} = {}\n", table.number(), hex(key), hex(value))),
    );
    assert!(written == pinned, "the formats are not as pinned, they are\n{written}");
}
