//! Finds the client of a ZooKeeper session by the session's password, which is all that its handshake has.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use holdfast_core::access::{Actor, Requester};
use holdfast_core::domain::{Rejection, SessionCredential, SessionState};
use holdfast_core::{NamespaceName, SessionId};
use holdfast_error::ServiceError;
use ring::hmac;
use sha2::{Digest as _, Sha256};

use super::{Authenticated, Identity, TokenDigest, millis, system_time};
use crate::Authenticator;

/// The random secret with which a client resumes its session. The cluster stores only its hash.
#[derive(Clone)]
pub struct SessionPassword(Bytes);

impl SessionPassword {
    pub const fn new(password: Bytes) -> Self {
        Self(password)
    }

    pub fn hash(&self) -> [u8; 32] {
        Sha256::digest(&self.0).into()
    }

    /// Returns the record of a client's token to store with its session.
    pub fn credential(&self, client: &Authenticated) -> SessionCredential {
        let admin_mac = match (&client.requester.actor, &client.identity) {
            (Actor::AdminToken, Identity::Bearer(digest)) => self.mac(digest),
            _ => None,
        };
        let expires_ms =
            client.expires_at.map(|end| millis(end.duration_since(UNIX_EPOCH).unwrap_or_default()));
        SessionCredential::new(client.requester.actor.clone(), expires_ms, admin_mac)
    }

    /// People choose admin tokens, so a backup must not allow guessing one.
    fn mac(&self, digest: &TokenDigest) -> Option<[u8; 32]> {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), digest.bytes()).as_ref().try_into().ok()
    }
}

impl Authenticator {
    /// Returns the client whose token a session has recorded, if any, and the session's timeout in milliseconds. Like that of an
    /// open connection, the credential is checked for expiry and revocation whenever it is used.
    ///
    /// # Errors
    /// [`Rejection::SessionNotFound`] if it is certain that no such session has this password.
    pub async fn session_client(
        &self,
        namespace: &NamespaceName,
        session: i64,
        password: &SessionPassword,
    ) -> Result<Option<(Authenticated, u64)>, ServiceError> {
        if !self.try_catch_up().await {
            return Err(ServiceError::NoLeader("this node is not in sync with a leader".to_owned()));
        }
        let stored =
            self.raft.read(|view| view.session_credential(namespace, session, &password.hash()))??;
        let Some(SessionCredential { actor, mut expires_ms, admin_mac, .. }) = stored else {
            return Ok(None);
        };
        let Some(SessionState::Live(live)) =
            self.raft.read(|view| view.session(&SessionId::zookeeper(session)))?
        else {
            return Err(Rejection::SessionNotFound.into());
        };
        let requester = Requester { actor, is_enforced: self.config.mode.is_enforced() };
        // An administrator may have changed the lifetime of a static token since.
        if let Some(digest) = requester.principal().and_then(|principal| principal.token_digest) {
            expires_ms = self.raft.policy().token(&digest).map_or(expires_ms, |token| token.expires_ms);
        }
        let admin_token = self.admin_tokens.as_ref().and_then(|tokens| {
            tokens.current().digests().iter().find(|digest| password.mac(digest) == admin_mac).cloned()
        });
        if requester.actor == Actor::AdminToken && admin_token.is_none() {
            return Ok(None);
        }
        let client = Authenticated {
            requester,
            identity: admin_token.map_or(Identity::Anonymous, Identity::Bearer),
            expires_at: expires_ms.and_then(system_time),
            ..Authenticated::anonymous()
        };
        Ok(Some((client, live.spec.ttl_ms)))
    }
}
