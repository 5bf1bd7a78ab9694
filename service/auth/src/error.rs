//! The reasons why a credential is rejected. None of the messages repeats any part of it.

use holdfast_core::access::{KeySource, Subject};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CredentialError {
    #[error(
        "the request has no credential; send a token as `Authorization: Bearer TOKEN` (CLI: --token-file), or a \
         client certificate"
    )]
    Missing,
    #[error("only the admin token is accepted without TLS; use https://")]
    NotTls,
    #[error(
        "the bearer token is not an admin token, a registered token or a JWT; it may have been deleted: create \
         one with `holdfast access token create`"
    )]
    UnknownToken,
    #[error("the token {1} has expired; create a new one with `holdfast access token create`")]
    StaticTokenExpired(Subject, String),
    #[error(
        "the token {1} is suspended, because the cluster was restored from a backup; an administrator can resume it with \
         `holdfast access token resume {1}`"
    )]
    StaticTokenSuspended(Subject, String),
    #[error("the admin token was removed from this node's --admin-token-file; use a current one")]
    AdminTokenRemoved,
    #[error("the credential has expired; reconnect with a current one")]
    ExpiredInUse,
    #[error("the credential was revoked; get a new one, or see `holdfast access revocation list`")]
    Revoked(Subject),
    #[error("the certificate of {0} was withdrawn: its binding or its HoldfastAccess no longer grants it")]
    Unbound(Subject),
    #[error("the JWT is invalid: {0}")]
    InvalidJwt(&'static str),
    #[error("the JWT is invalid: its `{0}` claim is missing or has the wrong type")]
    InvalidClaim(&'static str),
    #[error(
        "the JWT is from an issuer that this cluster does not trust; add it with `holdfast access issuer put`, \
         or for ServiceAccount tokens set --kubernetes-audience on the nodes"
    )]
    UnknownIssuer,
    #[error(
        "the JWT has the audience of ServiceAccount tokens, but an issuer that this cluster does not trust; if the \
         API server has several issuers, list them in --kubernetes-issuers on the nodes"
    )]
    UnknownKubernetesIssuer,
    #[error("the JWT is meant for another audience; request a token with the audience {0:?}")]
    WrongAudience(String),
    #[error(
        "the JWT has the audience {0:?} only in `azp`, which names the client; have the issuer add it to `aud` \
         (Keycloak: an audience mapper), or send the ID token"
    )]
    AudienceOnlyInAzp(String),
    #[error("the JWT was issued to a client (`azp`) that is not in the nodes' --oidc-clients")]
    WrongClient,
    #[error(
        "the JWT's lifetime is longer than {0} hours; request a shorter one, or raise --jwt-lifetime-hours on the \
         nodes"
    )]
    LifetimeTooLong(u64),
    #[error(
        "the cluster has not yet been able to fetch the signing keys of the JWT's issuer; the leader's log has \
         the cause"
    )]
    NoKeys(KeySource),
    #[error("the JWT is signed with a key that its issuer does not list; request a new token")]
    UnknownKey(KeySource),
    #[error("the JWT has expired; request a new token, or read the token file again")]
    JwtExpired(KeySource, Subject),
    #[error("{0}; use a certificate from the nodes' --client-ca-file, or a token")]
    Certificate(String),
    #[error("the client certificate has expired; renew it and reconnect")]
    CertificateExpired(Subject),
}

/// The values of the metric label `reason`.
pub(crate) const REASONS: [&str; 4] = ["missing", "invalid", "expired", "revoked"];

impl CredentialError {
    /// Returns whether a newer copy of the policy might accept the credential.
    pub(crate) const fn depends_on_policy(&self) -> bool {
        match self {
            Self::UnknownToken
            | Self::StaticTokenExpired(..)
            | Self::StaticTokenSuspended(..)
            | Self::Revoked(_)
            | Self::Unbound(_)
            | Self::UnknownIssuer
            | Self::UnknownKubernetesIssuer
            | Self::WrongAudience(_)
            | Self::AudienceOnlyInAzp(_)
            | Self::WrongClient
            | Self::NoKeys(_)
            | Self::UnknownKey(_)
            | Self::JwtExpired(KeySource::Kubernetes, _) => true,
            Self::Missing
            | Self::NotTls
            | Self::AdminTokenRemoved
            | Self::ExpiredInUse
            | Self::InvalidJwt(_)
            | Self::InvalidClaim(_)
            | Self::LifetimeTooLong(_)
            | Self::JwtExpired(..)
            | Self::Certificate(_)
            | Self::CertificateExpired(_) => false,
        }
    }

    /// Returns the issuer whose current keys might accept the credential.
    pub(crate) const fn stale_keys(&self) -> Option<&KeySource> {
        if let Self::NoKeys(source) | Self::UnknownKey(source) = self {
            Some(source)
        } else if matches!(self, Self::UnknownKubernetesIssuer) {
            Some(&KeySource::Kubernetes)
        } else {
            None
        }
    }

    /// Returns the subject of a credential that is genuine, but no longer valid.
    pub(crate) const fn former_subject(&self) -> Option<&Subject> {
        if let Self::StaticTokenExpired(subject, _)
        | Self::StaticTokenSuspended(subject, _)
        | Self::JwtExpired(_, subject)
        | Self::CertificateExpired(subject)
        | Self::Revoked(subject)
        | Self::Unbound(subject) = self
        {
            Some(subject)
        } else {
            None
        }
    }

    /// Returns the value of the metric label `reason`.
    pub(crate) const fn reason(&self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Revoked(_) | Self::Unbound(_) | Self::StaticTokenSuspended(..) => "revoked",
            Self::StaticTokenExpired(..)
            | Self::ExpiredInUse
            | Self::JwtExpired(..)
            | Self::CertificateExpired(_) => "expired",
            Self::NotTls
            | Self::UnknownToken
            | Self::AdminTokenRemoved
            | Self::InvalidJwt(_)
            | Self::InvalidClaim(_)
            | Self::UnknownIssuer
            | Self::WrongAudience(_)
            | Self::NoKeys(_)
            | Self::UnknownKey(_)
            | Self::UnknownKubernetesIssuer
            | Self::AudienceOnlyInAzp(_)
            | Self::WrongClient
            | Self::LifetimeTooLong(_)
            | Self::Certificate(_) => "invalid",
        }
    }
}
