//! ACLs. Each znode has its own, which binds only ZooKeeper clients.

use super::require;
use crate::access::{Policy, Requester};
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

    /// `digests` are the identities that the connection has added to that of its certificate.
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
        require(
            self.is_admin || granted.any(|to| to.scheme == "world" || self.identities.contains(to)),
            Code::NO_AUTH,
        )
    }

    /// Returns the ACL to store: without repeated entries, and with the client's identities in place of `auth`.
    pub(super) fn resolve(&self, requested: &[Acl]) -> Result<Vec<Acl>, Code> {
        require(!requested.is_empty(), Code::INVALID_ACL)?;
        require(requested.len() <= ZNODE_ACL_MAX, Code::BAD_ARGUMENTS)?;
        let mut acl = Vec::with_capacity(requested.len());
        for (_, entry) in requested.iter().enumerate().filter(|(at, entry)| !requested[..*at].contains(entry))
        {
            if entry.identity.scheme == "auth" {
                require(!self.identities.is_empty(), Code::INVALID_ACL)?;
                acl.extend(self.identities.iter().map(|own| Acl { identity: own.clone(), ..*entry }));
            } else {
                require(
                    entry.identity.is_valid() && entry.identity.id.len() <= ZNODE_ID_BYTES_MAX,
                    Code::INVALID_ACL,
                )?;
                acl.push(entry.clone());
            }
        }
        require(acl.len() <= ZNODE_ACL_MAX, Code::BAD_ARGUMENTS).map(|()| acl)
    }
}
