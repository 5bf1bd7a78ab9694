//! Authentication: turns the credentials of a request into a [`Requester`]. The service layer then authorizes that requester,
//! and writes the outcome to the [`audit`] log.
//!
//! Every credential is verified on the node that received it, against that node's copy of the policy. No request waits for
//! the Kubernetes API server or an OIDC issuer unless it is signed with a key that the cluster does not know yet.

mod admin;
pub mod audit;
mod authenticate;
mod error;
mod fetch;
mod jwks;
mod jwt;
mod key_sync;
mod provider_session;
mod retire_right;
mod rounds;
mod session_password;
mod settings;
mod sign_in;
mod tokens_in_use;
mod verify;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use holdfast_core::access::{KeySource, Requester};
pub use holdfast_error::Denial;
use holdfast_raft::Handle;
use holdfast_runtime::keys::Secret;
use holdfast_runtime::tls::ClientCertificate;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub use self::admin::{AdminTokens, Identity, TokenDigest};
use self::audit::Audit;
pub use self::fetch::{check_issuer, read_keys};
pub use self::key_sync::KubernetesKeys;
use self::key_sync::SourceState;
pub use self::provider_session::ProviderSession;
pub use self::retire_right::{grant_retire_right, retire_secret, secret_digest};
use self::rounds::Rounds;
pub use self::session_password::SessionPassword;
pub use self::settings::{
    AccessConfig, AuditLevel, JWT_LIFETIME_HOURS_DEFAULT, JwtConfig, KubernetesConfig, SignInConfig,
};
pub use self::sign_in::SignInAttempt;
use self::sign_in::SignIns;
pub use self::tokens_in_use::EXPIRY_NOTICE;
use self::tokens_in_use::TokensInUse;
use self::verify::JwtCache;

/// What a request presents.
#[derive(Clone, Copy, Default)]
pub struct Credentials<'a> {
    /// The bearer token.
    pub bearer: Option<&'a [u8]>,
    /// The client certificate of the connection.
    pub certificate: Option<&'a ClientCertificate>,
    /// Whether the connection uses TLS.
    pub is_tls: bool,
    /// The address of the client.
    pub address: Option<SocketAddr>,
}

impl fmt::Debug for Credentials<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("address", &self.address).finish_non_exhaustive()
    }
}

/// The client of a request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Authenticated {
    /// Who it is, and whether the policy is enforced for it.
    pub requester: Requester,
    /// The digest of its bearer token.
    pub identity: Identity,
    /// When this node stops accepting its credential.
    pub expires_at: Option<SystemTime>,
    /// The pod that its ServiceAccount token was issued to.
    pub pod: Option<String>,
    /// The name of the person in its OIDC token. It is for display only: people can often choose it.
    #[serde(skip)]
    pub name: Option<Arc<str>>,
    /// The binding without which its certificate is invalid.
    pub binding: Option<Arc<str>>,
    pub address: Option<SocketAddr>,
    /// Whether its connection uses TLS.
    pub is_tls: bool,
    /// In permissive mode, the reason why its credential counted as none.
    pub ignored: Option<String>,
    /// In permissive mode, the subject of its credential if that has expired or was revoked. It gives no right.
    #[serde(skip)]
    pub former_subject: Option<holdfast_core::access::Subject>,
}

impl Authenticated {
    /// Returns a client without a credential, for which the policy is not enforced.
    pub const fn anonymous() -> Self {
        Self {
            requester: Requester::ANONYMOUS,
            identity: Identity::Anonymous,
            expires_at: None,
            pod: None,
            name: None,
            binding: None,
            address: None,
            is_tls: false,
            ignored: None,
            former_subject: None,
        }
    }

    /// Returns the subject to which its idempotency keys belong. A retry must find its first attempt even if the credential
    /// has ended in between.
    pub fn owner_of_keys(&self) -> Option<&holdfast_core::access::Subject> {
        self.requester.subject().or(self.former_subject.as_ref())
    }

    /// Returns the digest of its token, if that may have a subject in one attempt of a request and be served without one in
    /// another.
    pub const fn token_that_may_change_subject(&self) -> Option<&[u8; 32]> {
        let is_permissive =
            !self.requester.is_enforced && (self.requester.principal().is_some() || self.ignored.is_some());
        match &self.identity {
            Identity::Bearer(digest) if is_permissive => Some(digest.bytes()),
            Identity::Bearer(_) | Identity::Anonymous => None,
        }
    }
}

/// The metrics of authentication.
#[derive(Debug, Default)]
pub struct AuthCounters {
    pub failures: Family<[(&'static str, &'static str); 1], Counter>,
    pub fetch_failures: Counter,
}

/// The way to the leader, which only the service layer knows.
pub trait LeaderSync: Send + Sync {
    /// Asks the leader once for its revision, and waits until this node has applied that. The leader first refreshes the keys of
    /// an issuer, if one is given.
    fn sync_with_leader(&self, refresh: Option<KeySource>) -> BoxFuture<'_, holdfast_error::Result<()>>;
}

/// Authenticates the requests of one node.
pub struct Authenticator {
    config: AccessConfig,
    raft: Handle,
    leader: Weak<dyn LeaderSync>,
    audit: Arc<Audit>,
    admin_tokens: Option<Secret<AdminTokens>>,
    jwts: JwtCache,
    tokens_in_use: TokensInUse,
    sign_ins: SignIns,
    /// Brings this node's policy up to date. The result is whether that succeeded.
    catch_up: Rounds<bool>,
    sources: Mutex<BTreeMap<KeySource, Arc<SourceState>>>,
    /// Makes the leader compare its fetchers with the policy now.
    sources_changed: Notify,
    counters: Arc<AuthCounters>,
}

impl Authenticator {
    pub fn new(
        config: &AccessConfig,
        admin_tokens: Option<Secret<AdminTokens>>,
        raft: Handle,
        leader: Weak<dyn LeaderSync>,
        audit: Arc<Audit>,
        counters: Arc<AuthCounters>,
    ) -> Self {
        for reason in error::REASONS {
            // Present from the start, so that the first failure shows as a change.
            drop(counters.failures.get_or_create(&[("reason", reason)]));
        }
        Self {
            config: config.clone(),
            raft,
            leader,
            audit,
            admin_tokens,
            jwts: JwtCache::default(),
            tokens_in_use: TokensInUse::default(),
            sign_ins: SignIns::default(),
            catch_up: Rounds::default(),
            sources: Mutex::default(),
            sources_changed: Notify::new(),
            counters,
        }
    }

    pub(crate) const fn has_admin_tokens(&self) -> bool {
        self.admin_tokens.is_some()
    }

    /// Checks that the identity is one of the admin tokens, if this node has any.
    pub fn check_admin_token(&self, identity: &Identity) -> Result<(), Denial> {
        admin::check(self.admin_tokens.as_ref(), identity)
    }

    fn is_admin_token(&self, identity: &Identity) -> bool {
        self.has_admin_tokens() && self.check_admin_token(identity).is_ok()
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the wall clock in Unix milliseconds.
fn now_ms() -> u64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn system_time(unix_ms: u64) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms))
}
