//! A person's sign-in at an identity provider, as the console keeps it in a sealed cookie.
//!
//! It has the verified claims instead of the ID token, because a token can lack the groups, outgrow a cookie, or expire in minutes.

use std::net::SocketAddr;

use holdfast_core::access::{Actor, Issuer, Policy, Principal, Requester};
use serde::{Deserialize, Serialize};

use crate::{Authenticated, Authenticator, now_ms, system_time};

/// The time after which a person must sign in again, however often the token was refreshed.
pub(crate) const SESSION_MS_MAX: u64 = 8 * 3_600_000;

/// The result of a sign-in.
#[derive(Clone, Serialize, Deserialize)]
pub struct ProviderSession {
    /// The name of the issuer, and its settings at the sign-in.
    pub(crate) issuer: (String, u32),
    pub(crate) principal: Principal,
    pub(crate) name: Option<String>,
    /// The end of the last ID token.
    pub(crate) expires_ms: u64,
    pub(crate) ends_ms: u64,
    pub(crate) refresh_token: Option<String>,
}

/// Returns a checksum of the settings on which the identities of an issuer depend.
pub(crate) fn settings_of(issuer: &Issuer) -> u32 {
    crc32c::crc32c(format!("{} {} {:?}", issuer.url, issuer.audience, issuer.groups_claim).as_bytes())
}

impl ProviderSession {
    /// Returns it as JSON of at most this size. It gives up the groups without a binding first, and then the refresh token.
    pub fn encode(mut self, policy: &Policy, bytes_max: usize) -> Option<String> {
        loop {
            let json = serde_json::to_string(&self).ok()?;
            if json.len() <= bytes_max {
                return Some(json);
            }
            if self.principal.groups.pop_if(|group| !policy.has_bindings(group)).is_none() {
                self.refresh_token.take()?;
            }
        }
    }
}

impl Authenticator {
    /// Returns the person of a sign-in, and the sign-in again if its token had to be refreshed.
    ///
    /// # Errors
    /// The reason why it has ended.
    pub async fn resume_sign_in(
        &self,
        session: ProviderSession,
        address: SocketAddr,
    ) -> Result<(Authenticated, Option<ProviderSession>), String> {
        let policy = self.raft.policy();
        let (issuer, settings) = &session.issuer;
        if !policy.issuers().any(|(name, now)| name == issuer && settings_of(now) == *settings) {
            return Err(format!("the issuer {issuer} was changed or deleted"));
        }
        if policy.is_revoked(&session.principal) {
            return Err(format!("the credentials of {} were revoked", session.principal.subject));
        }
        if session.ends_ms <= now_ms() {
            return Err("the sign-in has expired".to_owned());
        }
        let refreshed =
            if session.expires_ms <= now_ms() { Some(self.refresh_sign_in(&session).await?) } else { None };
        let ProviderSession { principal, name, expires_ms, ends_ms, .. } =
            refreshed.clone().unwrap_or(session);
        let caller = Authenticated {
            requester: Requester {
                actor: Actor::Principal(principal),
                is_enforced: self.config.mode.is_enforced(),
            },
            expires_at: system_time(expires_ms.min(ends_ms)),
            name: name.map(Into::into),
            address: Some(address),
            is_tls: true,
            ..Authenticated::anonymous()
        };
        Ok((caller, refreshed))
    }
}
