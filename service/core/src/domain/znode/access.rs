//! ACLs. Each znode has its own, which binds ZooKeeper clients. On other ports, only the owners of a namespace reach its tree.

use super::require;
use crate::access::{Policy, Requester};
use crate::domain::Level;
use crate::domain::earlier;
use crate::limits::{ZNODE_ACL_MAX, ZNODE_ID_BYTES_MAX};
use crate::znode::{Acl, Code, Identity};

/// The client of an operation, as ACLs see it.
#[derive(Debug, Clone)]
pub struct ZnodeAccess {
    pub(super) session: i64,
    identities: Vec<Identity>,
    is_admin: bool,
}

impl ZnodeAccess {
    /// The server itself, which passes every ACL.
    pub const SERVER: Self = Self { session: 0, identities: Vec::new(), is_admin: true };

    /// `digests` are the identities of the connection besides its subject.
    #[must_use]
    pub fn new(session: i64, digests: &[Identity], requester: &Requester, policy: &Policy) -> Self {
        let subject = requester.subject().map(|subject| Identity::new("holdfast", subject.as_str()));
        let identities = digests.iter().cloned().chain(subject).collect();
        Self { session, identities, is_admin: policy.is_admin(requester) }
    }

    #[must_use]
    pub fn identities(&self) -> &[Identity] {
        &self.identities
    }

    /// Checks that an ACL grants one of the permissions.
    pub fn check(&self, acl: &[Acl], permissions: i32) -> Result<(), Code> {
        let mut granted =
            acl.iter().filter(|entry| entry.permissions & permissions != 0).map(|entry| &entry.identity);
        let is_own =
            |to: &Identity| to.scheme == "world" || self.identities.contains(to) || self.is_token(to);
        require(self.is_admin || granted.any(is_own), Code::NO_AUTH)
    }

    /// Returns whether an identity is the digest of one of the connection's tokens, as its client computes it.
    fn is_token(&self, identity: &Identity) -> bool {
        identity.scheme == "digest"
            && self.identities.iter().any(|own| own.scheme == Identity::TOKEN && own.id == identity.id)
    }

    /// Returns the identity that an ACL has in place of a token.
    fn subject(&self) -> Option<Identity> {
        let has_admin_token =
            self.is_admin && self.identities.iter().any(|own| own.scheme == Identity::TOKEN);
        let subject = self.identities.iter().find(|own| own.scheme == "holdfast").cloned();
        subject.or_else(|| has_admin_token.then(|| Identity::new("holdfast", "admin")))
    }

    /// Returns the ACL to store: without repeated entries, and with the client's digests and subject in place of `auth`.
    pub(super) fn resolve(&self, requested: &[Acl], level: Level) -> Result<Vec<Acl>, Code> {
        require(!requested.is_empty(), Code::INVALID_ACL)?;
        require(requested.len() <= ZNODE_ACL_MAX, Code::BAD_ARGUMENTS)?;
        let mut acl = Vec::with_capacity(requested.len());
        for (_, entry) in requested.iter().enumerate().filter(|(at, entry)| !requested[..*at].contains(entry))
        {
            if entry.identity.scheme == "auth" {
                let digests = self.identities.iter().filter(|own| own.scheme == "digest").cloned();
                let before = acl.len();
                acl.extend(digests.chain(self.subject()).map(|identity| Acl { identity, ..*entry }));
                require(before < acl.len(), Code::INVALID_ACL)?;
            } else if self.is_token(&entry.identity) {
                // The subject is stored, so that the ACL still matches after the token is replaced.
                acl.push(Acl { identity: self.subject().ok_or(Code::INVALID_ACL)?, ..*entry });
            } else {
                let Acl { identity, .. } = entry;
                require(identity.is_valid() && identity.id.len() <= ZNODE_ID_BYTES_MAX, Code::INVALID_ACL)?;
                require(
                    identity.scheme != Identity::X509 || !earlier::rejects_x509_acls(level),
                    Code::INVALID_ACL,
                )?;
                acl.push(entry.clone());
            }
        }
        // The length is checked again, because `auth` can expand to several entries.
        require(acl.len() <= ZNODE_ACL_MAX, Code::BAD_ARGUMENTS).map(|()| acl)
    }
}
