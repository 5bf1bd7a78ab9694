//! The flags of `holdfast serve` for TLS, identities and the audit log.

use std::path::PathBuf;

use clap::Args;
use holdfast_runtime::tls::AccessMode;

use crate::AuditLevel;

/// The flags.
#[derive(Debug, Clone, Default, Args)]
pub struct TlsArgs {
    /// Access mode. `permissive` and `enforced` require --tls-cert-file, --tls-key-file,
    /// --tls-ca-file, --tls-name, --peer-key-file and --admin-token-file. To move a running cluster
    /// between `open` and `enforced`, restart all nodes as `permissive` first [default: enforced with
    /// TLS files; open if the API, peer, etcd and ZooKeeper ports are all on loopback]
    #[arg(long = "access", env = "HOLDFAST_ACCESS", value_name = "MODE")]
    pub mode: Option<AccessMode>,
    /// PEM file with the node's certificate, followed by any intermediate CAs. It serves the API and
    /// the peer port, and must allow both server and client authentication. Reloaded when it
    /// changes, together with --tls-key-file and --tls-ca-file
    #[arg(long, env = "HOLDFAST_TLS_CERT_FILE", value_name = "PATH")]
    pub tls_cert_file: Option<PathBuf>,
    /// PEM file with the certificate's private key, unencrypted
    #[arg(long, env = "HOLDFAST_TLS_KEY_FILE", value_name = "PATH")]
    pub tls_key_file: Option<PathBuf>,
    /// PEM file with the CAs that issue the certificates of nodes, including this node's. During a
    /// rotation it holds both the old and the new CA
    #[arg(long, env = "HOLDFAST_TLS_CA_FILE", value_name = "PATH")]
    pub tls_ca_file: Option<PathBuf>,
    /// DNS name that the certificate of every node has. Nodes check it on each other, whatever
    /// address they dial, so it need not resolve
    #[arg(long, env = "HOLDFAST_TLS_NAME", value_name = "NAME")]
    pub tls_name: Option<String>,
    /// PEM file with the CAs whose client certificates identify callers of the API. Reloaded when it
    /// changes [default: client certificates are not requested]
    #[arg(long, env = "HOLDFAST_CLIENT_CA_FILE", value_name = "PATH")]
    pub client_ca_file: Option<PathBuf>,
}

/// The flags.
#[derive(Debug, Clone, Default, Args)]
pub struct AccessArgs {
    /// Accept Kubernetes ServiceAccount tokens that have this audience, such as
    /// prod.data.holdfast. Use a different one for each cluster, and never the API server's own.
    /// Requires --access permissive or enforced
    #[arg(long, env = "HOLDFAST_KUBERNETES_AUDIENCE", value_name = "AUDIENCE")]
    pub kubernetes_audience: Option<String>,
    /// HTTPS address of the Kubernetes API server, from which the leader fetches the keys that
    /// sign ServiceAccount tokens [default: from KUBERNETES_SERVICE_HOST and
    /// KUBERNETES_SERVICE_PORT]
    #[arg(long, env = "HOLDFAST_KUBERNETES_API_URL", value_name = "URL")]
    pub kubernetes_api_url: Option<String>,
    /// File with the token that this node sends to the API server. Read again for each fetch
    /// [default: /var/run/secrets/kubernetes.io/serviceaccount/token]
    #[arg(long, env = "HOLDFAST_KUBERNETES_TOKEN_FILE", value_name = "PATH")]
    pub kubernetes_token_file: Option<PathBuf>,
    /// PEM file with the CA of the API server. Read again for each fetch
    /// [default: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt]
    #[arg(long, env = "HOLDFAST_KUBERNETES_CA_FILE", value_name = "PATH")]
    pub kubernetes_ca_file: Option<PathBuf>,
    /// Further issuers of ServiceAccount tokens: the other values of the API server's
    /// --service-account-issuer [default: the issuer that the API server names, and its previous
    /// one for an hour]
    #[arg(long, env = "HOLDFAST_KUBERNETES_ISSUERS", value_name = "URL[,URL]", value_delimiter = ',')]
    pub kubernetes_issuers: Option<Vec<String>>,
    /// Whether a key that the API server does not list is fetched from the issuer's own URL, as
    /// Amazon EKS can require. Set it to false if that URL is not under your or your provider's
    /// control [default: true]
    #[arg(long, env = "HOLDFAST_KUBERNETES_ISSUER_DISCOVERY", value_name = "BOOL")]
    pub kubernetes_issuer_discovery: Option<bool>,
    /// Signing keys of another Kubernetes whose ServiceAccounts are trusted like this one's, as in
    /// a standby's region. FILE has the output of `kubectl get --raw /openid/v1/jwks` there
    #[arg(
        long,
        env = "HOLDFAST_KUBERNETES_ISSUER_KEYS",
        value_name = "URL=FILE[,URL=FILE]",
        value_delimiter = ','
    )]
    pub kubernetes_issuer_keys: Option<Vec<String>>,
    /// Longest time between the `iat` and the `exp` of a JWT, in hours (1 to 8784) [default: 25]
    #[arg(long, env = "HOLDFAST_JWT_LIFETIME_HOURS", value_name = "HOURS")]
    pub jwt_lifetime_hours: Option<u64>,
    /// OIDC clients whose tokens are accepted. ISSUER is a name in the policy. Its tokens must have one
    /// of its CLIENTs as `azp`, besides the audience [default: any client]
    #[arg(
        long,
        env = "HOLDFAST_OIDC_CLIENTS",
        value_name = "ISSUER=CLIENT[,ISSUER=CLIENT]",
        value_delimiter = ','
    )]
    pub oidc_clients: Option<Vec<String>>,
    /// OIDC issuers at which users of the console can sign in, by their names in the policy. The audience of
    /// each is the console's client id there
    #[arg(long, env = "HOLDFAST_CONSOLE_ISSUERS", value_name = "ISSUER[,ISSUER]", value_delimiter = ',')]
    pub console_issuers: Option<Vec<String>>,
    /// Scopes that such a sign-in asks for, besides `openid` [default: profile,email]
    #[arg(long, env = "HOLDFAST_CONSOLE_SCOPES", value_name = "SCOPE[,SCOPE]", value_delimiter = ',')]
    pub console_scopes: Option<Vec<String>>,
    /// Directory with the console's client secrets, each in a file that is named after its issuer. Without
    /// one, the console is a public client
    #[arg(long, env = "HOLDFAST_CONSOLE_SECRETS_DIR", value_name = "PATH")]
    pub console_secrets_dir: Option<PathBuf>,
    /// How long after its expiry a ServiceAccount token is still accepted while the API server
    /// is down and cannot renew it, in hours (0 to 168). 0 turns this off [default: 24]
    #[arg(long, env = "HOLDFAST_OUTAGE_GRACE_HOURS", value_name = "HOURS")]
    pub outage_grace_hours: Option<u64>,
    /// File to which the audit log is appended, one JSON object per line. It is created again
    /// after it is moved or deleted [default: standard output]
    #[arg(long, env = "HOLDFAST_AUDIT_FILE", value_name = "PATH")]
    pub audit_file: Option<PathBuf>,
    /// Events that the audit log records. With --access open there is no audit log unless this
    /// flag or --audit-file is set [default: admin]
    #[arg(long, env = "HOLDFAST_AUDIT_LEVEL", value_name = "LEVEL")]
    pub audit_level: Option<AuditLevel>,
}
