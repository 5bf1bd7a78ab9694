//! The settings for JWTs and the audit log.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use holdfast_runtime::tls::AccessMode;

/// A day, and a margin for issuers that backdate `iat`.
pub const JWT_LIFETIME_HOURS_DEFAULT: u64 = 25;

/// The events that the audit log records. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum AuditLevel {
    /// Administrative actions and denied requests.
    Admin,
    /// Also writes, including lock and session changes.
    Writes,
    /// Also reads, watches and keepalives.
    All,
}

/// The validated settings.
#[derive(Debug, Clone, Default)]
pub struct AccessConfig {
    /// The level of protection.
    pub mode: AccessMode,
    /// `None` if ServiceAccount tokens are not accepted.
    pub kubernetes: Option<KubernetesConfig>,
    /// The rules for the JWTs of all issuers.
    pub jwt: JwtConfig,
    pub sign_in: SignInConfig,
    /// `None` if there is no audit log.
    pub audit_level: Option<AuditLevel>,
    /// `None` for standard output.
    pub audit_file: Option<PathBuf>,
}

/// The console's sign-in at identity providers.
#[derive(Debug, Clone, Default)]
pub struct SignInConfig {
    /// Names of OIDC issuers.
    pub issuers: Vec<String>,
    /// The scopes, separated by spaces.
    pub scope: String,
    pub secrets_dir: Option<PathBuf>,
}

/// The rules for JWTs that are not part of the policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtConfig {
    /// The longest time between `iat` and `exp`.
    pub lifetime_hours: u64,
    /// Names of OIDC issuers, each with a client that it may name in `azp`. An issuer that is not listed may name any.
    pub clients: Vec<(String, String)>,
}

impl Default for JwtConfig {
    fn default() -> Self {
        Self { lifetime_hours: JWT_LIFETIME_HOURS_DEFAULT, clients: Vec::new() }
    }
}

/// How ServiceAccount tokens are verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubernetesConfig {
    /// The audience that a token must have.
    pub audience: String,
    /// The address of the API server.
    pub api_url: String,
    /// This node's token for the API server.
    pub token_file: PathBuf,
    /// The CA of the API server.
    pub ca_file: PathBuf,
    /// How long past its expiry a token may be accepted during an outage.
    pub outage_grace: Duration,
    /// Issuers that are trusted besides the one that the API server names.
    pub other_issuers: Vec<String>,
    /// Whether keys that the API server does not list are fetched from the issuers.
    pub issuer_discovery: bool,
    /// The issuers of other Kubernetes clusters, each with the file of its keys.
    pub issuer_keys: Vec<(String, PathBuf)>,
}
