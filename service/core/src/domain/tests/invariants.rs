//! A valid state is broken once per invariant, by writing rows directly, and exactly that invariant is reported.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

use super::access::{binding, by, put_record, subject};
use super::{
    CheckedStore, claim_ref, config_key, create, create_delayed, default_ns, expire, id, lock_ref, ns, put,
    queue, release, rev, scope, token, try_lock, try_own,
};
use crate::domain::apply_batch::RemovedNode;
use crate::domain::invariants::{Invariant, Violation, check};
use crate::domain::keys::compaction::Superseded;
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::keys::note::NoteRow;
use crate::domain::locks::claim::{Claim, ClaimStatus, ClaimTarget, KnownClaim};
use crate::domain::locks::election::ElectionValue;
use crate::domain::locks::holders::{Grant, Holders};
use crate::domain::locks::lock::{Lock, PositionRow};
use crate::domain::namespace::Namespace;
use crate::domain::sessions::session::Session;
use crate::domain::sessions::session_claims::group_of;
use crate::domain::sessions::tombstone::{Age, AgedItem, ClaimTombstone, SessionTombstone};
use crate::domain::{
    Acquire, AcquireSet, ChangeNote, ClaimRef, Command, DeleteConfig, EndReason, FLOOR, IfHeld, LockMode,
    LockRef, MemoryTables, Meta, Precondition, Proclaim, PutConfig, Success, Table, tables::key,
    tables::record,
};
use crate::{LockName, LogTime, NodeId};

/// Tables whose rows a test writes directly.
struct RawTables(MemoryTables);

impl RawTables {
    fn put<R: Serialize>(&mut self, table: Table, key: Vec<u8>, record: &R) {
        let value = record::seal(table, &key, record);
        self.0.write([((table, key), Some(value))].into());
    }

    fn delete(&mut self, table: Table, key: Vec<u8>) {
        assert!(crate::domain::Tables::get(&self.0, table, &key).unwrap().is_some());
        self.0.write([((table, key), None)].into());
    }

    fn edit<R: Serialize + DeserializeOwned>(
        &mut self,
        table: Table,
        key: Vec<u8>,
        change: impl FnOnce(&mut R),
    ) {
        let mut record = record::read(&self.0, table, &key).unwrap().unwrap();
        change(&mut record);
        self.put(table, key, &record);
    }

    fn meta(&mut self, change: impl FnOnce(&mut Meta)) {
        self.edit(Table::Meta, key::META.to_vec(), change);
    }

    fn namespace(&mut self, change: impl FnOnce(&mut Namespace)) {
        self.edit(Table::Namespace, key::namespace(&default_ns()), change);
    }

    fn session(&mut self, session: &str, change: impl FnOnce(&mut Session)) {
        self.edit(Table::Session, key::session(&id(session)), change);
    }

    fn lock(&mut self, lock: &str, change: impl FnOnce(&mut Lock)) {
        self.edit(Table::Lock, key::lock(&lock_ref(lock)), change);
    }

    fn claim(&mut self, lock: &str, claim: &str, change: impl FnOnce(&mut Claim)) {
        self.live(&claim_ref(lock, claim), change);
    }

    fn live(&mut self, claim_ref: &ClaimRef, change: impl FnOnce(&mut Claim)) {
        self.edit(Table::Claim, key::claim(claim_ref), |known: &mut KnownClaim| match known {
            KnownClaim::Live(claim) => change(claim),
            KnownClaim::Ended(ended) => panic!("{claim_ref:?} ended: {ended:?}"),
        });
    }

    fn owned(&mut self, session: &str, change: impl FnOnce(&mut BTreeSet<ClaimRef>)) {
        self.session(session, |session| {
            let before = session.claims.count();
            change(&mut session.claims.near);
            session.owned = session.owned + session.claims.count() - before;
        });
    }

    fn age(&mut self, time: u64, revision: u64, aged: AgedItem) {
        let age = Age { time: LogTime::from_ms(time), revision: rev(revision), aged };
        self.put(Table::Age, age.key(), &());
    }

    fn delete_age(&mut self, time: u64, revision: u64, aged: AgedItem) {
        let age = Age { time: LogTime::from_ms(time), revision: rev(revision), aged };
        self.delete(Table::Age, age.key());
    }

    fn end_session(&mut self, session: &str, reason: EndReason) {
        let revision = rev(3);
        let time = LogTime::ZERO;
        let tombstone = SessionTombstone { reason, revision, time, claims_from: revision };
        self.put(Table::SessionTombstone, key::session(&id(session)), &tombstone);
        self.age(0, 3, AgedItem::Session(id(session)));
        self.meta(|meta| meta.counters.tombstones += 1);
    }
}

/// A state with everything in it: holders, waits, delays, tombstones of each kind, idle locks, versions and records.
/// The versions are whole rows, which a test can edit.
fn sound() -> MemoryTables {
    let mut store = CheckedStore::founded_at(1);
    store.outcome(create_delayed("a", 500)).unwrap();
    store.session("b");
    store.outcome(try_lock("held", "x", "a")).unwrap();
    store.outcome(queue("held", "y", "b")).unwrap();
    store.outcome(try_own("own", "z")).unwrap();
    assert_eq!(store.apply(put("k", "one")).revision, rev(7));
    store.outcome(put("k", "two")).unwrap();
    store.outcome(put("gone", "x")).unwrap();
    let namespace = default_ns();
    let gone = config_key("gone");
    let precondition = Precondition::None;
    let delete = DeleteConfig { namespace, key: gone, precondition, guard: None };
    store.outcome(Command::DeleteConfig(delete)).unwrap();
    store.outcome(try_lock("idle", "t", "b")).unwrap();
    store.outcome(release("idle", "t")).unwrap();
    assert_eq!(store.apply(release("idle", "u")).revision, rev(13));
    store.outcome(create_delayed("d", 100)).unwrap();
    store.outcome(try_lock("closed", "v", "d")).unwrap();
    store.outcome(expire(&[("d", 14)], &[])).unwrap();
    assert_eq!(store.apply_keyed(scope(1), put("e", "f")).revision, rev(17));
    store.outcome(Command::CreateNamespace { name: ns("other") }).unwrap();
    let Command::PutConfig(of_default) = put("k", "x") else { panic!("put makes a put") };
    store.outcome(Command::PutConfig(PutConfig { namespace: ns("other"), ..of_default.clone() })).unwrap();
    let key = config_key("owned");
    let session = Some(id("a"));
    store.outcome(Command::PutConfig(PutConfig { key, session, ..of_default })).unwrap();
    let locks = ["of-set", "of-set-too"].map(|name| (lock_ref(name).lock, LockMode::Exclusive));
    let set = AcquireSet {
        namespace: default_ns(),
        claim: claim_ref("of-set", "set").claim,
        session: id("b"),
        locks: BTreeMap::from(locks),
        if_held: IfHeld::Refuse,
        label: String::new(),
    };
    store.outcome(Command::AcquireSet(set)).unwrap();
    let lead = try_lock("x", "leader", "b");
    let Command::Acquire(lead) = lead else { panic!("a try makes a claim") };
    let claim = ClaimRef { lock: election(), claim: lead.claim.claim.clone() };
    let Ok(Success::Held { token, .. }) = store.outcome(Command::Acquire(Acquire { claim, ..lead })) else {
        panic!("the election is free")
    };
    let value = Bytes::from_static(b"v");
    let content_type = String::new();
    let proclaim = Proclaim { election: election(), token, value, content_type };
    store.outcome(Command::Proclaim(proclaim)).unwrap();
    store.level = FLOOR;
    store.run(put_record("u", binding("u", "user")));
    store.apply_keyed(scope(2), by("u", create("of-u"))).outcome.unwrap();
    let mut batch = store.machine.batch(&store.tables);
    let nodes = [1, 2].map(|number| NodeId::new(number).unwrap());
    batch.note_membership(&BTreeSet::from(nodes)).unwrap();
    batch.note_membership(&BTreeSet::from([nodes[0]])).unwrap();
    let changes = batch.finish();
    store.tables.write(changes);
    store.tables
}

fn election() -> LockRef {
    LockRef { namespace: default_ns(), lock: LockName::election("e").unwrap() }
}

fn removed() -> Vec<u8> {
    key::node(NodeId::new(2).unwrap())
}

fn by_revision(revision: u64, key: &str) -> Vec<u8> {
    key::config_by_revision(rev(revision), &default_ns(), &config_key(key))
}

/// Breaks one invariant of the sound state and no other.
fn break_one(invariant: Invariant, rows: &mut RawTables) {
    match invariant {
        Invariant::RowsReadable => {
            rows.0.write([((Table::RemovedNode, removed()), Some(vec![1, 2, 3, 4, 5, 6]))].into());
        }
        Invariant::WithinUnits => {
            let status = ClaimStatus::Held { token: token(9), since: LogTime::ZERO };
            let session = id("b");
            let target = ClaimTarget::Lock(LockMode::Exclusive);
            let claim =
                Claim { session, own_ttl_ms: None, target, label: String::new(), status, holding: None };
            let second = claim_ref("held", "second");
            rows.put(Table::Claim, key::claim(&second), &KnownClaim::<Claim, ClaimTombstone>::Live(claim));
            rows.lock("held", |lock| {
                lock.holders.first.push(Grant { token: token(9), claim: second.claim.clone() });
                lock.taken *= 2;
                lock.last_token = token(9);
            });
            rows.owned("b", |claims| assert!(claims.insert(second)));
            rows.namespace(|namespace| namespace.claims += 1);
            rows.meta(|meta| meta.counters.claims += 1);
        }
        Invariant::OwnerLive => {
            let ghost = id("ghost");
            let claim = claim_ref("held", "y");
            rows.claim("held", "y", |claim| claim.session = ghost.clone());
            rows.owned("b", |claims| assert!(claims.remove(&claim)));
            rows.put(Table::SessionClaim, group_of(&ghost, &claim), &BTreeSet::from([claim]));
        }
        Invariant::TokenWithinRevision => rows.lock("idle", |lock| lock.last_token = token(1_000)),
        Invariant::ClaimHasPlace => {
            rows.delete(Table::Queue, key::queue(&lock_ref("held"), rev(5)));
            rows.lock("held", |lock| lock.queued -= 1);
        }
        Invariant::PlaceHasClaim => {
            let place = PositionRow { claim: claim_ref("held", "nobody").claim };
            rows.put(Table::Queue, key::queue(&lock_ref("held"), rev(9)), &place);
            rows.lock("held", |lock| lock.queued += 1);
        }
        Invariant::ClaimIsOwned => {
            rows.owned("b", |claims| assert!(claims.remove(&claim_ref("held", "y"))));
        }
        Invariant::OwnedIsClaim => {
            rows.owned("b", |claims| assert!(claims.insert(claim_ref("held", "ghost"))));
        }
        Invariant::OwnedCounted => rows.session("b", |session| session.owned += 1),
        Invariant::OwnSession => rows.claim("own", "z", |claim| claim.own_ttl_ms = Some(1)),
        Invariant::InReach => rows.lock("held", |lock| lock.queue_from = rev(6)),
        Invariant::SessionOnce => rows.end_session("a", EndReason::Released),
        Invariant::NoneWaitsForFree => {
            rows.delete(Table::Claim, key::claim(&claim_ref("held", "x")));
            rows.owned("a", |claims| assert!(claims.remove(&claim_ref("held", "x"))));
            rows.lock("held", |lock| (lock.holders, lock.taken) = (Holders::default(), 0));
            rows.namespace(|namespace| namespace.claims -= 1);
            rows.meta(|meta| meta.counters.claims -= 1);
        }
        Invariant::DelayIndexed => {
            let due = LogTime::from_ms(100);
            rows.delete(Table::LockDelay, key::lock_delay(due, &lock_ref("closed")));
            rows.namespace(|namespace| namespace.lock_delays -= 1);
            rows.meta(|meta| meta.counters.lock_delays -= 1);
        }
        Invariant::LastToken => rows.lock("held", |lock| lock.last_token = token(3)),
        Invariant::TokenUnique => {
            let key = key::claim(&claim_ref("idle", "t"));
            rows.edit(Table::Claim, key, |known: &mut KnownClaim| match known {
                KnownClaim::Live(claim) => panic!("it was released: {claim:?}"),
                KnownClaim::Ended(ended) => ended.token = Some(token(4)),
            });
        }
        Invariant::LockCounted => rows.lock("held", |lock| lock.queued += 1),
        Invariant::IdleMarked => {
            rows.lock("idle", |lock| lock.idle = None);
            rows.meta(|meta| meta.counters.idle_locks -= 1);
        }
        Invariant::HeadIsNewest => {
            let key = key::config(&default_ns(), &config_key("k"));
            rows.edit(Table::ConfigHead, key, |head: &mut ConfigHead| head.value_bytes += 1);
        }
        Invariant::VersionChain => {
            let newest = key::config_version(&default_ns(), &config_key("k"), rev(8));
            rows.edit(Table::ConfigVersion, newest, |version: &mut ConfigVersion| match version {
                ConfigVersion::Put { version, .. } => *version = 5,
                ConfigVersion::Deleted { .. } => panic!("the key exists"),
            });
            let key = key::config(&default_ns(), &config_key("k"));
            rows.edit(Table::ConfigHead, key, |head: &mut ConfigHead| head.version = 5);
        }
        Invariant::StoreCounted => rows.meta(|meta| meta.counters.sessions += 1),
        Invariant::NamespaceCounted => rows.namespace(|namespace| namespace.keys += 1),
        Invariant::AgeIndexed => rows.delete_age(0, 13, AgedItem::Claim(claim_ref("idle", "u"))),
        Invariant::SessionTombstonesIndexed => rows.session("b", |session| session.tombstones += 1),
        Invariant::ReplayIndexed => rows.delete(Table::ReplayAge, key::replay_age(0)),
        Invariant::ReservedId => rows.end_session("c-99", EndReason::DeletedUnseen),
        Invariant::RevisionWithinStore => {
            rows.put(Table::RemovedNode, removed(), &RemovedNode { revision: rev(1_000) });
        }
        Invariant::TimeWithinClock => rows.session("a", |session| session.time = LogTime::from_ms(1)),
        Invariant::NamespaceExists => {
            rows.delete(Table::Namespace, key::namespace(&ns("other")));
            rows.meta(|meta| meta.counters.namespaces -= 1);
        }
        Invariant::WithinSettings => rows.meta(|meta| meta.settings.sessions_max = 1),
        Invariant::Founded => rows.meta(|meta| meta.cluster_id = None),
        Invariant::SupersededIndexed => {
            rows.edit(Table::Superseded, by_revision(8, "k"), |row: &mut Superseded| row.by_delete = true);
            rows.put(Table::Prunable, by_revision(8, "k"), &());
            let key = key::config(&default_ns(), &config_key("k"));
            rows.edit(Table::ConfigHead, key, |head: &mut ConfigHead| head.window = rev(8));
        }
        Invariant::PrunableIndexed => rows.put(Table::Prunable, by_revision(8, "k"), &()),
        Invariant::ChangesIndexed => rows.delete(Table::ConfigChange, by_revision(7, "k")),
        Invariant::KeyIsOwned => {
            let row = key::session_key(&id("a"), &default_ns(), &config_key("owned"));
            rows.delete(Table::SessionKey, row);
            rows.session("a", |session| session.owned -= 1);
        }
        Invariant::EventsKept => rows.meta(|meta| meta.events_compacted_revision = rev(5)),
        Invariant::KindKept => rows.claim("held", "y", |claim| {
            claim.target = ClaimTarget::Lock(LockMode::Permits { permits: 1, of: 1 });
        }),
        Invariant::SetWhole => {
            let set_ref = ClaimRef::lock_set(default_ns(), claim_ref("of-set", "set").claim);
            rows.live(&set_ref, |set| {
                set.target = ClaimTarget::Set(BTreeMap::from([(lock_ref("of-set").lock, LockMode::Shared)]));
            });
        }
        Invariant::ValueOfLeader => {
            let key = key::lock(&election());
            rows.edit(Table::ElectionValue, key, |value: &mut ElectionValue| value.token = token(4));
        }
        Invariant::PolicyValid => rows.delete(Table::Policy, key::POLICY_REVISION.to_vec()),
        Invariant::OwnerIndexed => {
            rows.delete(Table::OwnedSession, key::owned_session(&subject("u"), &id("of-u")))
        }
        Invariant::UsageCounted => rows.delete(Table::AccountUsage, key::account(&subject("u").account())),
        Invariant::ReplayCharged => {
            rows.delete(Table::AccountReplay, key::account_replay(&subject("u").account(), 1))
        }
        Invariant::NoteCounted => rows.put(
            Table::Note,
            key::revision_prefix(rev(17)),
            &NoteRow { note: ChangeNote::default(), versions: 2 },
        ),
        Invariant::ReleaseIndexed => {
            rows.put(Table::Rollout, key::text_prefix(&default_ns(), "a"), &(default_ns(), "a"))
        }
        Invariant::VersionListed => {
            rows.put(Table::Conversion, key::CONVERSION.to_vec(), &crate::domain::versions::Conversion::Done);
        }
        Invariant::TreeWhole => rows.put(Table::ZnodeChildren, key::text_prefix(&default_ns(), "/"), &"a/"),
        Invariant::SchemaIndexed => {
            rows.put(Table::Schemas, key::namespace(&default_ns()), &BTreeMap::from([("a", rev(1))]))
        }
    }
}

#[test]
fn a_state_with_everything_in_it_is_sound() {
    assert_eq!(check(&sound()), []);
}

#[test]
fn empty_tables_are_sound() {
    assert_eq!(check(&MemoryTables::default()), []);
}

#[test]
fn each_broken_invariant_is_reported_and_no_other() {
    for invariant in Invariant::ALL {
        let mut rows = RawTables(sound());
        break_one(invariant, &mut rows);
        let violations = check(&rows.0);
        let reported: BTreeSet<Invariant> = violations.iter().map(|found| found.invariant).collect();
        assert_eq!(reported, BTreeSet::from([invariant]), "{violations:#?}");
    }
}

#[test]
fn invariants_are_numbered_without_gaps() {
    let numbers: Vec<u8> = Invariant::ALL.iter().map(|invariant| invariant.number()).collect();
    assert_eq!(numbers, (1..=48).collect::<Vec<u8>>());
}

#[test]
fn a_violation_names_its_invariant_by_number() {
    let violation = Violation { invariant: Invariant::WithinUnits, detail: "two hold".to_owned() };
    assert_eq!(violation.to_string(), "invariant 2 (WithinUnits): two hold");
}
