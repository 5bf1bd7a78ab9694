//! Tests of changes to the policy, and of what a restore keeps of it.

use super::access::{binding, delete_record, put_record, subject};
use super::restore::restore;
use super::{CheckedStore, put, rev};
use crate::access::{
    AccessChange, Actor, Issuer, KeySet, KeySource, Kind, Principal, Record, Requester, Revocation, Spec,
    Subject, Token, TokenDigest, authorize,
};
use crate::domain::{Change, Command, Rejection, Success};
use crate::limits::PAGE_ROWS_MAX;

fn token(number: u8) -> Spec {
    let subject = Subject::new("token:ci").unwrap();
    let digest = TokenDigest([number; 32]);
    Spec::Token(Token { subject, digest, created_ms: 0, expires_ms: None })
}

fn issuer(url: &str, audience: &str) -> Spec {
    Spec::Issuer(Issuer {
        url: url.to_owned(),
        audience: audience.to_owned(),
        groups_claim: None,
        ca_pem: None,
    })
}

fn set_keys(source: &KeySource, url: &str) -> Command {
    let keys = KeySet { issuer: url.to_owned(), keys: Vec::new(), outage: None };
    Command::Access(AccessChange::SetKeys { source: source.clone(), keys })
}

fn invalid(store: &mut CheckedStore, command: Command) -> String {
    let Rejection::InvalidAccess(error) = store.refusal(command) else { panic!("it is invalid") };
    error.to_string()
}

#[test]
fn a_change_takes_a_revision_if_it_has_an_effect() {
    let mut store = CheckedStore::founded();
    store.run(put("k", "v"));
    let changed =
        |revision: Option<u64>, existed| Success::AccessChanged { revision: revision.map(rev), existed };
    let first = store.apply(put_record("a", binding("a", "user")));
    assert_eq!(
        (first.outcome, &first.events[0].change),
        (Ok(changed(Some(3), false)), &Change::PolicyChanged)
    );
    assert_eq!(store.run(put_record("a", binding("a", "user"))), changed(None, true));
    assert_eq!(store.run(put_record("a", binding("a", "viewer"))), changed(Some(4), true));
    assert_eq!(store.run(delete_record(Kind::Role, "a")), changed(None, false));
    assert_eq!(store.run(delete_record(Kind::Binding, "a")), changed(Some(5), true));
    assert_eq!((store.view().policy_revision(), store.machine.policy().revision()), (Ok(rev(5)), rev(5)));
    assert_eq!(invalid(&mut store, put_record("a", binding("a", "usr"))), "the role usr does not exist");
}

#[test]
fn a_credential_ends_with_its_revocation_its_token_or_its_issuer() {
    let mut store = CheckedStore::founded();
    let is_valid = |store: &CheckedStore, principal: &Principal| {
        let requester = Requester { actor: Actor::Principal(principal.clone()), is_enforced: true };
        authorize(store.machine.policy(), &requester, &[]).is_ok()
    };
    store.run(put_record("sa:team/a", Spec::Revocation(Revocation { issued_until_ms: 100 })));
    let issued =
        |name, issued_ms| is_valid(&store, &Principal { issued_ms, ..Principal::new(subject(name)) });
    assert_eq!([issued("a", 100), issued("a", 101), issued("b", 100)], [false, true, true]);

    let of = |text: &str| Principal::new(Subject::new(text).unwrap());
    let bearer = |text, number| Principal { token_digest: Some(TokenDigest([number; 32])), ..of(text) };
    store.run(put_record("first", token(1)));
    store.run(put_record("second", token(2)));
    store.run(put_record("corp", issuer("https://corp.test", "holdfast")));
    assert_eq!(
        invalid(&mut store, put_record("copy", token(1))),
        "the token first already has the same digest"
    );
    let principals =
        [bearer("token:ci", 1), bearer("token:ci", 2), bearer("token:other", 2), of("oidc:corp/x")];
    assert_eq!(principals.each_ref().map(|principal| is_valid(&store, principal)), [true, true, false, true]);
    store.run(delete_record(Kind::Token, "first"));
    store.run(delete_record(Kind::Issuer, "corp"));
    assert_eq!(
        principals.each_ref().map(|principal| is_valid(&store, principal)),
        [false, true, false, false]
    );
}

#[test]
fn the_keys_of_an_issuer_last_as_long_as_its_url() {
    let mut store = CheckedStore::founded();
    let corp = KeySource::Oidc("corp".to_owned());
    let old = "https://old.test";
    let new = "https://new.test";
    store.run(put_record("corp", issuer(old, "a")));
    assert!(invalid(&mut store, put_record("twin", issuer(old, "a"))).contains("the same URL and audience"));
    store.run(set_keys(&corp, old));
    assert_eq!(store.run(set_keys(&corp, old)), Success::AccessChanged { revision: None, existed: true });
    store.run(put_record("corp", issuer(old, "b")));
    assert!(store.machine.policy().keys(&corp).is_some());
    store.run(put_record("corp", issuer(new, "b")));
    assert!(invalid(&mut store, set_keys(&corp, old)).starts_with("there is no issuer"));
    assert_eq!(store.machine.policy().keys(&corp), None);
    store.run(set_keys(&corp, new));
    store.run(delete_record(Kind::Issuer, "corp"));
    assert_eq!(store.machine.policy().keys(&corp), None);
}

#[test]
fn a_restore_suspends_tokens_and_drops_managed_bindings_and_issuer_keys() {
    let mut store = CheckedStore::with_users(&["kept"]);
    store.run(put_record("ci", token(1)));
    store.run(put_record("sa:team/a", Spec::Revocation(Revocation { issued_until_ms: 100 })));
    store.run(set_keys(&KeySource::Kubernetes, "https://kubernetes.test"));
    store.apply_all((0..PAGE_ROWS_MAX).map(|number| {
        let name = format!("b{number}");
        let managed_by = "operator".to_owned();
        Command::Access(AccessChange::Put(Record { spec: binding(&name, "user"), name, managed_by }))
    }));
    assert_eq!(restore(&mut store), 2);
    let policy = store.machine.policy();
    let names = Kind::ALL.into_iter().flat_map(|kind| policy.records(kind)).map(|stored| &stored.record.name);
    assert_eq!(names.collect::<Vec<_>>(), ["kept", "ci", "sa:team/a"]);
    assert_eq!((policy.keys(&KeySource::Kubernetes), policy.token(&TokenDigest([1; 32]))), (None, None));
    assert_eq!(policy.revision(), store.machine.meta().revision);
    assert_eq!(store.view().policy().as_ref(), Ok(policy.as_ref()));
    store.run(put_record("ci", token(1)));
    assert!(store.machine.policy().token(&TokenDigest([1; 32])).is_some());
}
