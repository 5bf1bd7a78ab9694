//! The bytes that cluster level 4 adds, pinned in `level_4.txt`: proposals, outcomes, and the rows that apply writes.

use super::golden::hex;
use super::{CheckedStore, config_key, default_ns, put, rev};
use crate::domain::{Command, Erase, EraseCursor, HistoryCommand, KeySpan, Proposal, Retention, Trim};

#[test]
fn every_format_of_level_4_is_as_it_is_pinned() {
    let mut store = CheckedStore::founded();
    store.apply_all(["1", "2", "3", "4"].map(|value| put("a", value)));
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
    let commands = [
        HistoryCommand::SetRetention { namespace: None, retention },
        HistoryCommand::SetRetention { namespace: Some(default_ns()), retention },
        HistoryCommand::Trim(Trim {
            namespace: default_ns(),
            keys: [(config_key("a"), rev(5))].into(),
            keep: 3,
            generation: 2,
        }),
        erase(EraseCursor::Key(config_key("a"))),
        erase(EraseCursor::Record(vec![7])),
    ];
    let mut written = String::new();
    for command in commands {
        let proposal = store.proposal(Command::History(command), None);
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
    assert!(written == include_str!("level_4.txt"), "the formats are not as pinned, they are\n{written}");
}
