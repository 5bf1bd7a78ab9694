//! The `auth` request. Its password is either a token, or a secret that only ACLs know.

use base64::Engine as _;
use holdfast_core::access::{Actor, Requester};
use holdfast_core::limits::ZNODE_ID_BYTES_MAX;
use holdfast_node::service::{Demand, Priority, ServiceError};
use holdfast_zookeeper_wire::{Code, Identity, Request};

use crate::Result;
use crate::worker::Worker;

/// The identities that a connection can add.
const IDENTITIES_MAX: usize = 16;

/// The `user:password` of a request.
pub(crate) struct Digest<'a>(&'a [u8]);

impl<'a> Digest<'a> {
    /// Returns `None` for another scheme.
    pub(crate) fn of(request: &'a Request) -> Option<Self> {
        (request.scheme == "digest").then(|| Self(request.data.as_deref().unwrap_or_default()))
    }

    /// Returns the password as a token. One that was read from a file may end in a line break.
    pub(crate) fn token(&self) -> &'a [u8] {
        self.0.splitn(2, |byte| *byte == b':').last().unwrap_or_default().trim_ascii()
    }

    /// Adds its identity to those of a connection.
    pub(crate) fn add_to(&self, identities: &mut Vec<Identity>, is_token: bool) -> Code {
        let credential = String::from_utf8_lossy(self.0);
        let hash = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, credential.as_bytes());
        let user = match credential.split_once(':') {
            Some((user, _)) => user,
            // A token must not get into the log as a user name.
            None if is_token => "",
            None => &credential,
        };
        let id = format!("{user}:{}", base64::prelude::BASE64_STANDARD.encode(hash));
        let identity = Identity::new(if is_token { Identity::TOKEN } else { "digest" }, &id);

        identities.retain(|known| *known != identity);
        // Clients cannot forget a token that they have replaced.
        if identities.len() == IDENTITIES_MAX
            && let Some(oldest) = identities.iter().position(|known| known.scheme == Identity::TOKEN)
        {
            identities.remove(oldest);
        }
        if id.len() > ZNODE_ID_BYTES_MAX || identities.len() == IDENTITIES_MAX {
            return Code::AUTH_FAILED;
        }
        identities.push(identity);
        Code::OK
    }
}

/// Returns whether a token replaces the credential of a connection. A session cannot pass from one subject to another.
fn replaces(new: &Requester, old: &Requester) -> bool {
    match (&new.actor, &old.actor) {
        (Actor::Anonymous, _) | (Actor::Principal(_), Actor::AdminToken) => false,
        (Actor::AdminToken, _) | (_, Actor::Anonymous) => true,
        // Clients repeat their tokens in any order.
        (Actor::Principal(new), Actor::Principal(old)) => {
            new.subject == old.subject && old.issued_ms <= new.issued_ms
        }
    }
}

impl Worker<'_> {
    pub(crate) async fn add_password(&mut self, request: &Request) -> Result<Code> {
        let Some(digest) = Digest::of(request) else { return Ok(Code::AUTH_FAILED) };
        let is_token = self.client.service.auth().may_be_token(digest.token());
        if is_token {
            self.use_token(digest.token()).await.inspect_err(|error| self.client.warn_of(error))?;
        }
        Ok(digest.add_to(&mut self.session.digests, is_token))
    }

    async fn use_token(&mut self, token: &[u8]) -> Result<(), ServiceError> {
        let new = match self.client.verify(Some(token)).await {
            // Clients also repeat the tokens that have expired since.
            Err(ServiceError::Unauthenticated(_)) => return Ok(()),
            verified => verified?,
        };
        let old = self.client.authenticated.lock().requester.clone();
        if !replaces(&new.requester, &old) {
            return Ok(());
        }

        // An admin token on another subject's session applies to this connection only. The session does not record it.
        let is_owner = old.actor == Actor::Anonymous || old.subject() == new.requester.subject();
        self.session.set_client(new.clone());
        self.client.accept(new)?;
        if is_owner && self.client.service.config().access.mode.is_secure() {
            let session = &self.session;
            let identify = |caller| async move { session.identify(&caller).await };
            self.client.run(Demand::new(Priority::Normal, 0).for_locks(true), identify).await?;
        }
        Ok(())
    }
}
