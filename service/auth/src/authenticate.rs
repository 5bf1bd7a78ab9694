//! Authenticates a request according to the node's mode, and asks the leader before it rejects what may only be new.

use std::time::{Duration, SystemTime};

use holdfast_core::access::{Actor, KeySource, Requester, Subject, TokenDigest};
use holdfast_error::ServiceError;

use crate::audit::{AuditLevel, Event, Outcome};
use crate::error::CredentialError;
use crate::jwt::Jwt;
use crate::verify::{Verified, Verifier};
use crate::{Authenticated, Authenticator, Credentials, Identity, now_ms, system_time};

/// How long a node tries to catch up with the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// The same, when the leader first fetches an issuer's keys.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);
/// The length of the tokens that the CLI generates.
const STATIC_TOKEN_BYTES: usize = 52;

/// A credential that was not accepted.
struct Rejected {
    error: CredentialError,
    /// `false` if it might be valid, because this node may lag behind the leader.
    is_certain: bool,
}

impl Authenticator {
    /// Returns the client that presents these credentials. Only `enforced` mode rejects a request here; in the other modes a
    /// client without a valid credential is anonymous.
    ///
    /// # Errors
    /// [`ServiceError::Unauthenticated`] says what is wrong with the credential. [`ServiceError::NoLeader`] means that this
    /// node does not know the credential and cannot rule out that it lags.
    pub async fn authenticate(
        &self,
        credentials: Credentials<'_>,
        request_id: Option<&str>,
    ) -> Result<Authenticated, ServiceError> {
        let mode = self.config.mode;
        let mut caller = Authenticated {
            requester: Requester { actor: Actor::Anonymous, is_enforced: mode.is_enforced() },
            identity: credentials.bearer.map_or(Identity::Anonymous, Identity::bearer),
            address: credentials.address,
            is_tls: credentials.is_tls,
            ..Authenticated::anonymous()
        };
        if self.is_admin_token(&caller.identity) {
            caller.requester.actor = Actor::AdminToken;
            return Ok(caller);
        }
        if !mode.is_secure() {
            return Ok(caller);
        }
        let result = match self.verify(&credentials, &caller.identity) {
            // Boxed, so that other requests need no memory for this case.
            Err(error) if error.depends_on_policy() && (mode.is_enforced() || self.raft.is_founded()) => {
                Box::pin(self.verify_with_leader(&credentials, &caller.identity, error)).await
            }
            result => result.map_err(|error| Rejected { error, is_certain: true }),
        };
        let Rejected { error, is_certain } = match result {
            Ok(Verified { principal, expires_ms, pod, name, binding }) => {
                caller.requester.actor = Actor::Principal(principal);
                return Ok(Authenticated {
                    expires_at: expires_ms.and_then(system_time),
                    pod,
                    name,
                    binding,
                    ..caller
                });
            }
            Err(rejected) => rejected,
        };
        self.counters.failures.get_or_create(&[("reason", error.reason())]).inc();
        if !mode.is_enforced() {
            caller.ignored = (error != CredentialError::Missing).then(|| error.to_string());
            caller.former_subject = error.former_subject().cloned();
            return Ok(caller);
        }
        let reason = error.to_string();
        let subject = error.former_subject().map_or("", Subject::as_str);
        let event = Event { caller: &caller, request_id, action: "authenticate", resource: &subject };
        self.audit.record(AuditLevel::Admin, &event, Outcome::Denied(&reason));
        Err(if is_certain {
            ServiceError::Unauthenticated(reason)
        } else {
            ServiceError::NoLeader(format!(
                "this node cannot verify the credential, because it is not in sync with a leader; nothing was \
                 changed; according to its own state, {reason}"
            ))
        })
    }

    /// Returns whether a password is a token that this node knows, or has the form of one.
    pub fn may_be_token(&self, password: &[u8]) -> bool {
        let identity = Identity::bearer(password);
        let Identity::Bearer(digest) = &identity else { return false };
        let is_generated = password.len() == STATIC_TOKEN_BYTES && password.starts_with(b"holdfast_");
        let is_of_policy = is_generated
            || self.raft.policy().token_record(&TokenDigest(*digest.bytes())).is_some()
            || Jwt::parse(password).is_ok();
        self.is_admin_token(&identity) || (is_of_policy && self.config.mode.is_secure())
    }

    /// Checks that the credential of a long-running request has not expired, lost its binding, or left the admin token file.
    pub fn recheck(&self, caller: &Authenticated) -> Result<(), ServiceError> {
        let error = if !caller.requester.is_enforced {
            return Ok(());
        } else if caller.expires_at.is_some_and(|end| end <= SystemTime::now()) {
            CredentialError::ExpiredInUse
        } else if caller.requester.actor == Actor::AdminToken && !self.is_admin_token(&caller.identity) {
            CredentialError::AdminTokenRemoved
        } else if let (Some(binding), Some(subject)) = (&caller.binding, caller.requester.subject())
            && !super::verify::is_bound(&self.raft.policy(), binding, subject)
        {
            CredentialError::Unbound(subject.clone())
        } else {
            return Ok(());
        };
        Err(ServiceError::Unauthenticated(error.to_string()))
    }

    /// Verifies the credentials against this node's copy of the policy. A bad token never falls back to the certificate.
    fn verify(
        &self,
        credentials: &Credentials<'_>,
        identity: &Identity,
    ) -> Result<Verified, CredentialError> {
        let policy = self.raft.policy();
        let verifier = Verifier { policy: &policy, config: &self.config, now_ms: now_ms() };
        match (credentials.bearer, identity, credentials.certificate) {
            (None, _, None) => Err(CredentialError::Missing),
            _ if !credentials.is_tls => Err(CredentialError::NotTls),
            (Some(token), Identity::Bearer(digest), _) => {
                self.tokens_in_use.note(&policy, TokenDigest(*digest.bytes()), verifier.now_ms);
                verifier.bearer(token, digest, &self.jwts)
            }
            (None, _, Some(certificate)) => verifier.certificate(certificate),
            (Some(_), Identity::Anonymous, _) => Err(CredentialError::UnknownToken),
        }
    }

    /// Verifies the credentials again after this node has caught up, and then after the leader has fetched a missing key.
    async fn verify_with_leader(
        &self,
        credentials: &Credentials<'_>,
        identity: &Identity,
        first_error: CredentialError,
    ) -> Result<Verified, Rejected> {
        if !self.try_catch_up().await {
            return Err(Rejected { error: first_error, is_certain: false });
        }
        let mut result = self.verify(credentials, identity);
        let mut is_certain = true;
        if let Some(source) = result.as_ref().err().and_then(CredentialError::stale_keys) {
            let round = self.try_sync(Some(source.clone()), REFRESH_TIMEOUT);
            is_certain = self.source(source).refresh.join(round).await;
            result = self.verify(credentials, identity);
        }
        result.map_err(|error| Rejected { error, is_certain })
    }

    /// Catches up with the leader for a client that is not known yet. All such clients share the rounds.
    pub async fn try_catch_up(&self) -> bool {
        self.catch_up.join(self.try_sync(None, CATCH_UP_TIMEOUT)).await
    }

    async fn try_sync(&self, refresh: Option<KeySource>, timeout: Duration) -> bool {
        let Some(leader) = self.leader.upgrade() else { return false };
        matches!(tokio::time::timeout(timeout, leader.sync_with_leader(refresh)).await, Ok(Ok(())))
    }
}
