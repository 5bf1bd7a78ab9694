//! The secret with which a successor retires the cluster that it has replaced, whatever tokens and flags it has by then.
//!
//! A standby derives one for each cluster that it follows, and sends its digest with every poll. If the standby is an
//! administrator, the primary records that digest. The takeover puts the secret itself into the successor's state.

use holdfast_core::access::{Actor, Requester};
use holdfast_core::domain::RetireRight;
use sha2::{Digest as _, Sha256};

use super::{Authenticated, Authenticator, Identity};

fn digest(first: &[u8], second: &[u8]) -> String {
    hex::encode(Sha256::new().chain_update(first).chain_update(second).finalize())
}

/// Returns a standby's secret for one cluster. Revealing it gives no right in any other, such as the successor.
pub fn retire_secret(seed: &[u8; 32], cluster_id: &str) -> String {
    digest(seed, cluster_id.as_bytes())
}

/// Returns what a standby sends with its polls.
pub fn secret_digest(secret: &str) -> String {
    digest(secret.as_bytes(), &[])
}

/// Returns the right of an administrator's standby that has sent this digest.
pub fn grant_retire_right(caller: &Authenticated, secret_digest: &str) -> RetireRight {
    let digest = recorded_digest(secret_digest, &caller.requester, &caller.identity);
    RetireRight { digest, holder: caller.requester.clone() }
}

/// The policy does not know admin tokens, so the digest covers that token, and matches only while the node has it.
fn recorded_digest(secret_digest: &str, holder: &Requester, identity: &Identity) -> String {
    match identity {
        Identity::Bearer(token) if holder.actor == Actor::AdminToken => {
            digest(token.bytes(), secret_digest.as_bytes())
        }
        Identity::Bearer(_) | Identity::Anonymous => digest(&[], secret_digest.as_bytes()),
    }
}

impl Authenticator {
    /// Returns the identity with which the holder of a right acts, if the secret is that of the right.
    pub fn identity_of_holder(&self, right: &RetireRight, secret: &str) -> Option<Identity> {
        let tokens = self.admin_tokens.as_ref().map(|tokens| tokens.current().digests().to_vec());
        let mut known =
            std::iter::once(Identity::Anonymous).chain(tokens.into_iter().flatten().map(Identity::Bearer));
        let secret_digest = secret_digest(secret);
        known.find(|identity| recorded_digest(&secret_digest, &right.holder, identity) == right.digest)
    }
}

impl Authenticated {
    /// Returns the same client with the rights of the holder.
    pub fn acting_as(&self, requester: Requester, identity: Identity) -> Self {
        Self { requester, identity, ..self.clone() }
    }
}
