//! Verifies tokens and client certificates against one copy of the policy, at one time.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use holdfast_core::access::{
    self, GROUPS_MAX, KeySource, Kind, Outage, Policy, Principal, Record, SigningKey, Spec, Subject,
};
use holdfast_runtime::tls::ClientCertificate;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use crate::error::CredentialError::{self, InvalidClaim, InvalidJwt};
use crate::jwks::{is_accepted, keys_of};
use crate::jwt::{self, Jwt};
use crate::{AccessConfig, TokenDigest, millis};

/// How far the clocks of an issuer and a node may differ.
const CLOCK_SKEW_MS: u64 = 60_000;
/// How long the kubelets have to renew their tokens after an outage of the API server.
pub(crate) const RECOVERY_MS: u64 = 600_000;
/// Verified JWTs that a node remembers.
const CACHED_JWTS_MAX: usize = 10_000;

/// A valid credential.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Verified {
    pub(crate) principal: Principal,
    /// When it stops being accepted.
    pub(crate) expires_ms: Option<u64>,
    pub(crate) pod: Option<String>,
    pub(crate) name: Option<Arc<str>>,
    pub(crate) binding: Option<Arc<str>>,
}

/// Returns whether a binding exists, and names this very subject.
pub(crate) fn is_bound(policy: &Policy, binding: &str, subject: &Subject) -> bool {
    let Some(Spec::Binding(binding)) = policy.get(Kind::Binding, binding).map(|stored| &stored.record.spec)
    else {
        return false;
    };
    binding.subjects.iter().any(|pattern| pattern.as_str() == subject.as_str())
}

/// A JWT whose signature and claims are valid, apart from what depends on the time.
struct SignedJwt {
    source: KeySource,
    principal: Principal,
    pod: Option<String>,
    name: Option<Arc<str>>,
    not_before_ms: u64,
    expires_ms: u64,
    key_retired_ms: Option<u64>,
}

/// JWTs by digest, so that each signature is checked once. Every change of the policy empties it.
#[derive(Default)]
pub(crate) struct JwtCache(Mutex<CachedJwts>);

#[derive(Default)]
struct CachedJwts {
    policy: Weak<Policy>,
    by_digest: HashMap<[u8; 32], Arc<SignedJwt>>,
}

impl JwtCache {
    fn get(&self, policy: &Arc<Policy>, digest: &TokenDigest) -> Option<Arc<SignedJwt>> {
        let cached = self.0.lock();
        cached
            .by_digest
            .get(digest.bytes())
            .filter(|_| cached.policy.as_ptr() == Arc::as_ptr(policy))
            .cloned()
    }

    fn insert(&self, policy: &Arc<Policy>, digest: &TokenDigest, jwt: Arc<SignedJwt>) {
        let mut cached = self.0.lock();
        if cached.policy.as_ptr() != Arc::as_ptr(policy) || cached.by_digest.len() >= CACHED_JWTS_MAX {
            *cached = CachedJwts { policy: Arc::downgrade(policy), by_digest: HashMap::new() };
        }
        cached.by_digest.insert(*digest.bytes(), jwt);
    }
}

pub(crate) struct Verifier<'a> {
    pub(crate) policy: &'a Arc<Policy>,
    pub(crate) config: &'a AccessConfig,
    pub(crate) now_ms: u64,
}

impl Verifier<'_> {
    /// Verifies a static token or a JWT.
    pub(crate) fn bearer(
        &self,
        token: &[u8],
        digest: &TokenDigest,
        cache: &JwtCache,
    ) -> Result<Verified, CredentialError> {
        let stored_digest = access::TokenDigest(*digest.bytes());
        if let Some(Record { name, spec, .. }) = self.policy.token_record(&stored_digest)
            && let Some(record) = spec.token()
        {
            if record.expires_ms.is_some_and(|end| end <= self.now_ms) {
                return Err(CredentialError::StaticTokenExpired(record.subject.clone(), name.clone()));
            }
            if matches!(spec, Spec::SuspendedToken(_)) {
                return Err(CredentialError::StaticTokenSuspended(record.subject.clone(), name.clone()));
            }
            let principal = Principal {
                issued_ms: record.created_ms,
                token_digest: Some(stored_digest),
                ..Principal::new(record.subject.clone())
            };
            return self.unless_revoked(Verified {
                principal,
                expires_ms: record.expires_ms,
                pod: None,
                name: None,
                binding: None,
            });
        }
        let jwt = match cache.get(self.policy, digest) {
            Some(jwt) => jwt,
            None => {
                let jwt = Arc::new(self.check_jwt(&Jwt::parse(token)?)?);
                cache.insert(self.policy, digest, Arc::clone(&jwt));
                jwt
            }
        };
        if !is_accepted(jwt.key_retired_ms, self.now_ms) {
            return Err(CredentialError::UnknownKey(jwt.source.clone()));
        }
        if self.now_ms + CLOCK_SKEW_MS < jwt.not_before_ms {
            return Err(InvalidJwt("it is not valid yet; check the clocks of its issuer and of this node"));
        }
        // Only the API server's key set ever has an outage.
        let outage = self.policy.keys(&jwt.source).and_then(|keys| keys.outage.as_ref());
        let grace_ms = self.config.kubernetes.as_ref().map_or(0, |config| millis(config.outage_grace));
        let expires_ms = accepted_until_ms(jwt.expires_ms, outage, grace_ms, self.now_ms);
        if expires_ms <= self.now_ms {
            return Err(CredentialError::JwtExpired(jwt.source.clone(), jwt.principal.subject.clone()));
        }
        self.unless_revoked(Verified {
            binding: None,
            principal: jwt.principal.clone(),
            expires_ms: Some(expires_ms),
            pod: jwt.pod.clone(),
            name: jwt.name.clone(),
        })
    }

    /// Finds the subject of a client certificate whose chain the TLS handshake has checked.
    pub(crate) fn certificate(&self, certificate: &ClientCertificate) -> Result<Verified, CredentialError> {
        let invalid = |why: &str| CredentialError::Certificate(format!("the client certificate {why}"));
        let certificate =
            certificate.as_ref().map_err(|why| CredentialError::Certificate(why.to_string()))?;
        let unix_ms = |time: Timestamp| u64::try_from(time.as_millisecond()).unwrap_or(0);
        // Such a certificate can be withdrawn without a revocation, which would depend on clocks and stay for ever. Versions
        // that would ignore the binding reject a second URI.
        let binding = certificate.uris.get(1).and_then(|uri| uri.strip_prefix("holdfast-binding:"));
        let subject = match (&certificate.uris[..], &certificate.common_name) {
            ([uri, _], _) if binding.is_some() => format!("cert:{uri}"),
            ([uri], _) => format!("cert:{uri}"),
            ([], Some(name)) => format!("cn:{name}"),
            ([], None) => return Err(invalid("has neither a URI name nor a common name")),
            _ => return Err(invalid("has more than one URI name")),
        };
        let subject =
            Subject::new(subject).map_err(|_| invalid("has a name that cannot be used as a subject"))?;
        let expires_ms = unix_ms(certificate.not_after);
        if expires_ms <= self.now_ms {
            return Err(CredentialError::CertificateExpired(subject));
        }
        if binding.is_some_and(|binding| !is_bound(self.policy, binding, &subject)) {
            return Err(CredentialError::Unbound(subject));
        }
        let principal = Principal { issued_ms: unix_ms(certificate.not_before), ..Principal::new(subject) };
        self.unless_revoked(Verified {
            principal,
            expires_ms: Some(expires_ms),
            pod: None,
            name: None,
            binding: binding.map(Arc::from),
        })
    }

    fn unless_revoked(&self, verified: Verified) -> Result<Verified, CredentialError> {
        if self.policy.is_revoked(&verified.principal) {
            Err(CredentialError::Revoked(verified.principal.subject))
        } else {
            Ok(verified)
        }
    }

    fn check_jwt(&self, jwt: &Jwt<'_>) -> Result<SignedJwt, CredentialError> {
        let (source, groups_claim) = self.find_issuer(jwt)?;
        let keys = self.policy.keys(&source).ok_or_else(|| CredentialError::NoKeys(source.clone()))?;
        let url = jwt.text("iss")?;
        let is_listed =
            self.config.kubernetes.iter().flat_map(|it| &it.other_issuers).any(|other| other == url);
        let keys: Vec<_> = keys_of(keys, url, is_listed).collect();
        let key_retired_ms = check_signature(jwt, &keys, &source)?;
        let issued_ms = jwt.time_ms("iat")?;
        let expires_ms = jwt.time_ms("exp")?;
        if expires_ms < issued_ms {
            return Err(InvalidJwt("it expires before it was issued"));
        }
        let lifetime_hours = self.config.jwt.lifetime_hours;
        if lifetime_hours * 3_600_000 < expires_ms - issued_ms {
            return Err(CredentialError::LifetimeTooLong(lifetime_hours));
        }
        let not_before_ms =
            if jwt.claims.contains_key("nbf") { jwt.time_ms("nbf")? } else { 0 }.max(issued_ms);
        let name = jwt.text("sub")?;
        let (subject, groups, pod) = match &source {
            KeySource::Kubernetes => {
                let account =
                    name.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':'));
                let (namespace, name) = account
                    .filter(|(namespace, _)| !namespace.contains('/'))
                    .ok_or(InvalidJwt("its subject is not a ServiceAccount"))?;
                let pod = jwt.claims.get("kubernetes.io").and_then(|claim| claim["pod"]["name"].as_str());
                (format!("sa:{namespace}/{name}"), Vec::new(), pod.map(str::to_owned))
            }
            KeySource::Oidc(issuer) => {
                self.check_client(issuer, jwt)?;
                let groups = groups_claim.map(|claim| groups(self.policy, issuer, &jwt.claims, claim));
                (format!("oidc:{issuer}/{name}"), groups.unwrap_or_default(), None)
            }
        };
        let subject =
            Subject::new(subject).map_err(|_| InvalidJwt("its `sub` claim cannot be used as a subject"))?;
        let principal = Principal { groups, issued_ms, ..Principal::new(subject) };
        Ok(SignedJwt {
            source,
            principal,
            pod,
            name: jwt.person().map(Arc::from),
            not_before_ms,
            expires_ms,
            key_retired_ms,
        })
    }

    /// Returns the trusted issuer that has the token's `iss` and one of its audiences, and that issuer's groups claim.
    fn find_issuer(&self, jwt: &Jwt<'_>) -> Result<(KeySource, Option<&str>), CredentialError> {
        let url = jwt.text("iss")?;
        if jwt.texts("aud").next().is_none() {
            return Err(InvalidClaim("aud"));
        }
        let is_for = |audience: &str| jwt.texts("aud").any(|given| given == audience);
        let config = self.config.kubernetes.as_ref();
        let keys = self.policy.keys(&KeySource::Kubernetes);
        let kubernetes = config.filter(|config| {
            let is_listed = config.other_issuers.iter().any(|other| other == url);
            keys.is_some_and(|keys| keys_of(keys, url, is_listed).next().is_some())
        });
        if kubernetes.is_some_and(|config| is_for(&config.audience)) {
            return Ok((KeySource::Kubernetes, None));
        }
        let oidc = || self.policy.issuers().filter(|(_, issuer)| issuer.url == url);
        if let Some((name, issuer)) = oidc().find(|(_, issuer)| is_for(&issuer.audience)) {
            return Ok((KeySource::Oidc(name.to_owned()), issuer.groups_claim.as_deref()));
        }
        let is_for_kubernetes = config.is_some_and(|config| is_for(&config.audience));
        let client = oidc().find(|(_, issuer)| jwt.text("azp") == Ok(&issuer.audience));
        if let Some((_, issuer)) = client {
            return Err(CredentialError::AudienceOnlyInAzp(issuer.audience.clone()));
        }
        let audience = kubernetes.map(|config| &config.audience).or_else(|| Some(&oidc().next()?.1.audience));
        Err(match audience.cloned() {
            _ if is_for_kubernetes && keys.is_none() => CredentialError::NoKeys(KeySource::Kubernetes),
            Some(audience) => CredentialError::WrongAudience(audience),
            None if is_for_kubernetes => CredentialError::UnknownKubernetesIssuer,
            None => CredentialError::UnknownIssuer,
        })
    }

    /// Checks the client that a token was issued to, if the issuer has a list of them. As in OpenID Connect, a token
    /// without `azp` was issued to its only audience.
    fn check_client(&self, issuer: &str, jwt: &Jwt<'_>) -> Result<(), CredentialError> {
        let only_audience = || jwt.texts("aud").next().filter(|_| jwt.texts("aud").count() == 1);
        let client = if jwt.claims.contains_key("azp") { jwt.text("azp").ok() } else { only_audience() };
        let mut allowed = self.config.jwt.clients.iter().filter(|(name, _)| name == issuer).peekable();
        if allowed.peek().is_none() || allowed.any(|(_, allowed)| client == Some(allowed)) {
            Ok(())
        } else {
            Err(CredentialError::WrongClient)
        }
    }
}

/// Returns the groups that count, those with bindings first. The others fill the rest, because this node may not have applied their
/// binding yet.
pub(crate) fn groups(
    policy: &Policy,
    issuer: &str,
    claims: &Map<String, Value>,
    claim: &str,
) -> Vec<Subject> {
    // A person can enter any address, so one that the issuer has not checked grants nothing.
    let is_unchecked = claim == "email" && claims.get("email_verified") == Some(&Value::Bool(false));
    let names = jwt::texts(claims, claim).filter(|_| !is_unchecked);
    let mut groups =
        Vec::from_iter(names.filter_map(|name| Subject::new(format!("group:{issuer}/{name}")).ok()));
    groups.sort_by_cached_key(|group| (!policy.has_bindings(group), group.clone()));
    groups.dedup();
    groups.truncate(GROUPS_MAX);
    groups
}

/// Returns the end of a JWT's validity. A token that was valid when its issuer went down stays valid until the kubelet has had
/// time to renew it.
fn accepted_until_ms(expires_ms: u64, outage: Option<&Outage>, grace_ms: u64, now_ms: u64) -> u64 {
    let end = expires_ms + CLOCK_SKEW_MS;
    let Some(outage) = outage.filter(|outage| outage.since_ms <= end) else { return end };
    let recovered = outage.until_ms.unwrap_or(now_ms).saturating_add(RECOVERY_MS);
    end.max(recovered.min(expires_ms + grace_ms))
}

/// Checks the signature, and returns when the issuer stopped listing its key.
fn check_signature(
    jwt: &Jwt<'_>,
    keys: &[(&str, &SigningKey)],
    source: &KeySource,
) -> Result<Option<u64>, CredentialError> {
    // An issuer with a single key need not name it, and may give the same id to the next one.
    let is_single = keys.iter().filter(|(_, key)| key.retired_ms.is_none()).count() == 1;
    let named = || keys.iter().filter(|(id, _)| jwt.key_id.as_ref().map_or(is_single, |given| given == id));
    match named().take(2).find(|(_, key)| jwt.is_signed_by(&key.key)) {
        Some((_, key)) => Ok(key.retired_ms),
        None if jwt.key_id.is_none() && !is_single => {
            Err(InvalidJwt("its issuer has several keys, and its header has no `kid`"))
        }
        None if jwt.key_id.is_none() || named().next().is_none() => {
            Err(CredentialError::UnknownKey(source.clone()))
        }
        None => Err(InvalidJwt("its signature or algorithm does not match the issuer's key")),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_core::access::{KeySource, Outage, Policy, Principal, Subject};
    use holdfast_runtime::pki::CertificateInfo;
    use jiff::Timestamp;

    use super::{AccessConfig, CredentialError, JwtCache, SignedJwt, Verifier, accepted_until_ms};
    use crate::Identity;

    const MINUTE: u64 = 60_000;

    #[test]
    fn the_outage_grace_covers_tokens_that_were_valid_and_is_limited() {
        // In minutes; the token expires at 100.
        for (since, until, grace, now, expected) in [
            (90, None, 1440, 500, 510),
            (101, None, 1440, 500, 510),
            (102, None, 1440, 500, 101),
            (90, Some(200), 1440, 500, 210),
            (10, Some(20), 1440, 50, 101),
            (90, None, 1440, 5000, 1540),
            (90, None, 0, 500, 101),
        ] {
            let outage = Outage { since_ms: since * MINUTE, until_ms: until.map(|until| until * MINUTE) };
            let end = accepted_until_ms(100 * MINUTE, Some(&outage), grace * MINUTE, now * MINUTE);
            assert_eq!(end, expected * MINUTE, "{outage:?} at {now}");
        }
    }

    #[test]
    fn a_cached_jwt_ends_with_its_expiry_its_key_or_the_policy() {
        let Identity::Bearer(digest) = Identity::bearer(b"cached") else { unreachable!() };
        let policy = Arc::<Policy>::default();
        let cache = JwtCache::default();
        let source = KeySource::Kubernetes;
        let jwt = |key_retired_ms| SignedJwt {
            source: source.clone(),
            principal: Principal::new(Subject::new("sa:billing/worker").unwrap()),
            pod: None,
            name: None,
            not_before_ms: 0,
            expires_ms: 100 * MINUTE,
            key_retired_ms,
        };
        let error = |policy, minute: u64| {
            Verifier { policy, config: &AccessConfig::default(), now_ms: minute * MINUTE }
                .bearer(b"cached", &digest, &cache)
                .err()
        };
        cache.insert(&policy, &digest, Arc::new(jwt(None)));
        assert_eq!(error(&policy, 100), None);
        assert_eq!(
            error(&policy, 101),
            Some(CredentialError::JwtExpired(source.clone(), jwt(None).principal.subject))
        );
        let next_policy = Arc::default();
        assert_eq!(error(&next_policy, 1), Some(CredentialError::UnknownToken));
        cache.insert(&policy, &digest, Arc::new(jwt(Some(0))));
        assert_eq!(error(&policy, 59), None);
        assert_eq!(error(&policy, 60), Some(CredentialError::UnknownKey(source.clone())));
    }

    #[test]
    fn a_certificate_expires_on_an_open_connection() {
        let certificate = Ok(CertificateInfo {
            fingerprint: String::new(),
            common_name: Some("app".to_owned()),
            names: Vec::new(),
            uris: Vec::new(),
            not_before: Timestamp::UNIX_EPOCH,
            not_after: Timestamp::from_millisecond(1000).unwrap(),
            pem: String::new(),
        });
        let error = |now_ms| {
            Verifier { policy: &Arc::default(), config: &AccessConfig::default(), now_ms }
                .certificate(&certificate)
                .err()
        };
        assert_eq!(
            (error(999), error(1000)),
            (None, Some(CredentialError::CertificateExpired(Subject::new("cn:app").unwrap())))
        );
    }
}
