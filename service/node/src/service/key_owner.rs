//! Decides whose idempotency key a request uses in mode `permissive`.
//!
//! Each subject has its own keys. But that mode also serves a token that it cannot identify, so one attempt of a write can have
//! a subject and the next none. The first attempt therefore registers the key that it uses, and later ones with the same token
//! find it there.

use holdfast_core::access::Requester;
use holdfast_core::domain::{Command, Rejection, ReplayKey};
use serde::{Deserialize, Serialize};

use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation};
use crate::service::{Caller, Result, Service, ServiceError};

/// The hash of an idempotency key and its subject.
type OwnedKey = [u8; 32];

/// The placeholder that is stored for an unauthenticated request, whose idempotency key has no subject.
const NO_OWNER: OwnedKey = [0; 32];

/// Registers the key of an attempt unless an earlier one has, and returns the key that this attempt must use.
#[derive(Serialize, Deserialize)]
pub(super) struct RegisterKey {
    /// Identifies the attempts of one write by their token, whatever its subject.
    scope: [u8; 32],
    key: Option<OwnedKey>,
}

impl Operation for RegisterKey {
    type Output = Option<OwnedKey>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Idempotent, Lane::Write)
    }

    async fn execute(&self, leader: &Service, _: &Requester) -> Result<Option<OwnedKey>> {
        // An idempotency record keeps the first fingerprint of its scope, for as long as the record of the write lasts.
        let replay = ReplayKey { scope: self.scope, fingerprint: self.key.unwrap_or(NO_OWNER) };
        match leader.propose(&Requester::ANONYMOUS, Command::Tick, Some(replay), self.effect()).await {
            Err(ServiceError::RejectedUnderKey(rejection)) if *rejection == Rejection::ReplayKeyReused => {}
            registered => return registered.map(|_| self.key),
        }
        let first = leader.raft.read(|view| view.replay_fingerprint(&self.scope))?;
        Ok(first.map_or(self.key, |first| (first != NO_OWNER).then_some(first)))
    }
}

impl Service {
    /// Returns the key under which the attempts of a write find each other: that of a subject, or `None` for the key as it was
    /// sent. `key` is what this attempt would use by itself.
    pub async fn register_key(
        &self,
        caller: &Caller,
        scope: [u8; 32],
        key: Option<OwnedKey>,
    ) -> Result<Option<OwnedKey>> {
        self.on_leader(caller, &RegisterKey { scope, key }).await
    }
}
