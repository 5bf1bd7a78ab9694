//! `authorize` equals a naive model, which knows no indexes and expands every pattern into the names that it matches.

use std::collections::BTreeMap;

use holdfast_core::access::{
    AccessChange, Actor, Binding, Kind, NamePattern, Need, Principal, Record, Requester, Resource, Role,
    Rule, Spec, Subject, SubjectPattern, Verb, authorize,
};
use holdfast_core::domain::{Command, Proposal, Settings};
use holdfast_core::{LeaderId, LogTime, NamespaceName, NodeId, Random, Term};

use crate::replica::Replica;

const NEEDS_PER_POLICY: usize = 24;
const SUBJECTS: [&str; 6] =
    ["sa:a/x", "sa:a/xy", "sa:ab/x", "cert:spiffe://t/a/x", "cert:spiffe://t/", "cn:x"];
const GROUPS: [&str; 2] = ["group:i/g", "group:i/h"];
const WILDCARDS: [&str; 5] = ["sa:a/*", "sa:ab/*", "cert:spiffe://t/*", "cert:spiffe://t/a/*", "group:i/*"];
const ROLES: [&str; 12] =
    ["r0", "r1", "r2", "r0", "r1", "r2", "viewer", "user", "owner", "monitor", "backup", "admin"];
/// The texts of patterns. With [`OTHER`] appended, each gives a name that only a prefix of that text matches.
const NAMES: [&str; 6] = ["a", "ab", "a/", "a/b", "b", ""];
const OTHER: &str = "z";
/// Each verb with its resource and the verbs that it includes.
const VERBS: [(Resource, Verb, &[Verb]); 8] = [
    (Resource::Keys, Verb::Read, &[Verb::Read]),
    (Resource::Keys, Verb::Write, &[Verb::Read, Verb::Write]),
    (Resource::Locks, Verb::Read, &[Verb::Read]),
    (Resource::Locks, Verb::Acquire, &[Verb::Read, Verb::Acquire]),
    (Resource::Locks, Verb::Break, &[Verb::Read, Verb::Acquire, Verb::Break]),
    (Resource::Elections, Verb::Read, &[Verb::Read]),
    (Resource::Elections, Verb::Acquire, &[Verb::Read, Verb::Acquire]),
    (Resource::Elections, Verb::Break, &[Verb::Read, Verb::Acquire, Verb::Break]),
];

fn pick<T: Clone>(random: &mut Random, items: &[T]) -> T {
    random.pick(items).expect("there are items").clone()
}

fn namespace(random: &mut Random) -> NamespaceName {
    NamespaceName::new(pick(random, &["n", "nn"])).expect("it is a label")
}

fn rule(random: &mut Random) -> Rule {
    let (resource, verb, _) = pick(random, &VERBS);
    let text = pick(random, &NAMES).to_owned();
    let is_exact = !text.is_empty() && !text.ends_with('/') && random.percent(50);
    Rule { verb, resource, name: if is_exact { NamePattern::Exact(text) } else { NamePattern::Prefix(text) } }
}

fn change(random: &mut Random) -> AccessChange {
    let name = format!("r{}", random.below(3));
    let managed_by = String::new();
    let binding_name = format!("b{}", random.below(6));
    match random.below(10) {
        0 => AccessChange::Delete { kind: Kind::Role, name },
        1 => AccessChange::Delete { kind: Kind::Binding, name: binding_name },
        2..5 => {
            let rules = (0..=random.below(4)).map(|_| rule(random)).collect();
            AccessChange::Put(Record { name, managed_by, spec: Spec::Role(Role { rules }) })
        }
        _ => {
            let texts = [&SUBJECTS[..], &GROUPS, &WILDCARDS].concat();
            let subjects = (0..=random.below(3))
                .map(|_| SubjectPattern::new(pick(random, &texts)).expect("it is valid"))
                .collect();
            let role = pick(random, &ROLES).to_owned();
            let namespace = random.percent(60).then(|| namespace(random));
            AccessChange::Put(Record {
                name: binding_name,
                managed_by,
                spec: Spec::Binding(Binding { role, subjects, namespace }),
            })
        }
    }
}

fn need(random: &mut Random) -> Need {
    match random.below(16) {
        0 => Need::AnyLock { namespace: namespace(random), verb: pick(random, &[Verb::Read, Verb::Acquire]) },
        1 => Need::Namespace(namespace(random)),
        2 => Need::Session,
        3 => pick(random, &[Need::Monitor, Need::Backup, Need::Admin]),
        _ => Need::Rule { namespace: namespace(random), rule: rule(random) },
    }
}

/// The names that a pattern matches, out of enough names to tell all patterns apart.
fn expand(pattern: &NamePattern) -> Vec<String> {
    match pattern {
        NamePattern::Exact(name) => vec![name.clone()],
        NamePattern::Prefix(prefix) => {
            let names = NAMES.iter().flat_map(|name| [(*name).to_owned(), format!("{name}{OTHER}")]);
            names.filter(|name| name.starts_with(prefix)).collect()
        }
    }
}

/// A single permission. No namespace stands for all.
type Permission = (Option<NamespaceName>, Resource, Verb, String);

/// Returns the roles of a principal, and everything that they permit.
fn model(records: &BTreeMap<(Kind, String), Spec>, principal: &Principal) -> (Vec<String>, Vec<Permission>) {
    let mut roles = Vec::new();
    let mut permissions = Vec::new();
    let names: Vec<&str> = principal.groups.iter().chain([&principal.subject]).map(Subject::as_str).collect();
    let matches = |pattern: &SubjectPattern| match pattern.as_str().strip_suffix('*') {
        Some(prefix) => names.iter().any(|name| name.starts_with(prefix)),
        None => names.contains(&pattern.as_str()),
    };
    let all = |keys, locks| {
        let verbs = [(Resource::Keys, keys), (Resource::Locks, locks), (Resource::Elections, locks)];
        verbs.map(|(resource, verb)| Rule { verb, resource, name: NamePattern::parse("*") }).to_vec()
    };
    for spec in records.values() {
        let Spec::Binding(Binding { role, subjects, namespace }) = spec else { continue };
        if !subjects.iter().any(matches) {
            continue;
        }
        roles.push(role.clone());
        let rules = match (role.as_str(), records.get(&(Kind::Role, role.clone()))) {
            ("viewer", _) => all(Verb::Read, Verb::Read),
            ("user", _) => all(Verb::Write, Verb::Acquire),
            ("owner", _) => all(Verb::Write, Verb::Break),
            (_, Some(Spec::Role(role))) => role.rules.clone(),
            _ => Vec::new(),
        };
        for Rule { verb, resource, name } in rules {
            let included =
                VERBS.iter().filter(|row| (row.0, row.1) == (resource, verb)).flat_map(|row| row.2);
            for verb in included {
                permissions
                    .extend(expand(&name).into_iter().map(|name| (namespace.clone(), resource, *verb, name)));
            }
        }
    }
    (roles, permissions)
}

fn model_allows(roles: &[String], permissions: &[Permission], need: &Need) -> bool {
    let has_role = |name: &str| roles.iter().any(|role| role == name);
    let any = |namespace: &NamespaceName, test: &dyn Fn(Resource, Verb, &str) -> bool| {
        let mut applying = permissions.iter().filter(|(of, ..)| of.as_ref().is_none_or(|of| of == namespace));
        applying.any(|(_, resource, verb, name)| test(*resource, *verb, name))
    };
    has_role("admin")
        || match need {
            Need::Rule { namespace, rule } => expand(&rule.name).iter().all(|wanted| {
                any(namespace, &|resource, verb, name| {
                    (resource, verb, name) == (rule.resource, rule.verb, wanted)
                })
            }),
            Need::AnyLock { namespace, verb: wanted } => {
                any(namespace, &|resource, verb, _| (resource, verb) == (Resource::Locks, *wanted))
            }
            Need::Namespace(namespace) => any(namespace, &|_, _, _| true),
            Need::Session => {
                permissions.iter().any(|(_, _, verb, _)| matches!(verb, Verb::Write | Verb::Acquire))
            }
            Need::Monitor => has_role("monitor"),
            Need::Backup => has_role("backup"),
            Need::Admin => false,
            Need::Owner(_) => unreachable!("the requests here do not need it"),
        }
}

#[test]
fn authorize_equals_the_model_on_random_policies_and_ranges() {
    let policies = if std::env::var_os("HOLDFAST_SOAK").is_some() { 100_000 } else { 2_000 };
    let seed = std::env::var("HOLDFAST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let random = &mut Random::new(seed);
    let mut replica = Replica::new();
    let apply = |replica: &mut Replica, command: Command| {
        let leader = LeaderId { term: Term(1), node: NodeId::new(1).unwrap() };
        let proposal = Proposal { level: command.level(), time: LogTime::ZERO, replay: None, command };
        replica.apply(leader, &proposal).unwrap().outcome.is_ok()
    };
    apply(
        &mut replica,
        Command::Found { cluster_id: "c".to_owned(), history_id: 1, settings: Settings::default() },
    );
    let mut records = BTreeMap::new();
    let mut allowed = 0;
    for number in 0..policies {
        for change in [change(random), change(random), change(random)] {
            match change.clone() {
                _ if !apply(&mut replica, Command::Access(change)) => {}
                AccessChange::Put(record) => drop(records.insert((record.kind(), record.name), record.spec)),
                AccessChange::Delete { kind, name } => drop(records.remove(&(kind, name))),
                AccessChange::SetKeys { .. } => {}
            }
        }
        let groups =
            GROUPS.iter().filter(|_| random.percent(25)).map(|group| Subject::new(*group).unwrap()).collect();
        let principal =
            Principal { groups, ..Principal::new(Subject::new(pick(random, &SUBJECTS)).unwrap()) };
        let (roles, permissions) = model(&records, &principal);
        let requester = Requester { actor: Actor::Principal(principal), is_enforced: true };
        for _ in 0..NEEDS_PER_POLICY {
            let needs: Vec<Need> = (0..=random.below(2)).map(|_| need(random)).collect();
            let expected = needs.iter().find(|need| !model_allows(&roles, &permissions, need));
            let denial = authorize(replica.machine.policy(), &requester, &needs).err();
            assert_eq!(
                denial.as_ref().map(|denial| denial.need().unwrap()),
                expected,
                "seed {seed}, policy {number}: {requester:?} in {records:#?}"
            );
            allowed += usize::from(denial.is_none());
        }
    }
    let percent = 100 * allowed / (policies * NEEDS_PER_POLICY);
    assert!((10..90).contains(&percent), "{percent} % of the requests were allowed");
}
