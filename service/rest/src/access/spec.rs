//! Converts policy records between their JSON and the form that the state machine stores.

use holdfast_api::access as api;
use holdfast_core::access::{
    Binding, InvalidAccess, Issuer, Kind, Quota, QuotaLimits, Record, Revocation, Role, Spec, Subject,
    SubjectPattern, Token, TokenDigest,
};
use holdfast_node::auth::check_issuer;
use holdfast_node::service::record_time_now_ms;

use super::rights::{self, ALL_NAMESPACES};
use crate::error::ApiError;
use crate::request::{in_range, invalid_field};
use crate::respond::non_empty;

/// The lifetime of a static token that is registered without an expiry.
const TOKEN_LIFETIME_MS: u64 = 90 * 24 * 60 * 60 * 1_000;
/// The end of the year 9999 in Unix seconds. A time in milliseconds is larger, and so is rejected.
const TIME_MAX: u64 = 253_402_300_799;

/// The JSON of one kind of record.
pub(super) trait RecordJson: api::Record + Send + Sync + 'static {
    const STORED_KIND: Kind;

    fn into_record(self, name: String) -> Result<Record, ApiError>;

    /// Returns `None` for a record of another kind.
    fn from_record(record: &Record) -> Option<Self>;
}

fn record(name: String, managed_by: Option<String>, spec: Spec) -> Record {
    Record { name, managed_by: managed_by.unwrap_or_default(), spec }
}

fn invalid_at(pointer: &str) -> impl Fn(InvalidAccess) -> ApiError {
    move |invalid| invalid_field(pointer, invalid.to_string())
}

/// Converts optional Unix seconds to milliseconds.
fn time_ms(pointer: &str, seconds: Option<u64>) -> Result<Option<u64>, ApiError> {
    seconds.map(|seconds| Ok(in_range(pointer, seconds, 0, TIME_MAX)? * 1_000)).transpose()
}

impl RecordJson for api::Role {
    const STORED_KIND: Kind = Kind::Role;

    fn into_record(self, name: String) -> Result<Record, ApiError> {
        let rules =
            self.rules.iter().enumerate().map(|(at, rule)| rights::rule(&format!("/rules/{at}"), rule));
        let rules = rules.collect::<Result<_, _>>()?;
        Ok(record(name, self.managed_by, Spec::Role(Role { rules })))
    }

    fn from_record(Record { name, managed_by, spec }: &Record) -> Option<Self> {
        let Spec::Role(Role { rules }) = spec else { return None };
        let rules = rules.iter().map(rights::rule_view).collect();
        Some(Self { name: name.clone(), rules, managed_by: non_empty(managed_by.clone()) })
    }
}

impl RecordJson for api::Binding {
    const STORED_KIND: Kind = Kind::Binding;

    fn into_record(self, name: String) -> Result<Record, ApiError> {
        let Self { name: _, role, subjects, namespace, managed_by } = self;
        let subject = |(at, text)| SubjectPattern::new(text).map_err(invalid_at(&format!("/subjects/{at}")));
        let subjects = subjects.into_iter().enumerate().map(subject).collect::<Result<_, _>>()?;
        let namespace = (namespace != ALL_NAMESPACES).then(|| rights::namespace(&namespace)).transpose()?;
        Ok(record(name, managed_by, Spec::Binding(Binding { role, subjects, namespace })))
    }

    fn from_record(Record { name, managed_by, spec }: &Record) -> Option<Self> {
        let Spec::Binding(Binding { role, subjects, namespace }) = spec else { return None };
        Some(Self {
            name: name.clone(),
            role: role.clone(),
            subjects: subjects.iter().map(SubjectPattern::to_string).collect(),
            namespace: rights::scope(namespace.as_ref()),
            managed_by: non_empty(managed_by.clone()),
        })
    }
}

impl RecordJson for api::Token {
    const STORED_KIND: Kind = Kind::Token;

    fn into_record(self, name: String) -> Result<Record, ApiError> {
        let Self { name: _, subject, sha256, issued_at, expires_at, suspended } = self;
        if suspended == Some(true) {
            let why = "only a restore suspends a token; leave the field out to resume this one, or delete it";
            return Err(invalid_field("/suspended", why));
        }
        let subject = subject.unwrap_or_else(|| format!("token:{name}"));
        let subject = Subject::new(subject).map_err(invalid_at("/subject"))?;
        // The value is not repeated in the error: it may be the token itself.
        let why = "sha256 must be the SHA-256 of the token, as 64 hex digits";
        let digest = digest(&sha256).ok_or_else(|| invalid_field("/sha256", why))?;
        // A time in the future would put the token beyond a revocation.
        let now_ms = record_time_now_ms();
        let created_ms = time_ms("/issued_at", issued_at)?.map_or(now_ms, |issued_ms| issued_ms.min(now_ms));
        let expires_ms = time_ms("/expires_at", expires_at)?.or(Some(created_ms + TOKEN_LIFETIME_MS));
        Ok(record(name, None, Spec::Token(Token { subject, digest, created_ms, expires_ms })))
    }

    fn from_record(Record { name, spec, .. }: &Record) -> Option<Self> {
        let Token { subject, digest, created_ms, expires_ms } = spec.token()?;
        Some(Self {
            name: name.clone(),
            subject: Some(subject.to_string()),
            sha256: hex::encode(digest.0),
            issued_at: Some(created_ms / 1_000),
            expires_at: expires_ms.map(|ms| ms / 1_000),
            suspended: matches!(spec, Spec::SuspendedToken(_)).then_some(true),
        })
    }
}

fn digest(text: &str) -> Option<TokenDigest> {
    if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let bytes = (0..32).map(|at| u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok());
    Some(TokenDigest(bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()?))
}

impl RecordJson for api::Issuer {
    const STORED_KIND: Kind = Kind::Issuer;

    fn into_record(self, name: String) -> Result<Record, ApiError> {
        let Self { name: _, url, audience, groups_claim, ca: ca_pem, managed_by } = self;
        check_issuer(&url, None).map_err(|why| invalid_field("/url", why))?;
        check_issuer(&url, ca_pem.as_deref()).map_err(|why| invalid_field("/ca", why))?;
        // The text is replicated, backed up and listed.
        if ca_pem.as_ref().is_some_and(|pem| pem.contains("PRIVATE KEY-----")) {
            return Err(invalid_field("/ca", "ca contains a private key; send only certificates"));
        }
        Ok(record(name, managed_by, Spec::Issuer(Issuer { url, audience, groups_claim, ca_pem })))
    }

    fn from_record(Record { name, managed_by, spec }: &Record) -> Option<Self> {
        let Spec::Issuer(issuer) = spec else { return None };
        let Issuer { url, audience, groups_claim, ca_pem: ca } = issuer.clone();
        let managed_by = non_empty(managed_by.clone());
        Some(Self { name: name.clone(), url, audience, groups_claim, ca, managed_by })
    }
}

impl RecordJson for api::Revocation {
    const STORED_KIND: Kind = Kind::Revocation;

    fn into_record(self, name: String) -> Result<Record, ApiError> {
        // A given second is included up to its end.
        let issued_until_ms =
            time_ms("/revoked_at", self.revoked_at)?.map_or_else(record_time_now_ms, |ms| ms + 999);
        Ok(record(name, None, Spec::Revocation(Revocation { issued_until_ms })))
    }

    fn from_record(Record { name, spec, .. }: &Record) -> Option<Self> {
        let Spec::Revocation(Revocation { issued_until_ms }) = spec else { return None };
        Some(Self { name: name.clone(), revoked_at: Some(issued_until_ms / 1_000) })
    }
}

impl RecordJson for api::Quota {
    const STORED_KIND: Kind = Kind::Quota;

    fn into_record(self, name: String) -> Result<Record, ApiError> {
        let Self { bytes, keys, claims, sessions, writes_per_second, write_bytes_per_second, .. } = self;
        let quota = Quota {
            namespace: self.namespace.as_deref().map(rights::namespace).transpose()?,
            account: self.account.map(SubjectPattern::new).transpose().map_err(invalid_at("/account"))?,
            unlimited: self.unlimited,
            limits: QuotaLimits { bytes, keys, claims, sessions, writes_per_second, write_bytes_per_second },
            tenant_uid: self.tenant_uid.unwrap_or_default(),
        };
        Ok(record(name, self.managed_by, Spec::Quota(quota)))
    }

    fn from_record(Record { name, managed_by, spec }: &Record) -> Option<Self> {
        let Spec::Quota(Quota { namespace, account, unlimited, limits, tenant_uid }) = spec else {
            return None;
        };
        let QuotaLimits { bytes, keys, claims, sessions, writes_per_second, write_bytes_per_second } =
            *limits;
        Some(Self {
            name: name.clone(),
            namespace: namespace.as_ref().map(|namespace| namespace.as_str().to_owned()),
            account: account.as_ref().map(SubjectPattern::to_string),
            unlimited: *unlimited,
            bytes,
            keys,
            claims,
            sessions,
            writes_per_second,
            write_bytes_per_second,
            tenant_uid: non_empty(tenant_uid.clone()),
            managed_by: non_empty(managed_by.clone()),
        })
    }
}
