//! The bytes that cluster level 3 adds, pinned in `level_3.txt`: proposals, outcomes, and the rows that apply writes.

use bytes::Bytes;

use super::golden::{hex, unhex};
use super::{CheckedStore, default_ns, leader, rev};
use crate::ConfigKey;
use crate::domain::{
    Command, Comparison, EtcdCommand, EtcdCompare, EtcdLimit, EtcdOp, EtcdOutcome, EtcdPut, EtcdRange,
    EtcdTarget, EtcdTxn, KeySpan, Outcome, Proposal, Rejection, SortTarget, Success, Table,
};

const PINNED: &str = include_str!("level_3.txt");

fn commands() -> [EtcdCommand; 6] {
    let span = || KeySpan::prefix("/".into());
    let value = || Bytes::from("v");
    let targets = [EtcdTarget::Version, EtcdTarget::Create, EtcdTarget::Mod, EtcdTarget::Lease]
        .map(|target| target(-300));
    let compare = |target| EtcdCompare { span: span(), comparison: Comparison::Equal, target };
    let compare = targets.into_iter().chain([EtcdTarget::Value(value())]).map(compare).collect();
    let range = |sort_by| {
        let at = Some(rev(1));
        let mod_revisions = [2, 3];
        let create_revisions = [4, 5];
        let descending = true;
        let keys_only = false;
        let count_only = true;
        let range = EtcdRange {
            span: span(),
            at,
            limit: 6,
            sort_by,
            descending,
            keys_only,
            count_only,
            mod_revisions,
            create_revisions,
        };
        EtcdOp::Range(range)
    };
    let targets =
        [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value];
    let success =
        targets.map(range).into_iter().chain([EtcdOp::Delete { span: span(), prev_kv: true }]).collect();
    let key = ConfigKey::from_bytes(b"/\x00\x01\x02\xff").unwrap();
    let put = EtcdTxn::of(EtcdOp::Put(EtcdPut { key, value: Some(value()), lease: Some(-7), prev_kv: true }));
    [
        EtcdCommand::GrantLease { id: -7, ttl_ms: 3_660_000 },
        EtcdCommand::Txn {
            namespace: default_ns(),
            txn: EtcdTxn { compare, success, failure: vec![EtcdOp::Txn(put)] },
        },
        EtcdCommand::GrantLease { id: 8, ttl_ms: 2_000 },
        EtcdCommand::RevokeLease { id: 8 },
        EtcdCommand::Compact { namespace: default_ns(), revision: rev(2) },
        EtcdCommand::Advertise { node: leader().node, url: Some("http://a".to_owned()) },
    ]
}

#[test]
fn every_format_of_level_3_is_as_it_is_pinned() {
    let mut store = CheckedStore::founded_at(3);
    let mut batch = store.machine.batch(&store.tables);
    batch.note_membership(&[leader().node].into()).unwrap();
    let changes = batch.finish();
    store.tables.write(changes);
    let proposals = commands().map(|command| store.proposal(Command::Etcd(command), None));
    store.apply_batch(&proposals);
    let done =
        EtcdOutcome { before: rev(1), revision: rev(300), branches: vec![true, false], deleted: vec![2] };
    let outcomes: [Outcome; 4] = [
        Ok(Success::EtcdTxn(done)),
        Err(Rejection::EtcdTooLarge(EtcdLimit::Keys)),
        Err(Rejection::EtcdTooLarge(EtcdLimit::Bytes)),
        Err(Rejection::LeaseCannotClaim),
    ];
    let mut lines: Vec<_> =
        proposals.iter().map(|proposal| format!("proposal = {}", hex(&proposal.encode()))).collect();
    lines.extend(
        outcomes.iter().map(|outcome| format!("outcome = {}", hex(&postcard::to_stdvec(outcome).unwrap()))),
    );
    let rows = store.tables.rows().filter(|(table, ..)| *table != Table::Meta);
    lines.extend(
        rows.map(|(table, key, value)| format!("row {:02x}{} = {}", table.number(), hex(key), hex(value))),
    );
    let written = lines.join("\n") + "\n";
    assert!(written == PINNED, "the formats are not as pinned, they are\n{written}");

    let pinned =
        |name: &'static str| PINNED.lines().filter_map(move |line| line.strip_prefix(name)).map(unhex);
    assert!(pinned("proposal = ").map(|bytes| Proposal::decode(&bytes).unwrap()).eq(proposals));
    assert!(pinned("outcome = ").map(|bytes| postcard::from_bytes::<Outcome>(&bytes).unwrap()).eq(outcomes));
    for table in [Table::EtcdFloor, Table::EtcdMember] {
        assert!(PINNED.contains(&format!("row {:02x}", table.number())));
    }
}
