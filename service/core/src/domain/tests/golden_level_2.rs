//! The bytes that cluster level 2 adds, pinned in `level_2.txt`: proposals, outcomes, and the rows that apply writes.

use super::access::{by, delete_record, put_record, subject};
use super::golden::{hex, unhex};
use super::prefixes::{batch, rollback};
use super::schemas::set_schema;
use super::{CheckedStore, create, default_ns, id, lock_ref, put, rev, scope};
use crate::access::{
    AccessChange, Actor, Binding, Denial, InvalidAccess, Issuer, KeySet, KeySource, Kind, NamePattern, Need,
    Outage, Principal, PublicKey, Quota, QuotaExceeded, QuotaKind, QuotaLimits, Record, Requester, Resource,
    Revocation, Role, Rule, SigningKey, Spec, Subject, SubjectPattern, Token, TokenDigest, Verb,
};
use crate::domain::access::usage::NamespaceBytes;
use crate::domain::{
    Annotation, BatchLimit, BatchOutcome, Command, Outcome, Proposal, Rejection, StuckWait, Success, Table,
    WriteBatch, tables::record,
};

const PINNED: &str = include_str!("level_2.txt");

fn records() -> [(&'static str, Spec); 6] {
    let rule = |verb, resource, name| Rule { verb, resource, name: NamePattern::parse(name) };
    let rules = vec![
        rule(Verb::Read, Resource::Keys, "a"),
        rule(Verb::Write, Resource::Keys, "k*"),
        rule(Verb::Acquire, Resource::Locks, "l"),
        rule(Verb::Break, Resource::Elections, "*"),
    ];
    let team = SubjectPattern::new("sa:team/*").unwrap();
    let namespace = Some(default_ns());
    let binding =
        Binding { role: "r".to_owned(), subjects: vec![team.clone()], namespace: namespace.clone() };
    let subject = Subject::new("token:ci").unwrap();
    let digest = TokenDigest([7; 32]);
    let url = "https://corp.test".to_owned();
    let audience = "aud".to_owned();
    let issuer = Issuer { url, audience, groups_claim: Some("g".to_owned()), ca_pem: Some("pem".to_owned()) };
    let [bytes, keys, claims, sessions, writes_per_second, write_bytes_per_second] =
        [300, 2, 3, 4, 5, 6].map(Some);
    let limits = QuotaLimits { bytes, keys, claims, sessions, writes_per_second, write_bytes_per_second };
    let quota =
        Quota { namespace, account: Some(team), unlimited: false, limits, tenant_uid: "uid".to_owned() };
    [
        ("r", Spec::Role(Role { rules })),
        ("b", Spec::Binding(binding)),
        ("t", Spec::Token(Token { subject, digest, created_ms: 300, expires_ms: Some(301) })),
        ("corp", Spec::Issuer(issuer)),
        ("cn:x", Spec::Revocation(Revocation { issued_until_ms: 300 })),
        ("q", Spec::Quota(quota)),
    ]
}

fn commands() -> Vec<Command> {
    let keys =
        [PublicKey::Rsa { n: vec![1, 2], e: vec![3] }, PublicKey::P256(vec![4]), PublicKey::P384(vec![5])];
    let keys = keys.map(|key| SigningKey { id: "kid".to_owned(), key, retired_ms: Some(300) }).to_vec();
    let outage = Some(Outage { since_ms: 300, until_ms: Some(301) });
    let keys = KeySet { issuer: "https://corp.test".to_owned(), keys, outage };
    let sources = [KeySource::Kubernetes, KeySource::Oidc("corp".to_owned())];
    let groups = vec![Subject::new("group:corp/g").unwrap()];
    let principal =
        Principal { subject: subject("a"), groups, issued_ms: 300, token_digest: Some(TokenDigest([7; 32])) };
    let actors = [Actor::Anonymous, Actor::AdminToken, Actor::Principal(principal)];
    let spec = Spec::Revocation(Revocation { issued_until_ms: 1 });
    let managed = Record { name: "cn:y".to_owned(), managed_by: "operator".to_owned(), spec };

    let mut commands = records().map(|(name, spec)| put_record(name, spec)).to_vec();
    commands.push(Command::Access(AccessChange::Put(managed)));
    commands.extend(Kind::ALL.map(|kind| delete_record(kind, "absent")));
    commands
        .extend(sources.map(|source| Command::Access(AccessChange::SetKeys { source, keys: keys.clone() })));
    commands.extend(actors.map(|actor| Command::As {
        requester: Requester { actor, is_enforced: false },
        command: Box::new(Command::Tick),
    }));
    commands.extend([by("a", create("s")), by("a", put("k", "value"))]);
    commands
}

fn config_commands() -> Vec<Command> {
    let mut write = WriteBatch {
        prefix: "p/".to_owned(),
        prune: true,
        unchanged_since: Some(rev(1)),
        ..batch(["p/a"], "v")
    };
    write.changes.insert(super::config_key("p/b"), None);
    let annotation = Annotation { message: "why".to_owned(), validated_at: Some(rev(300)) };
    let write = Command::WriteBatch(write).annotated(annotation);
    vec![write, rollback("p/", rev(1)), set_schema("p/", Some("{}")), set_schema("q/", None)]
}

fn outcomes() -> Vec<Outcome> {
    let subject = || subject("a");
    let needs = [
        Need::lock(Verb::Acquire, &lock_ref("l")),
        Need::AnyLock { namespace: default_ns(), verb: Verb::Read },
        Need::Namespace(default_ns()),
        Need::Session,
        Need::Monitor,
        Need::Backup,
        Need::Admin,
    ];
    let missing =
        |need| Denial::Missing { subject: subject(), need, allowed: vec![NamePattern::parse("a*")] };
    let denials = needs.map(missing).into_iter().chain([
        Denial::Anonymous,
        Denial::Revoked,
        Denial::NotOwner { subject: subject(), session: Some(id("s")) },
        Denial::ClaimTaken { subject: subject() },
        Denial::Renewal { subject: subject(), session: id("s"), need: Need::Session },
    ]);
    let quotas = [QuotaKind::Bytes, QuotaKind::Keys, QuotaKind::Claims, QuotaKind::Sessions];
    let exceeded = quotas.map(|quota| QuotaExceeded { target: "t".to_owned(), quota, limit: 300, used: 299 });
    let wait = StuckWait {
        session: id("s"),
        session_name: String::new(),
        lock: lock_ref("l").lock,
        namespace: default_ns(),
    };
    let mut outcomes = vec![
        Ok(Success::AccessChanged { revision: Some(rev(300)), existed: true }),
        Err(Rejection::InvalidAccess(InvalidAccess("why".to_owned()))),
        Err(Rejection::WouldDeadlockWithHidden { stuck: vec![wait], hidden: 2 }),
    ];
    outcomes.extend(denials.map(|denial| Err(Rejection::Denied(Box::new(denial)))));
    outcomes.extend(exceeded.map(|exceeded| Err(Rejection::QuotaExceeded(Box::new(exceeded)))));
    let counts = BatchOutcome {
        revision: Some(rev(300)),
        created: 1,
        updated: 2,
        deleted: 3,
        unchanged: 4,
        skipped: 5,
    };
    let limits = [
        BatchLimit::Puts,
        BatchLimit::Deletes,
        BatchLimit::Bytes,
        BatchLimit::RestoredBytes,
        BatchLimit::Scan,
    ];
    outcomes.extend(limits.map(|limit| Err(Rejection::BatchTooLarge(limit))));
    outcomes.extend([
        Ok(Success::Batch(counts)),
        Ok(Success::SchemaSet { revision: Some(rev(300)), existed: true }),
        Err(Rejection::PrefixChanged { key: super::config_key("k"), revision: rev(300) }),
        Err(Rejection::TooManySchemas { max: 300 }),
        Err(Rejection::NotValidated),
        Err(missing(Need::Owner(default_ns())).into()),
    ]);
    outcomes
}

#[test]
fn every_format_of_level_2_is_as_it_is_pinned() {
    let mut store = CheckedStore::founded_at(2);
    let mut lines = Vec::new();
    let mut proposals: Vec<_> = commands().into_iter().map(|command| store.proposal(command, None)).collect();
    proposals.last_mut().unwrap().replay = Some(scope(9));
    proposals.extend(config_commands().into_iter().map(|command| store.proposal(command, None)));
    store.apply_batch(&proposals);
    lines.extend(proposals.iter().map(|proposal| format!("proposal = {}", hex(&proposal.encode()))));
    lines.extend(
        outcomes().iter().map(|outcome| format!("outcome = {}", hex(&postcard::to_stdvec(outcome).unwrap()))),
    );
    let partial = NamespaceBytes { bytes: 300, counted_to: Some(super::config_key("k")) };
    let partial = record::seal(Table::NamespaceBytes, b"other", &partial);
    let rows = store.tables.rows().filter(|(table, ..)| Table::Policy <= *table);
    let rows = rows.chain([(Table::NamespaceBytes, &b"other"[..], &partial[..])]);
    lines.extend(
        rows.map(|(table, key, value)| format!("row {:02x}{} = {}", table.number(), hex(key), hex(value))),
    );
    let written = lines.join("\n") + "\n";
    assert!(written == PINNED, "the formats are not as pinned, they are\n{written}");

    let pinned =
        |name: &'static str| PINNED.lines().filter_map(move |line| line.strip_prefix(name)).map(unhex);
    assert!(pinned("proposal = ").map(|bytes| Proposal::decode(&bytes).unwrap()).eq(proposals));
    assert!(
        pinned("outcome = ").map(|bytes| postcard::from_bytes::<Outcome>(&bytes).unwrap()).eq(outcomes())
    );
    assert!(
        Table::ALL
            .iter()
            .filter(|table| (Table::Policy..Table::EtcdFloor).contains(table))
            .all(|table| PINNED.contains(&format!("row {:02x}", table.number())))
    );
}
