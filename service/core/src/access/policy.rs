//! The policy in memory, indexed so that a decision reads only the bindings of its subject.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::access::denial::ensure;
use crate::access::record::{check_size, size_of};
use crate::access::right::{ADMIN, BACKUP, MONITOR, OWNER, USER, VIEWER};
use crate::access::{
    Actor, Checked, Denial, InvalidAccess, Issuer, KeySet, KeySource, Kind, NamePattern, Need, Principal,
    Quota, Record, Requester, Resource, Rule, Spec, StoredRecord, Subject, SubjectPattern, Token,
    TokenDigest, Verb, built_in_rules,
};
use crate::limits::{ALLOWED_SHOWN_MAX, ISSUERS_MAX, POLICY_BYTES_MAX, POLICY_RECORDS_MAX};
use crate::{NamespaceName, Revision};

/// Decides whether `requester` has a valid credential and every right in `needs`. It decides the same whether or not the
/// policy is enforced for the request.
///
/// # Errors
/// The [`Denial`] for the first need that no binding grants.
pub fn authorize(policy: &Policy, requester: &Requester, needs: &[Need]) -> Checked {
    let Some(principal) = policy.restricted_principal(requester)? else { return Ok(()) };
    needs.iter().try_for_each(|need| policy.require(principal, need))
}

/// The policy at one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    revision: Revision,
    /// The records of each kind, by name.
    records: [BTreeMap<String, Arc<StoredRecord>>; Kind::ALL.len()],
    /// Their encoded size.
    bytes: [usize; Kind::ALL.len()],
    keys: BTreeMap<KeySource, Arc<KeySet>>,
    tokens: BTreeMap<TokenDigest, Arc<StoredRecord>>,
    bindings_by_subject: RecordIndex,
    /// Bindings by the text before the `*` of a wildcard.
    bindings_by_prefix: RecordIndex,
    quotas_by_namespace: RecordIndex,
    quotas_by_account: RecordIndex,
}

/// The rights that one binding gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant<'a> {
    /// The binding's name.
    pub binding: &'a str,
    /// The role's name.
    pub role: &'a str,
    /// The namespace; `None` for all.
    pub namespace: Option<&'a NamespaceName>,
    /// The role's rules.
    pub rules: &'a [Rule],
}

impl<'a> Grant<'a> {
    fn rules_in(&self, namespace: &NamespaceName) -> &'a [Rule] {
        if self.namespace.is_none_or(|own| own == namespace) { self.rules } else { &[] }
    }

    /// Returns the verbs that its role has on all keys besides its rules. The rules of the built-in roles are frozen.
    #[must_use]
    pub fn implied_verbs(&self) -> &'static [Verb] {
        match self.role {
            OWNER => &[Verb::Publish, Verb::Report],
            USER => &[Verb::Report],
            _ => &[],
        }
    }

    fn satisfies(&self, need: &Need) -> bool {
        self.role == ADMIN
            || match need {
                Need::Rule { namespace, rule: Rule { verb, resource, name } } => {
                    let rules = self.rules_in(namespace);
                    let verb = if self.implied_verbs().contains(verb) { Verb::Write } else { *verb };
                    rules.iter().any(|rule| rule.allows(verb, *resource) && rule.name.covers(name))
                }
                Need::AnyLock { namespace, verb } => {
                    self.rules_in(namespace).iter().any(|rule| rule.allows(*verb, Resource::Locks))
                }
                Need::Namespace(namespace) => !self.rules_in(namespace).is_empty(),
                Need::Session => self
                    .rules
                    .iter()
                    .any(|rule| !matches!(rule.verb, Verb::Read | Verb::Publish | Verb::Report)),
                Need::Monitor => self.role == MONITOR,
                Need::Backup => self.role == BACKUP,
                Need::Admin => false,
                Need::Owner(namespace) => self.role == OWNER && !self.rules_in(namespace).is_empty(),
            }
    }
}

impl Policy {
    /// Returns the revision of the last change, or 0 if there has been none.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns a record.
    #[must_use]
    pub fn get(&self, kind: Kind, name: &str) -> Option<&StoredRecord> {
        self.records[kind as usize].get(name).map(Arc::as_ref)
    }

    /// Returns the records of a kind, by name.
    pub fn records(&self, kind: Kind) -> impl Iterator<Item = &StoredRecord> {
        self.records[kind as usize].values().map(Arc::as_ref)
    }

    /// Returns the OIDC issuers with their names.
    pub fn issuers(&self) -> impl Iterator<Item = (&str, &Issuer)> {
        self.records(Kind::Issuer).filter_map(|StoredRecord { record, .. }| {
            let Spec::Issuer(issuer) = &record.spec else { return None };
            Some((record.name.as_str(), issuer))
        })
    }

    /// Returns the keys of an issuer, once the leader has fetched them.
    #[must_use]
    pub fn keys(&self, source: &KeySource) -> Option<&KeySet> {
        self.keys.get(source).map(Arc::as_ref)
    }

    /// Returns the record of the static token with this digest, which may be suspended.
    #[must_use]
    pub fn token_record(&self, digest: &TokenDigest) -> Option<&Record> {
        self.tokens.get(digest).map(|stored| &stored.record)
    }

    /// Returns the static token with this digest, expired or not, unless it is suspended.
    #[must_use]
    pub fn token(&self, digest: &TokenDigest) -> Option<&Token> {
        let Spec::Token(token) = &self.token_record(digest)?.spec else { return None };
        Some(token)
    }

    /// Returns whether the principal's credential was revoked, or its static token or OIDC issuer was deleted.
    #[must_use]
    pub fn is_revoked(&self, principal: &Principal) -> bool {
        let Principal { subject, groups: _, issued_ms, token_digest } = principal;
        let revocation = self.get(Kind::Revocation, subject.as_str()).map(|stored| &stored.record.spec);
        matches!(revocation, Some(Spec::Revocation(revocation)) if *issued_ms <= revocation.issued_until_ms)
            || token_digest
                .is_some_and(|digest| self.token(&digest).is_none_or(|token| token.subject != *subject))
            || subject.scope("oidc:").is_some_and(|issuer| self.get(Kind::Issuer, issuer).is_none())
    }

    /// Returns whether any binding matches the subject or group.
    #[must_use]
    pub fn has_bindings(&self, subject: &Subject) -> bool {
        self.bindings_of(subject).next().is_some()
    }

    /// Returns whether the requester has the admin token, or a valid credential with the role `admin`.
    #[must_use]
    pub fn is_admin(&self, requester: &Requester) -> bool {
        match &requester.actor {
            Actor::Anonymous => false,
            Actor::AdminToken => true,
            Actor::Principal(principal) => {
                self.granted_by(principal, &Need::Admin).is_some() && !self.is_revoked(principal)
            }
        }
    }

    /// Returns what the bindings give to a principal and its groups. A binding that matches twice appears twice.
    pub fn grants<'a>(&'a self, principal: &Principal) -> impl Iterator<Item = Grant<'a>> {
        let subjects = std::iter::once(&principal.subject).chain(&principal.groups);
        subjects.flat_map(|subject| self.bindings_of(subject)).filter_map(|record| {
            let Spec::Binding(binding) = &record.spec else { return None };
            let role = binding.role.as_str();
            let namespace = binding.namespace.as_ref();
            Some(Grant { binding: &record.name, role, namespace, rules: self.rules_of(role)? })
        })
    }

    /// Returns the name of a binding that satisfies `need`. It does not check for revocation.
    #[must_use]
    pub fn granted_by(&self, principal: &Principal, need: &Need) -> Option<&str> {
        self.grants(principal).find(|grant| grant.satisfies(need)).map(|grant| grant.binding)
    }

    /// Returns whether a rule lets the requester read at least one key under a prefix.
    #[must_use]
    pub fn may_read_under(&self, requester: &Requester, namespace: &NamespaceName, prefix: &str) -> bool {
        let under = NamePattern::Prefix(prefix.to_owned());
        let grants = requester.principal().into_iter().flat_map(|principal| self.grants(principal));
        grants.flat_map(|grant| grant.rules_in(namespace)).any(|rule| {
            rule.allows(Verb::Read, Resource::Keys) && (rule.name.covers(&under) || under.covers(&rule.name))
        })
    }

    /// Returns whether the role `viewer` is what lets the requester read some keys of a namespace. Only then can it have the
    /// right to a key and not to its secret value.
    #[must_use]
    pub fn is_viewer(&self, requester: &Requester, namespace: &NamespaceName) -> bool {
        let mut grants = requester.principal().into_iter().flat_map(|principal| self.grants(principal));
        grants.any(|grant| grant.role == VIEWER && !grant.rules_in(namespace).is_empty())
            && self.check_secret(requester, Need::prefix(namespace, Verb::Read, Resource::Keys, "")).is_err()
    }

    /// Checks the right to read keys whose values are secret, which every role grants but `viewer`.
    ///
    /// # Errors
    /// [`Denial::Secret`] if no other role satisfies `need`.
    pub fn check_secret(&self, requester: &Requester, need: Need) -> Checked {
        let Some(principal) = requester.principal() else { return Ok(()) };
        if self.grants(principal).any(|grant| grant.role != VIEWER && grant.satisfies(&need)) {
            return Ok(());
        }
        Err(Denial::Secret { subject: principal.subject.clone(), need })
    }

    /// Checks the requester's credential. Returns its principal, or `None` for the admin token.
    pub(crate) fn restricted_principal<'r>(
        &self,
        requester: &'r Requester,
    ) -> Result<Option<&'r Principal>, Denial> {
        match &requester.actor {
            Actor::Anonymous => Err(Denial::Anonymous),
            Actor::AdminToken => Ok(None),
            Actor::Principal(principal) if self.is_revoked(principal) => Err(Denial::Revoked),
            Actor::Principal(principal) => Ok(Some(principal)),
        }
    }

    /// Checks one need of a principal whose credential is valid.
    pub(crate) fn require(&self, principal: &Principal, need: &Need) -> Checked {
        if self.granted_by(principal, need).is_some() {
            return Ok(());
        }
        let mut allowed = BTreeSet::new();
        if let Need::Rule { namespace, rule: Rule { verb, resource, name: NamePattern::Prefix(_) } } = need {
            let rules = self.grants(principal).flat_map(|grant| grant.rules_in(namespace));
            allowed.extend(rules.filter(|rule| rule.allows(*verb, *resource)).map(|rule| &rule.name));
        }
        let allowed = allowed.into_iter().take(ALLOWED_SHOWN_MAX).cloned().collect();
        Err(Denial::Missing { subject: principal.subject.clone(), need: need.clone(), allowed })
    }

    fn bindings_of<'a>(&'a self, subject: &Subject) -> impl Iterator<Item = &'a Record> {
        let text = subject.as_str();
        let prefixes = text.match_indices('/').map(|(at, _)| &text[..=at]);
        let by_prefix = prefixes.flat_map(|prefix| self.bindings_by_prefix.get(prefix));
        self.bindings_by_subject.get(text).iter().chain(by_prefix).map(|stored| &stored.record)
    }

    fn rules_of(&self, role: &str) -> Option<&[Rule]> {
        built_in_rules(role).or_else(|| {
            let Spec::Role(role) = &self.get(Kind::Role, role)?.record.spec else { return None };
            Some(&role.rules)
        })
    }

    pub(super) fn namespace_quotas(&self, namespace: &NamespaceName) -> impl Iterator<Item = &Quota> {
        quotas(self.quotas_by_namespace.get(namespace.as_str()))
    }

    pub(super) fn account_quotas(&self, account: &SubjectPattern) -> impl Iterator<Item = &Quota> {
        quotas(self.quotas_by_account.get(account.as_str()))
    }
}

fn quotas(records: &[Arc<StoredRecord>]) -> impl Iterator<Item = &Quota> {
    records.iter().filter_map(|stored| {
        let Spec::Quota(quota) = &stored.record.spec else { return None };
        Some(quota)
    })
}

/// Changes, which only the state machine makes.
impl Policy {
    /// Checks that a record is valid, consistent with the others, and within the bounds of its kind. Each kind has its own
    /// bounds, so that bindings cannot use up the capacity for a revocation.
    pub(crate) fn check_put(&self, record: &Record) -> Result<(), InvalidAccess> {
        record.validate()?;
        let kind = record.kind();
        let name = record.name.as_str();
        let duplicate = match &record.spec {
            Spec::Binding(binding) => {
                let role = &binding.role;
                ensure(self.rules_of(role).is_some(), || format!("the role {role} does not exist"))?;
                None
            }
            Spec::Token(token) | Spec::SuspendedToken(token) => {
                self.tokens.get(&token.digest).map(|other| (other.record.name.as_str(), "digest"))
            }
            Spec::Issuer(issuer) => {
                let same = |other: &Issuer| other.url == issuer.url && other.audience == issuer.audience;
                self.issuers().find(|(_, other)| same(other)).map(|(name, _)| (name, "URL and audience"))
            }
            Spec::Role(_) | Spec::Revocation(_) | Spec::Quota(_) => None,
        };
        if let Some((other, what)) = duplicate.filter(|(other, _)| *other != name) {
            return Err(InvalidAccess(format!("the {kind} {other} already has the same {what}")));
        }
        let replaced = self.get(kind, name).map(|stored| size_of(&stored.record));
        let max = if kind == Kind::Issuer { ISSUERS_MAX } else { POLICY_RECORDS_MAX };
        ensure(replaced.is_some() || self.records[kind as usize].len() < max, || {
            format!("the policy already has the maximum of {max} {kind}s")
        })?;
        let bytes = self.bytes[kind as usize] - replaced.unwrap_or(0) + size_of(record);
        ensure(bytes <= POLICY_BYTES_MAX, || {
            format!("the {kind}s of the policy would exceed the limit of {POLICY_BYTES_MAX} bytes")
        })
    }

    /// Checks that a key set is valid, and that its issuer was not changed or deleted while it was fetched.
    pub(crate) fn check_keys(&self, source: &KeySource, keys: &KeySet) -> Result<(), InvalidAccess> {
        keys.validate()?;
        check_size(keys)?;
        let KeySource::Oidc(name) = source else { return Ok(()) };
        let is_current = self.issuers().any(|(other, issuer)| other == name && issuer.url == keys.issuer);
        ensure(is_current, || format!("there is no issuer {name:?} with the URL {}", keys.issuer))
    }

    pub(crate) const fn set_revision(&mut self, revision: Revision) {
        self.revision = revision;
    }

    pub(crate) fn key_sources(&self) -> impl Iterator<Item = &KeySource> {
        self.keys.keys()
    }

    pub(crate) fn set_keys(&mut self, source: &KeySource, keys: Option<KeySet>) {
        match keys {
            Some(keys) => self.keys.insert(source.clone(), Arc::new(keys)),
            None => self.keys.remove(source),
        };
    }

    /// Adds or replaces a record.
    pub(crate) fn insert(&mut self, stored: StoredRecord) {
        let stored = Arc::new(stored);
        let kind = stored.record.kind();
        let name = &stored.record.name;
        self.remove(kind, name);
        self.bytes[kind as usize] += size_of(&stored.record);
        self.each_index(&stored.record, |index, key| index.insert(key, &stored));
        if let Some(token) = stored.record.spec.token() {
            self.tokens.insert(token.digest, Arc::clone(&stored));
        }
        self.records[kind as usize].insert(name.clone(), Arc::clone(&stored));
    }

    pub(crate) fn remove(&mut self, kind: Kind, name: &str) {
        let Some(stored) = self.records[kind as usize].remove(name) else { return };
        self.bytes[kind as usize] -= size_of(&stored.record);
        self.each_index(&stored.record, |index, key| index.remove(key, name));
        if let Some(token) = stored.record.spec.token() {
            self.tokens.remove(&token.digest);
        }
    }

    /// Visits every index that lists the record, with the record's key there.
    fn each_index(&mut self, record: &Record, mut visit: impl FnMut(&mut RecordIndex, &str)) {
        match &record.spec {
            Spec::Binding(binding) => {
                for subject in &binding.subjects {
                    match subject.prefix() {
                        Some(prefix) => visit(&mut self.bindings_by_prefix, prefix),
                        None => visit(&mut self.bindings_by_subject, subject.as_str()),
                    }
                }
            }
            Spec::Quota(quota) => {
                if let Some(namespace) = &quota.namespace {
                    visit(&mut self.quotas_by_namespace, namespace.as_str());
                }
                if let Some(account) = &quota.account {
                    visit(&mut self.quotas_by_account, account.as_str());
                }
            }
            Spec::Role(_)
            | Spec::Token(_)
            | Spec::SuspendedToken(_)
            | Spec::Issuer(_)
            | Spec::Revocation(_) => {}
        }
    }
}

/// Records of one kind by a text. Each list is sorted by name, so the order of changes does not matter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct RecordIndex(BTreeMap<String, Vec<Arc<StoredRecord>>>);

impl RecordIndex {
    fn get(&self, key: &str) -> &[Arc<StoredRecord>] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    fn insert(&mut self, key: &str, stored: &Arc<StoredRecord>) {
        let records = self.0.entry(key.to_owned()).or_default();
        if let Err(at) = records.binary_search_by(|other| other.record.name.cmp(&stored.record.name)) {
            records.insert(at, Arc::clone(stored));
        }
    }

    fn remove(&mut self, key: &str, name: &str) {
        let Some(records) = self.0.get_mut(key) else { return };
        records.retain(|stored| stored.record.name != name);
        if records.is_empty() {
            self.0.remove(key);
        }
    }
}
