//! Tests of the syntax and bounds of subjects, rules and records.

use super::{
    Binding, Issuer, Kind, NamePattern, Policy, Quota, QuotaLimits, Record, Resource, Revocation, Role, Rule,
    Spec, StoredRecord, Subject, SubjectPattern, Token, TokenDigest, Verb,
};
use crate::limits::{POLICY_BYTES_MAX, POLICY_RECORDS_MAX};
use crate::{NamespaceName, Revision};

fn record(name: &str, spec: Spec) -> Record {
    Record { name: name.to_owned(), managed_by: String::new(), spec }
}

fn role(verb: Verb, resource: Resource, name: &str, count: usize) -> Spec {
    Spec::Role(Role { rules: vec![Rule { verb, resource, name: NamePattern::parse(name) }; count] })
}

fn binding(role: &str, subjects: usize, namespace: Option<NamespaceName>) -> Spec {
    let subjects = vec![SubjectPattern::new("sa:a/*").unwrap(); subjects];
    Spec::Binding(Binding { role: role.to_owned(), subjects, namespace })
}

fn quota(account: &str, limits: QuotaLimits) -> Spec {
    Spec::Quota(Quota { account: SubjectPattern::new(account).ok(), limits, ..Quota::default() })
}

fn issuer(url: &str, ca_bytes: usize) -> Spec {
    let url = url.to_owned();
    let audience = "holdfast".to_owned();
    let ca_pem = Some("x".repeat(ca_bytes));
    Spec::Issuer(Issuer { url, audience, groups_claim: None, ca_pem })
}

const REVOCATION: Spec = Spec::Revocation(Revocation { issued_until_ms: 1 });

#[test]
fn subjects_and_patterns_have_fixed_forms() {
    for text in ["sa:a/b", "oidc:corp/x/y z", "group:corp/ops", "cert:spiffe://td/a", "cn:J. Ö", "token:ci"]
    {
        assert!(SubjectPattern::new(text).unwrap().matches(&Subject::new(text).unwrap()), "{text}");
    }
    let long = format!("cn:{}", "x".repeat(510));
    for text in
        ["", "admin", "user:a", "sa:a", "sa:/b", "sa:a/b/c", "sa:*/b", "cn:", "cn:a\0", "token:a/b", &long]
    {
        assert!(Subject::new(text).is_err() && SubjectPattern::new(text).is_err(), "{text:?}");
    }
    for text in ["*", "sa:*", "sa:*/*", "sa:a/web*", "sa:a/b/*", "cn:*", "token:*", "oidc:/*"] {
        assert!(SubjectPattern::new(text).is_err(), "{text:?}");
    }
    assert!(Subject::new("sa:a/*").is_err());
    assert_eq!(Subject::new("sa:a/b").unwrap().account().as_str(), "sa:a/*");
    assert_eq!(Subject::new("oidc:a/b").unwrap().account().as_str(), "oidc:a/b");
}

#[test]
fn an_invalid_record_is_rejected_with_its_cause() {
    let unset = QuotaLimits::default();
    let subject = Subject::new("sa:a/b").unwrap();
    let token = Spec::Token(Token { subject, digest: TokenDigest([0; 32]), created_ms: 0, expires_ms: None });
    for (name, spec, cause) in [
        ("a/b", binding("user", 1, None), "the name is malformed"),
        ("admin", role(Verb::Read, Resource::Keys, "*", 1), "built in"),
        ("r", role(Verb::Read, Resource::Keys, "*", 0), "needs 1 to 64 rules"),
        ("r", role(Verb::Read, Resource::Keys, "*", 65), "needs 1 to 64 rules"),
        ("r", role(Verb::Acquire, Resource::Keys, "*", 1), "acquire does not apply to keys"),
        ("r", role(Verb::Write, Resource::Locks, "*", 1), "write does not apply to locks"),
        ("r", role(Verb::Read, Resource::Keys, "a/*/b", 1), "only at the end"),
        ("r", role(Verb::Read, Resource::Locks, " a/*", 1), "malformed"),
        ("r", role(Verb::Read, Resource::Locks, "..", 1), "malformed"),
        ("r", role(Verb::Read, Resource::Locks, "!*", 1), "malformed"),
        ("b", binding("user", 0, None), "needs 1 to 64 subjects"),
        ("b", binding("admin", 1, Some(NamespaceName::default_namespace())), "whole cluster"),
        ("t", token, "token:NAME"),
        ("i", issuer("http://issuer.test", 0), "https://"),
        ("i", issuer("https://issuer.test", 64 << 10), "the limit is 65536"),
        ("nobody", REVOCATION, "must have the form"),
        ("group:corp/ops", REVOCATION, "single subject"),
        ("oidc:corp/*", REVOCATION, "single subject"),
        ("q", quota("", unset), "a namespace, an account or both"),
        ("q", quota("sa:a/b", unset), "sa:NAMESPACE/*"),
        ("q", quota("oidc:corp/*", unset), "sa:NAMESPACE/*"),
        ("q", quota("sa:a/*", QuotaLimits { keys: Some(1), ..unset }), "needs a namespace"),
        ("q", quota("sa:a/*", QuotaLimits { writes_per_second: Some(0), ..unset }), "at least 1"),
    ] {
        let error = record(name, spec).validate().expect_err(cause).to_string();
        assert!(error.contains(cause), "{error:?} lacks {cause:?}");
    }
    // The keys of etcd clients and the names of locks need not be paths.
    for name in ["/a/*", "a/"] {
        record("r", role(Verb::Read, Resource::Keys, name, 1)).validate().unwrap();
        record("r", role(Verb::Read, Resource::Locks, name, 1)).validate().unwrap();
    }
    for name in ["*", "a", "a/*", "a/b*"] {
        record("r", role(Verb::Break, Resource::Elections, name, 64)).validate().unwrap();
    }
}

/// Adds records until the policy rejects one, and returns the error.
fn fill(policy: &mut Policy, spec: impl Fn(usize) -> Spec) -> String {
    let error = (0..).find_map(|number| {
        let record = record(&format!("r{number}"), spec(number));
        let checked = policy.check_put(&record);
        checked.map(|()| policy.insert(StoredRecord { record, revision: Revision::ZERO })).err()
    });
    error.unwrap().to_string()
}

#[test]
fn each_kind_of_record_is_bounded_on_its_own() {
    let mut policy = Policy::default();
    let error = fill(&mut policy, |number| quota(&format!("cn:{number}"), QuotaLimits::default()));
    assert_eq!(error, "the policy already has the maximum of 20000 quotas");
    assert_eq!(policy.records(Kind::Quota).count(), POLICY_RECORDS_MAX);
    policy.check_put(&record("r0", quota("cn:other", QuotaLimits::default()))).unwrap();

    let large = role(Verb::Read, Resource::Keys, &"k".repeat(1_000), 64);
    let error = fill(&mut policy, |_| large.clone());
    assert!(error.contains(&POLICY_BYTES_MAX.to_string()), "{error}");
    policy.check_put(&record("r0", large.clone())).unwrap();
    policy.remove(Kind::Role, "r0");
    policy.check_put(&record("another", large)).unwrap();

    let error = fill(&mut policy, |number| issuer(&format!("https://{number}.test"), 0));
    assert_eq!(error, "the policy already has the maximum of 32 issuers");
    policy.check_put(&record("sa:a/b", REVOCATION)).unwrap();
}
