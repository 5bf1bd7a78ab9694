//! Obtains a person's ID token from an OpenID Connect issuer: the authorization code flow, with PKCE (RFC 7636).
//!
//! The client id is the issuer's audience, so the token is then authenticated like any other of that issuer.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_api::text;
use holdfast_core::access::{Issuer, Principal};
use holdfast_error::ServiceError;
use parking_lot::Mutex;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, Url};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

use super::fetch::{self, FetchError};
use super::jwt::{self, Jwt};
use super::provider_session::{ProviderSession, SESSION_MS_MAX, settings_of};
use super::{Credentials, millis, now_ms, verify};
use crate::Authenticator;

/// The time for which the result of a discovery is used. Any client can begin a sign-in, so failures are kept too.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(10);
/// The requests for tokens that a node has in flight.
const REDEMPTIONS_MAX: usize = 16;

/// The secrets of one sign-in.
#[derive(Serialize, Deserialize)]
#[non_exhaustive]
pub struct SignInAttempt {
    issuer: String,
    redirect_uri: String,
    /// The value that the issuer must send back with the code.
    pub state: String,
    nonce: String,
    verifier: String,
}

impl SignInAttempt {
    /// Begins a sign-in at the issuer with this name.
    pub fn new(issuer: &str, redirect_uri: String) -> Self {
        let secret = || URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        Self { issuer: issuer.to_owned(), redirect_uri, state: secret(), nonce: secret(), verifier: secret() }
    }
}

#[derive(Clone)]
struct Provider {
    issuer: Issuer,
    client: Client,
    authorization: Url,
    token: Url,
    userinfo: Option<Url>,
    /// Whether it takes a client secret in a header, which is the default, or only in the form.
    has_basic: bool,
    /// Whether it has the scope `groups`, without which it leaves them out.
    has_groups_scope: bool,
}

struct Discovery {
    issuer: Issuer,
    began: Instant,
    result: OnceCell<Result<Provider, String>>,
}

pub(crate) struct SignIns {
    discoveries: Mutex<BTreeMap<String, Arc<Discovery>>>,
    redemptions: Semaphore,
}

impl Default for SignIns {
    fn default() -> Self {
        Self { discoveries: Mutex::default(), redemptions: Semaphore::new(REDEMPTIONS_MAX) }
    }
}

impl Authenticator {
    /// Returns the page of the issuer at which the person signs in.
    ///
    /// # Errors
    /// The cause, for that person.
    pub async fn authorization_url(&self, attempt: &SignInAttempt) -> Result<String, String> {
        let Provider { issuer, mut authorization, has_groups_scope, .. } =
            self.provider(&attempt.issuer).await?;
        let mut scope = self.config.sign_in.scope.clone();
        if has_groups_scope && issuer.groups_claim.is_some() && !scope.split(' ').any(|it| it == "groups") {
            scope.push_str(" groups");
        }
        authorization.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &issuer.audience),
            ("redirect_uri", &attempt.redirect_uri),
            ("scope", &scope),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &URL_SAFE_NO_PAD.encode(Sha256::digest(&attempt.verifier))),
            ("code_challenge_method", "S256"),
        ]);
        Ok(authorization.into())
    }

    /// Exchanges a code for the person's identity. `responder` is the issuer that the code says it is from (RFC 9207).
    ///
    /// # Errors
    /// The cause, for the person who signs in.
    pub async fn redeem_code(
        &self,
        attempt: &SignInAttempt,
        code: &str,
        responder: Option<&str>,
    ) -> Result<ProviderSession, String> {
        let url = self.provider(&attempt.issuer).await?.issuer.url;
        if responder.is_some_and(|responder| responder != url) {
            return Err("the response is from another issuer".to_owned());
        }
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &attempt.redirect_uri),
            ("code_verifier", &attempt.verifier),
        ];
        self.request_identity(&attempt.issuer, &grant, Some(&attempt.nonce)).await
    }

    /// Asks the issuer again for a person whose ID token has expired, so that its present groups count.
    pub(crate) async fn refresh_sign_in(&self, old: &ProviderSession) -> Result<ProviderSession, String> {
        let token = old.refresh_token.as_deref().ok_or("the ID token has expired")?;
        let grant = [("grant_type", "refresh_token"), ("refresh_token", token)];
        let mut new = self.request_identity(&old.issuer.0, &grant, None).await?;
        if new.principal.subject != old.principal.subject {
            return Err("the provider has refreshed the token of another person".to_owned());
        }
        // A revocation applies to all that was issued before it, which includes the refresh token.
        new.principal.issued_ms = old.principal.issued_ms;
        new.ends_ms = old.ends_ms;
        new.refresh_token = new.refresh_token.or_else(|| old.refresh_token.clone());
        Ok(new)
    }

    async fn request_identity(
        &self,
        name: &str,
        grant: &[(&str, &str)],
        nonce: Option<&str>,
    ) -> Result<ProviderSession, String> {
        let _permit =
            self.sign_ins.redemptions.try_acquire().map_err(|_| "too many are in progress; try again")?;
        let Provider { issuer, client, token: url, userinfo, has_basic, .. } = self.provider(name).await?;
        let secret = self.client_secret(name)?;
        let mut request = client.post(url.clone()).header(ACCEPT, "application/json");
        let mut fields = grant.to_vec();
        match secret.as_deref() {
            Some(secret) if has_basic => {
                request = request.basic_auth(encoded(&issuer.audience), Some(encoded(secret)))
            }
            Some(secret) => {
                fields.extend([("client_id", issuer.audience.as_str()), ("client_secret", secret)])
            }
            None => fields.push(("client_id", &issuer.audience)),
        }
        let form: Vec<_> =
            fields.into_iter().map(|(name, value)| format!("{name}={}", encoded(value))).collect();
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form.join("&"));
        let response = fetch::post(request, url.as_str()).await.map_err(|error| error.message)?;
        let Some(token) = response["id_token"].as_str() else {
            let [error, detail] =
                ["error", "error_description"].map(|name| response[name].as_str().unwrap_or_default());
            return Err(format!("the provider has sent no ID token: {error:.100} {detail:.300}"));
        };
        let jwt = Jwt::parse(token.as_bytes()).map_err(|error| error.to_string())?;
        let is_for_client = jwt.texts("aud").any(|audience| audience == issuer.audience)
            && jwt.texts("azp").all(|client| client == issuer.audience);
        let has_nonce = nonce.is_none_or(|nonce| jwt.text("nonce") == Ok(nonce));
        if !is_for_client || jwt.text("iss") != Ok(&issuer.url) || !has_nonce {
            return Err("the ID token has another issuer, audience or nonce than this sign-in".to_owned());
        }

        let (mut principal, expires_ms) = self.verify_id_token(token).await?;
        let groups_claim = issuer.groups_claim.as_deref().filter(|claim| jwt.texts(claim).next().is_none());
        let claims = match userinfo.zip(response["access_token"].as_str()) {
            Some((url, access_token)) if jwt.person().is_none() || groups_claim.is_some() => {
                ask_userinfo(&client, url, access_token, &jwt).await.unwrap_or_default()
            }
            _ => Map::new(),
        };
        if let Some(claim) = groups_claim {
            principal.groups = verify::groups(&self.raft.policy(), name, &claims, claim);
        }
        Ok(ProviderSession {
            issuer: (name.to_owned(), settings_of(&issuer)),
            principal,
            name: jwt
                .person()
                .or_else(|| jwt::person(|claim| claims.get(claim)?.as_str()))
                .map(str::to_owned),
            expires_ms,
            ends_ms: now_ms() + SESSION_MS_MAX,
            refresh_token: response["refresh_token"].as_str().map(str::to_owned),
        })
    }

    /// Authenticates a token like that of any request. Returns its principal, and the end of its validity.
    async fn verify_id_token(&self, token: &str) -> Result<(Principal, u64), String> {
        let credentials =
            Credentials { bearer: Some(token.as_bytes()), certificate: None, is_tls: true, address: None };
        let caller = Box::pin(self.authenticate(credentials, None)).await.map_err(|error| {
            if let ServiceError::Unauthenticated(why) | ServiceError::NoLeader(why) = error {
                why
            } else {
                format!("{error:?}")
            }
        })?;
        let expires = caller.expires_at.and_then(|at| at.duration_since(UNIX_EPOCH).ok()).map(millis);
        caller.requester.principal().cloned().zip(expires).ok_or_else(|| caller.ignored.unwrap_or_default())
    }

    async fn provider(&self, name: &str) -> Result<Provider, String> {
        if !self.config.sign_in.issuers.iter().any(|listed| listed == name) {
            return Err("that issuer is not in this node's --console-issuers".to_owned());
        }
        let issuer =
            self.raft.policy().issuers().find(|(other, _)| *other == name).map(|(_, issuer)| issuer.clone());
        let issuer = issuer.ok_or_else(|| {
            format!("the cluster has no issuer {name}; `holdfast access issuer put` adds it")
        })?;
        let discovery = {
            let mut discoveries = self.sign_ins.discoveries.lock();
            discoveries.retain(|other, it| {
                it.began.elapsed() < DISCOVERY_PERIOD && (other != name || it.issuer == issuer)
            });
            let begin = || Arc::new(Discovery { issuer, began: Instant::now(), result: OnceCell::new() });
            Arc::clone(discoveries.entry(name.to_owned()).or_insert_with(begin))
        };
        discovery
            .result
            .get_or_init(|| async { discover(&discovery.issuer).await.map_err(|error| error.message) })
            .await
            .clone()
    }

    /// Reads the secret for each sign-in, so that it can be rotated. A public client has none.
    fn client_secret(&self, issuer: &str) -> Result<Option<String>, String> {
        let Some(directory) = &self.config.sign_in.secrets_dir else { return Ok(None) };
        let read = match File::open(directory.join(issuer)) {
            Ok(file) => text::read(file, 4 << 10)
                .map(|text| Some(text.trim().to_owned()))
                .map_err(|error| error.to_string()),
            Err(error) if error.kind() == ErrorKind::NotFound && directory.is_dir() => Ok(None),
            Err(error) => Err(error.to_string()),
        };
        read.map_err(|error| {
            format!("this node cannot read the client secret in --console-secrets-dir: {error}")
        })
    }
}

async fn discover(issuer: &Issuer) -> Result<Provider, FetchError> {
    let (client, document) = fetch::discovery(&issuer.url, fetch::issuer_roots(issuer)).await?;
    let methods = document["token_endpoint_auth_methods_supported"].as_array();
    Ok(Provider {
        issuer: issuer.clone(),
        client,
        authorization: fetch::endpoint(&document, "authorization_endpoint")?,
        token: fetch::endpoint(&document, "token_endpoint")?,
        userinfo: fetch::endpoint(&document, "userinfo_endpoint").ok(),
        has_groups_scope: document["scopes_supported"]
            .as_array()
            .is_some_and(|all| all.iter().any(|it| it == "groups")),
        has_basic: methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic")),
    })
}

/// Returns the claims that an ID token may leave out. A sign-in goes on without them.
async fn ask_userinfo(
    client: &Client,
    userinfo: Url,
    access_token: &str,
    id_token: &Jwt<'_>,
) -> Option<Map<String, Value>> {
    let request =
        client.post(userinfo.clone()).bearer_auth(access_token).header(reqwest::header::CONTENT_LENGTH, 0);
    let claims = fetch::post(request, userinfo.as_str()).await.ok()?;
    if claims["sub"] != id_token.text("sub").ok()? {
        return None;
    }
    claims.as_object().cloned()
}

fn encoded(text: &str) -> String {
    const ESCAPED: &percent_encoding::AsciiSet =
        &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    percent_encoding::utf8_percent_encode(text, ESCAPED).to_string()
}
