//! The rules of ZooKeeper trees that a comparison with ZooKeeper cannot show, and their bytes, pinned in `trees.txt`.

use super::golden_level_4::assert_pinned;
use super::{CheckedStore, default_ns, leader, put, rev};
use crate::access::Actor;
use crate::domain::{
    Command, ImportStep, ImportedZnode, KEY_ROWS_MAX, LEVEL, Rejection, SessionCredential, SetSchema,
    Success, Table, TreeAction, TreeCommand, TreeRejection, ZnodeAccess, ZnodeOp, ZnodeRead, ZnodeView,
};
use crate::znode::{Acl, Code, Identity, Stat, flags};
use crate::{LogTime, SessionId};

pub(super) const CONNECT: TreeAction = TreeAction::Connect { timeout_ms: 4_000, password_hash: [1; 32] };

pub(super) fn command(action: TreeAction) -> Command {
    Command::Tree(TreeCommand { namespace: default_ns(), unix_ms: 1_000_000, action })
}

fn connected() -> CheckedStore {
    connected_at(LEVEL.0)
}

fn connected_at(level: u32) -> CheckedStore {
    let mut store = CheckedStore::founded_at(level);
    store.apply_all([TreeAction::Create, CONNECT].map(command));
    store
}

pub(super) fn write(ops: impl IntoIterator<Item = ZnodeOp>) -> Command {
    let identities = vec![Identity::new("digest", "a:b")];
    let requests = vec![ops.into_iter().collect()];
    command(TreeAction::Write { session: 3, connection: rev(3), identities, requests })
}

fn create(path: &str, flags: i32) -> ZnodeOp {
    ZnodeOp::Create { path: path.to_owned(), data: None, acl: Acl::world(Acl::ALL), flags }
}

fn delete(path: &str) -> ZnodeOp {
    ZnodeOp::Delete { path: path.to_owned(), version: -1 }
}

fn resume(password: u8, last_zxid: i64) -> Command {
    command(TreeAction::Resume { session: 3, password_hash: [password; 32], last_zxid })
}

fn begin(zxid: u64) -> Command {
    command(TreeAction::Import(ImportStep::Begin { zxid }))
}

fn add(import: u64, paths: impl IntoIterator<Item = String>, is_last: bool) -> Command {
    let stat = Stat { cversion: i32::MIN + 1, num_children: 3, ..Stat::default() };
    let znodes = paths
        .into_iter()
        .map(|path| ImportedZnode { path, data: None, acl: Acl::world(Acl::ALL), stat })
        .collect();
    command(TreeAction::Import(ImportStep::Add { import: rev(import), znodes, is_last }))
}

pub(super) fn children(store: &CheckedStore, path: &str) -> Result<ZnodeView, Code> {
    store
        .view()
        .read_znode(&default_ns(), &ZnodeAccess::SERVER, ZnodeRead::Children, path, &mut (1 << 20))
        .unwrap()
}

#[test]
fn a_container_is_deleted_thirty_seconds_after_it_last_became_empty() {
    let mut store = connected();
    store.apply_all([write(["/new", "/a", "/a/b"].map(|path| create(path, flags::CONTAINER)))]);
    for now in [10_000, 20_000] {
        store.at(now).apply_all([write([create("/a/b/c", 0), delete("/a/b/c")])]);
    }
    for (now, is_due, left) in
        [(39_999, false, 3), (49_999, true, 3), (50_000, true, 2), (80_000, true, 1), (999_000, false, 1)]
    {
        assert_eq!(store.view().tree_with_due_containers(LogTime::from_ms(now)).unwrap().is_some(), is_due);
        store.at(now).apply_all([command(TreeAction::DeleteContainers)]);
        assert_eq!(
            ["/new", "/a", "/a/b"].iter().filter(|path| children(&store, path).is_ok()).count(),
            left,
            "at {now}"
        );
    }
}

#[test]
fn a_list_of_children_leaves_its_row_and_returns() {
    let mut store = connected();
    let state = |store: &CheckedStore| {
        (
            children(store, "/").unwrap().names.len(),
            store.tables.rows().filter(|row| row.0 == Table::ZnodeChildren).count(),
        )
    };
    store.apply_all([write(vec![create("/", flags::SEQUENTIAL); 100])]);
    assert_eq!(state(&store), (101, 2));
    store.apply_all([write(vec![create("/", flags::SEQUENTIAL | flags::EPHEMERAL); 900])]);
    assert_eq!(state(&store), (1_001, 1));
    store.apply_all([Command::EndSession { id: SessionId::zookeeper(3) }]);
    assert_eq!(state(&store), (101, 2));
}

#[test]
fn only_the_newest_connection_of_a_session_writes() {
    let mut store = connected();
    assert_eq!(
        [resume(2, 3), resume(1, 4)].map(|it| store.refusal(it)),
        [const { Rejection::SessionNotFound }; 2]
    );
    store.apply_all([write([create("/a", 0)]), resume(1, 4)]);
    assert_eq!(store.refusal(write([delete("/a")])), Rejection::Tree(TreeRejection::SessionMoved));
}

#[test]
fn a_tree_shares_its_namespace_with_nothing() {
    let schema = Command::SetSchema(SetSchema {
        namespace: default_ns(),
        prefix: "a".to_owned(),
        document: Some("{}".into()),
    });
    for other in [put("a", "1"), schema] {
        assert_eq!(connected().refusal(other.clone()), Rejection::Tree(TreeRejection::OtherWriter));
        let mut store = CheckedStore::founded();
        store.apply_all([other]);
        assert_eq!(
            store.refusal(command(TreeAction::Create)),
            Rejection::Tree(TreeRejection::NamespaceInUse)
        );
    }
}

#[test]
fn an_unfinished_import_blocks_sessions_and_can_be_replaced() {
    let mut store = connected();
    store.apply_all([
        begin(100),
        add(101, (0..600).flat_map(|at| [format!("/{at}"), format!("/{at}/a")]), false),
    ]);
    for blocked in [command(CONNECT), resume(1, 0), write([])] {
        assert_eq!(store.refusal(blocked), Rejection::Tree(TreeRejection::Importing));
    }
    assert_eq!(store.outcome(begin(0)), Ok(Success::Import { import: rev(103), more: true }));
    assert_eq!(store.outcome(begin(0)), Ok(Success::Import { import: rev(104), more: false }));
    assert_eq!(store.refusal(add(101, [], true)), Rejection::Tree(TreeRejection::ImportEnded));
    store.apply_all([add(104, ["/".to_owned()], true), write([create("/", flags::SEQUENTIAL)])]);
    assert_eq!(children(&store, "/").unwrap().names, ["1073741826", "zookeeper"]);
    assert_eq!(store.refusal(begin(0)), Rejection::Tree(TreeRejection::NotEmpty));
}

#[test]
fn every_format_of_a_tree_is_as_it_is_pinned() {
    let path = || "/a".to_owned();
    let ops = [
        create("/c", flags::CONTAINER),
        create("/c/d", 0),
        delete("/c/d"),
        create("/a/", 3),
        ZnodeOp::SetData { path: path(), data: Some("v".into()), version: 0 },
        ZnodeOp::SetAcl { path: path(), acl: Acl::world(3), version: 0 },
        ZnodeOp::Check { path: path(), version: 1 },
    ];
    let later =
        [begin(8), add(9, [path()], true), write(ops), write([delete("/b")]), resume(1, 2), put("a", "")];
    let first = [TreeAction::Create, CONNECT, TreeAction::DeleteContainers].map(command);
    assert_pinned(CheckedStore::founded_at(1), first.into_iter().chain(later), include_str!("trees.txt"));
}

#[test]
fn tokens_and_certificates_are_as_they_are_pinned() {
    let credential = |expires_ms| SessionCredential::new(Actor::AdminToken, expires_ms, Some([2; 32]));
    let open = |session| {
        command(TreeAction::Open {
            session,
            timeout_ms: 4_000,
            password_hash: [1; 32],
            credential: credential(None),
        })
    };
    let identify =
        command(TreeAction::Identify { session: 3, connection: rev(3), credential: credential(Some(9)) });
    let acl = vec![Acl { permissions: Acl::ALL, identity: Identity::new("x509", "CN=a") }];
    let set_acl = write([ZnodeOp::SetAcl { path: "/".to_owned(), acl, version: -1 }]);
    let commands = [open(1 << 62), open(1 << 62), open(77), identify, set_acl];
    assert_pinned(connected_at(4), commands.into_iter(), include_str!("trees_level_5.txt"));
}

/// A full disk admits a command by this number.
#[test]
fn an_ephemeral_znode_changes_a_known_number_of_rows_with_its_name() {
    let name = "n".repeat(1_000);
    let has_name = |bytes: &[u8]| bytes.windows(name.len()).any(|window| window == name.as_bytes());
    let mut counts = Vec::new();
    for level in [4, LEVEL.0] {
        let mut store = connected_at(level);
        let end = Command::EndSession { id: SessionId::zookeeper(3) };
        for command in [write([create(&format!("/{name}"), flags::EPHEMERAL)]), end] {
            let proposal = store.proposal(command, None);
            let mut batch = store.machine.batch(&store.tables);
            batch.apply(leader(), &proposal).unwrap().outcome.unwrap();
            let changes = batch.finish();
            let rows = changes
                .iter()
                .filter(|((_, key), value)| has_name(key) || value.as_deref().is_some_and(has_name));
            counts.push(rows.count() as u64);
            store.tables.write(changes);
        }
    }
    assert_eq!(counts.iter().max(), Some(&KEY_ROWS_MAX), "{counts:?}");
}

fn create_ttl(path: &str, ttl_ms: i64) -> ZnodeOp {
    ZnodeOp::CreateTtl {
        path: path.to_owned(),
        data: None,
        acl: Acl::world(Acl::ALL),
        is_sequential: false,
        ttl_ms,
    }
}

/// Returns whether a znode is left after all that is due at a time has been deleted.
fn exists_at(store: &mut CheckedStore, now: u64, path: &str) -> bool {
    while store.view().tree_with_due_containers(LogTime::from_ms(now)).unwrap().is_some() {
        store.at(now).apply_all([command(TreeAction::DeleteContainers)]);
    }
    children(store, path).is_ok()
}

#[test]
fn a_ttl_node_is_deleted_once_it_has_no_children_and_was_not_written_for_its_ttl() {
    let mut store = connected();
    store.at(1_000).apply_all([write([create_ttl("/a", 5_000), create_ttl("/b", 5_000), create("/b/c", 0)])]);
    store.at(4_000).apply_all([write([ZnodeOp::SetData { path: "/a".to_owned(), data: None, version: -1 }])]);
    assert!(exists_at(&mut store, 8_999, "/a"));
    assert!(!exists_at(&mut store, 9_000, "/a"));
    assert!(exists_at(&mut store, 20_000, "/b"));
    store.at(20_000).apply_all([write([delete("/b/c")])]);
    assert!(!exists_at(&mut store, 20_000, "/b"));

    store.apply_all([write([create_ttl("/c", 1)]), write([delete("/c"), create("/c", 0)])]);
    assert!(exists_at(&mut store, 99_000, "/c"));
}

#[test]
fn a_container_ends_with_a_last_child_that_expires() {
    let mut store = connected();
    let ops = [create("/a", flags::CONTAINER), create("/a/b", 0), delete("/a/b"), create_ttl("/a/b", 5_000)];
    store.at(1_000).apply_all([write(ops)]);
    assert!(exists_at(&mut store, 5_999, "/a/b"));
    assert!(!exists_at(&mut store, 6_000, "/a"));
}

#[test]
fn only_one_tree_has_sessions() {
    let mut store = connected();
    let namespace = crate::NamespaceName::new("other").unwrap();
    let other = |action| Command::Tree(TreeCommand { namespace: namespace.clone(), unix_ms: 0, action });
    store.apply_all([other(TreeAction::Create)]);
    assert_eq!(store.refusal(other(CONNECT)), Rejection::Tree(TreeRejection::OtherTreeInUse));
    store.apply_all([Command::EndSession { id: SessionId::zookeeper(3) }, other(CONNECT)]);
}
