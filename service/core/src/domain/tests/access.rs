//! Tests of authorization in apply: rights, owners, renewals and revocation.

use bytes::Bytes;
use std::collections::BTreeMap;

use super::{
    CheckedStore, claim_ref, config_key, create, default_ns, end, expire, id, lock_ref, ns, put, put_guarded,
    queue, release, scope, token, try_lock, try_own,
};
use crate::LockName;
use crate::access::{
    AccessChange, Actor, Binding, Denial, Kind, NamePattern, Need, Principal, Record, Requester, Resource,
    Role, Rule, Spec, Subject, SubjectPattern, Verb, authorize,
};
use crate::domain::{
    Acquire, AcquireSet, ClaimRef, Command, Compare, EndReason, IfHeld, KeyTest, LockMode, LockRef, Proclaim,
    PutConfig, Rejection, Success, Txn, TxnOp,
};

pub(super) fn subject(name: &str) -> Subject {
    Subject::new(format!("sa:team/{name}")).unwrap()
}

pub(super) fn requester(name: &str) -> Requester {
    Requester { actor: Actor::Principal(Principal::new(subject(name))), is_enforced: true }
}

pub(super) fn by(name: &str, command: Command) -> Command {
    command.on_behalf_of(&requester(name))
}

pub(super) fn permissive(name: &str, command: Command) -> Command {
    command.on_behalf_of(&Requester { is_enforced: false, ..requester(name) })
}

pub(super) fn put_record(name: &str, spec: Spec) -> Command {
    Command::Access(AccessChange::Put(Record { name: name.to_owned(), managed_by: String::new(), spec }))
}

pub(super) fn delete_record(kind: Kind, name: &str) -> Command {
    Command::Access(AccessChange::Delete { kind, name: name.to_owned() })
}

pub(super) fn binding(name: &str, role: &str) -> Spec {
    let subjects = vec![SubjectPattern::from(subject(name))];
    Spec::Binding(Binding { role: role.to_owned(), subjects, namespace: (role != "admin").then(default_ns) })
}

pub(super) fn txn(compare: Vec<Compare>, success: Vec<TxnOp>, failure: Vec<TxnOp>) -> Command {
    Command::Txn(Txn { namespace: default_ns(), guard: None, compare, success, failure })
}

pub(super) fn put_op(key: &str, value: &str, session: Option<&str>) -> TxnOp {
    let key = config_key(key);
    let value = Bytes::copy_from_slice(value.as_bytes());
    TxnOp::Put {
        key,
        value,
        content_type: String::new(),
        session: session.map(id),
        managed_by: String::new(),
    }
}

pub(super) fn lock_set(claim: &str, session: &str, locks: &[&str]) -> Command {
    Command::AcquireSet(AcquireSet {
        namespace: default_ns(),
        claim: claim_ref("x", claim).claim,
        session: id(session),
        locks: locks
            .iter()
            .map(|lock| (lock_ref(lock).lock, LockMode::Exclusive))
            .collect::<BTreeMap<_, _>>(),
        if_held: IfHeld::Refuse,
        label: String::new(),
    })
}

fn put_owned(key: &str, session: &str) -> Command {
    let Command::PutConfig(put) = put(key, "v") else { panic!("put makes a put") };
    Command::PutConfig(PutConfig { session: Some(id(session)), ..put })
}

fn election(name: &str) -> LockRef {
    LockRef { namespace: default_ns(), lock: LockName::election(name).unwrap() }
}

fn campaign(name: &str, session: &str) -> Command {
    let Command::Acquire(acquire) = try_lock("x", "c", session) else { panic!("it is an acquire") };
    Command::Acquire(Acquire { claim: ClaimRef { lock: election(name), ..acquire.claim }, ..acquire })
}

impl CheckedStore {
    pub(super) fn run(&mut self, command: Command) -> Success {
        self.outcome(command).unwrap()
    }

    /// A store in which each of `names` is a `user` of the default namespace.
    pub(super) fn with_users(names: &[&str]) -> Self {
        let mut store = Self::founded();
        for name in names {
            store.run(put_record(name, binding(name, "user")));
        }
        store
    }

    /// Replaces the rights of `name` with rules such as `read keys/a/*`.
    pub(super) fn grant(&mut self, name: &str, rules: &[&str]) {
        let rules = rules.iter().map(|rule| {
            let (verb, rest) = rule.split_once(' ').unwrap();
            let (resource, name) = rest.split_once('/').unwrap();
            Rule {
                verb: verb.parse().unwrap(),
                resource: resource.parse().unwrap(),
                name: NamePattern::parse(name),
            }
        });
        self.run(put_record(name, Spec::Role(Role { rules: rules.collect() })));
        self.run(put_record(name, binding(name, name)));
    }

    /// Returns the message of a denial, which must change nothing and agree with the check of a view.
    pub(super) fn denial(&mut self, command: Command) -> String {
        let checked =
            self.view().check_command(self.machine.policy(), command.requester().unwrap(), &command);
        let denial = checked.unwrap().unwrap_err();
        assert_eq!(self.refusal(command), denial.clone().into());
        denial.to_string()
    }

    fn lacks(&mut self, name: &str, command: Command, right: &str) {
        assert_eq!(
            self.denial(by(name, command)),
            format!("sa:team/{name} lacks {right} in namespace default")
        );
    }

    fn renewal(&self, name: &str, session: &str) -> Result<(), Denial> {
        self.view().check_renewal(self.machine.policy(), &requester(name), &id(session)).unwrap()
    }
}

#[test]
fn every_part_of_a_command_needs_its_right() {
    let mut store = CheckedStore::founded();
    store.grant("a", &["write keys/a/*", "read keys/shared", "acquire locks/a/*"]);
    store.run(by("a", create("s")));
    store.run(by("a", put("a/k", "v")));
    store.lacks("a", put("shared", "v"), "write on keys/shared");
    store.lacks("a", put_guarded("a/k", "v", "b", 1), "read on locks/b");
    store.lacks("a", try_own("b", "c"), "acquire on locks/b");
    store.lacks("a", release("b", "unknown"), "acquire on locks/b");
    store.lacks("a", lock_set("c", "s", &["a/1", "b"]), "acquire on locks/b");
    store.lacks("a", campaign("a/1", "s"), "acquire on elections/a/1");
    let force = Command::ForceRelease { lock: lock_ref("a/1"), token: token(1), reason: String::new() };
    store.lacks("a", force, "break on locks/a/1");

    let exists = |key| vec![Compare::Key { key: config_key(key), test: KeyTest::Exists(false) }];
    let held = vec![Compare::Lock { lock: lock_ref("b").lock, claim: None, token: token(1) }];
    let get = TxnOp::Get { key: config_key("b") };
    let delete = TxnOp::Delete { key: config_key("shared") };
    store.run(by("a", txn(exists("shared"), vec![put_op("a/k", "v", Some("s"))], vec![])));
    store.lacks("a", txn(exists("b"), vec![], vec![]), "read on keys/b");
    store.lacks("a", txn(held, vec![], vec![]), "read on locks/b");
    // The failure branch of a transaction without conditions never runs.
    store.lacks("a", txn(vec![], vec![], vec![get]), "read on keys/b");
    store.lacks("a", txn(vec![], vec![], vec![delete]), "write on keys/shared");
    store.lacks("none", txn(vec![], vec![], vec![]), "any right");

    for command in [Command::Tick, expire(&[("s", 4)], &[]), Command::CreateNamespace { name: ns("n") }] {
        assert_eq!(store.denial(by("a", command)), "sa:team/a lacks the role admin");
    }
    assert_eq!(store.denial(by("none", create("t"))), "sa:team/none lacks acquire or write in any namespace");
    let anonymous = Requester { is_enforced: true, ..Requester::ANONYMOUS };
    assert_eq!(store.refusal(put("k", "v").on_behalf_of(&anonymous)), Denial::Anonymous.into());
}

#[test]
fn the_denial_of_a_list_names_the_permitted_prefixes() {
    let mut store = CheckedStore::founded();
    store.grant("a", &["write keys/a/*", "read keys/b", "read locks/*"]);
    let list = |prefix| {
        let need = Need::prefix(&default_ns(), Verb::Read, Resource::Keys, prefix);
        authorize(store.machine.policy(), &requester("a"), &[need]).map_err(|denial| denial.to_string())
    };
    assert_eq!(list("a/b"), Ok(()));
    assert_eq!(
        list("b").unwrap_err(),
        "sa:team/a lacks read on keys/b* in namespace default; it has that right on b, a/*"
    );
}

#[test]
fn only_the_owner_or_an_admin_uses_a_session() {
    let mut store = CheckedStore::with_users(&["a", "b"]);
    store.run(by("a", create("s")));
    store.run(by("a", try_lock("l", "held", "s")));
    store.run(by("a", lock_set("set", "s", &["p", "q"])));
    let Success::Held { token, .. } = store.run(by("a", campaign("e", "s"))) else { panic!("it is free") };
    let Success::Held { session: implicit, .. } = store.run(by("a", try_own("m", "own"))) else {
        panic!("it is free")
    };
    store.run(by("b", create("t")));

    let unused_branch = txn(vec![], vec![], vec![put_op("k", "v", Some("s"))]);
    for command in [
        create("s"),
        end("s"),
        try_lock("n", "c", "s"),
        lock_set("c", "s", &["n"]),
        put_owned("k", "s"),
        unused_branch,
    ] {
        assert_eq!(store.denial(by("b", command)), "sa:team/b does not own session s");
    }
    assert_eq!(
        store.denial(by("b", end(implicit.as_str()))),
        format!("sa:team/b does not own session {implicit}")
    );
    let set = ClaimRef::lock_set(default_ns(), claim_ref("p", "set").claim);
    let proclaim = Command::Proclaim(Proclaim {
        election: election("e"),
        token,
        value: Bytes::new(),
        content_type: String::new(),
    });
    for command in
        [release("l", "held"), release("p", "set"), Command::Release { claim: set }, proclaim.clone()]
    {
        assert_eq!(store.denial(by("b", command)), "sa:team/b does not own the session of this claim");
    }
    for command in [try_own("m", "own"), try_lock("l", "held", "t"), lock_set("set", "t", &["p", "q"])] {
        assert_eq!(store.refusal(by("b", command)), Rejection::ClaimConflict);
    }
    assert!(matches!(store.renewal("b", "s"), Err(Denial::NotOwner { .. })));
    // Without a right on the lock, a live claim cannot be told from an unknown one.
    store.lacks("none", release("l", "held"), "acquire on locks/l");

    store.run(by("a", proclaim));
    assert!(matches!(store.run(by("a", try_own("m", "own"))), Success::Held { granted: false, .. }));
    let listed = |store: &CheckedStore, after: Option<&str>| {
        let page = store.view().sessions_of(&subject("a"), after.map(id).as_ref(), 1).unwrap();
        (page.items.into_iter().map(|session| session.id).collect::<Vec<_>>(), page.next.is_some())
    };
    assert_eq!(listed(&store, None), (vec![implicit.clone()], true));
    assert_eq!(listed(&store, Some(implicit.as_str())), (vec![id("s")], false));
    store.run(put_record("b", binding("b", "admin")));
    store.run(by("b", end("s")));
    assert_eq!(listed(&store, None), (vec![implicit], false));
}

#[test]
fn an_ended_session_keeps_its_owner_as_long_as_its_tombstone() {
    let mut store = CheckedStore::with_users(&["a", "b"]);
    store.run(by("a", create("s")));
    store.run(by("a", end("s")));
    store.run(by("a", end("unseen")));
    for session in ["s", "unseen"] {
        assert_eq!(
            store.denial(by("b", create(session))),
            format!("sa:team/b does not own session {session}")
        );
    }
    store.at(crate::limits::TOMBSTONE_MS_DEFAULT).pass();
    store.run(by("b", create("s")));
    assert_eq!(store.view().session_owner(&id("s")), Ok(Some(subject("b"))));
    assert_eq!(store.view().session_owner(&id("unseen")), Ok(None));
}

#[test]
fn a_session_without_an_owner_can_only_expire() {
    let mut store = CheckedStore::founded();
    store.session("old");
    store.run(put_record("a", binding("a", "user")));
    assert_eq!(store.denial(by("a", create("old"))), "sa:team/a does not own session old");
    store.run(permissive("a", create("old")));
    assert!(store.renewal("a", "old").is_err());
    store.run(expire(&[("old", 2)], &[]));
    let read =
        |session| store.view().check_session(store.machine.policy(), &requester("a"), &id(session)).unwrap();
    assert!(matches!((read("old"), read("unknown")), (Err(Denial::NotOwner { .. }), Ok(()))));
    assert_eq!(
        store.refusal(by("a", create("old"))),
        Rejection::SessionExpired { reason: EndReason::Expired }
    );
}

#[test]
fn an_unenforced_request_gets_an_owner_but_cannot_change_the_policy() {
    let mut store = CheckedStore::with_users(&["a"]);
    store.run(permissive("none", create("s")));
    store.run(permissive("none", try_lock("l", "c", "s")));
    assert_eq!(store.view().session_owner(&id("s")), Ok(Some(subject("none"))));
    let promote = permissive("a", put_record("a", binding("a", "admin")));
    assert_eq!(store.denial(promote), "sa:team/a lacks the role admin");
}

#[test]
fn a_withdrawn_right_stops_renewals_until_the_owner_releases_what_it_was_for() {
    let mut store = CheckedStore::with_users(&["a"]);
    store.run(by("a", create("s")));
    store.run(by("a", lock_set("set", "s", &["kept", "lost"])));
    store.run(by("a", put_owned("k", "s")));
    let Success::Held { session, .. } = store.run(by("a", try_own("kept/2", "own"))) else {
        panic!("it is free")
    };
    store.run(by("a", put_owned("implicit", session.as_str())));
    assert_eq!(store.renewal("a", "s"), Ok(()));

    store.grant("a", &["acquire locks/kept*"]);
    let missing = |store: &CheckedStore| store.renewal("a", "s").unwrap_err().need().unwrap().to_string();
    assert_eq!(missing(&store), "acquire on locks/lost in namespace default");
    assert!(store.denial(by("a", create("s"))).starts_with("session s cannot be renewed"));
    assert!(store.denial(by("a", try_own("kept/2", "own"))).contains("lacks write on keys/implicit"));
    let set = ClaimRef::lock_set(default_ns(), claim_ref("kept", "set").claim);
    let read = store.view().check_claim_read(store.machine.policy(), &requester("a"), &set).unwrap();
    assert_eq!(read.unwrap_err().need(), Some(&Need::lock(Verb::Read, &lock_ref("lost"))));
    for _ in 0..2 {
        assert_eq!(store.run(by("a", release("lost", "set"))), Success::Released);
    }
    assert_eq!(missing(&store), "write on keys/k in namespace default");
    store.run(put("k", "no longer ephemeral"));
    assert_eq!(store.renewal("a", "s"), Ok(()));

    store.run(delete_record(Kind::Binding, "a"));
    assert_eq!(store.run(by("a", end("s"))), Success::SessionEnded);
}

#[test]
fn a_replay_is_authorized_again_and_a_denial_is_not_stored() {
    let mut store = CheckedStore::with_users(&["a"]);
    let first = store.apply_keyed(scope(1), by("a", put("k", "v"))).outcome;
    store.run(delete_record(Kind::Binding, "a"));
    for number in [1, 2] {
        let denied = store.apply_keyed(scope(number), by("a", put("k", "v"))).outcome;
        assert!(matches!(denied, Err(Rejection::Denied(_))), "{denied:?}");
    }
    store.run(put_record("a", binding("a", "user")));
    assert_eq!(store.apply_keyed(scope(1), by("a", put("k", "v"))).outcome, first);
    let second = store.apply_keyed(scope(2), by("a", put("k", "v"))).outcome;
    assert!(matches!(second, Ok(Success::ConfigPut { version: 2, .. })), "{second:?}");
}

#[test]
fn a_deadlock_shows_only_the_waits_on_readable_locks() {
    let mut store = CheckedStore::with_users(&["a", "b"]);
    for (name, lock) in [("a", "secret"), ("b", "open")] {
        store.run(by(name, create(name)));
        store.run(by(name, try_lock(lock, "held", name)));
    }
    store.run(by("b", queue("secret", "waits", "b")));
    let closing = || by("a", queue("open", "waits", "a"));
    let Rejection::WouldDeadlock { mut stuck } = store.refusal(closing()) else { panic!("it deadlocks") };
    assert_eq!(stuck.pop().unwrap().lock.as_str(), "secret");
    store.grant("a", &["acquire locks/open"]);
    let hidden = Err(Rejection::WouldDeadlockWithHidden { stuck, hidden: 1 });
    for _ in 0..2 {
        assert_eq!(store.apply_keyed(scope(1), closing()).outcome, hidden);
    }
}
