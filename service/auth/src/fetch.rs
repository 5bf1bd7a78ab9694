//! Fetches documents over HTTPS, from the Kubernetes API server or from an OIDC issuer. Redirects and proxies are not used.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::text;
use holdfast_core::access::{Issuer, KeySet, SigningKey};
use holdfast_runtime::error::root_cause;
use holdfast_runtime::pki;
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Client, Response, StatusCode, Url};
use rustls::RootCertStore;
use serde_json::Value;

use crate::{KubernetesConfig, jwks};

/// How long one request may take.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest discovery document or key set.
const DOCUMENT_BYTES_MAX: usize = 256 << 10;
/// The largest CA file.
const CA_BYTES_MAX: u64 = 1 << 20;
/// The longest issuer URL.
const URL_BYTES_MAX: usize = 1024;
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// The result of one attempt to fetch keys.
pub(crate) struct Fetched {
    /// The issuer and its current keys, without an outage.
    pub(crate) keys: Result<KeySet, String>,
    /// Whether the API server is down. An error such as 403, or an unreadable file on this node, is not an outage.
    pub(crate) is_down: bool,
}

pub(crate) struct FetchError {
    pub(crate) message: String,
    is_down: bool,
}

impl From<String> for FetchError {
    fn from(message: String) -> Self {
        Self { message, is_down: false }
    }
}

/// Checks the address and the CA of an issuer.
///
/// # Errors
/// The cause, which does not repeat the address.
pub fn check_issuer(url: &str, ca_pem: Option<&str>) -> Result<(), String> {
    let is_plain_text = url.len() <= URL_BYTES_MAX && url.bytes().all(|byte| byte.is_ascii_graphic());
    let parsed = Url::parse(url).ok().filter(|_| is_plain_text && url.starts_with("https://"));
    let parsed = parsed.ok_or_else(|| {
        format!("the address must be an https:// URL of at most {URL_BYTES_MAX} characters")
    })?;
    if !parsed.username().is_empty() || parsed.password().or(parsed.query()).or(parsed.fragment()).is_some() {
        return Err("the address must not have a user name, password, query or fragment".to_owned());
    }
    ca_pem.map(roots_of).transpose().map(drop)
}

/// Fetches the keys of ServiceAccount tokens. They come from the API server itself: its `jwks_uri` may be an address that
/// pods cannot reach. `lacks_key` says that a token was signed with none of the `stored` keys.
pub(crate) async fn kubernetes(
    config: &KubernetesConfig,
    stored: Option<&KeySet>,
    lacks_key: bool,
) -> Fetched {
    let base = config.api_url.trim_end_matches('/');
    let files = config.clone();
    let client = match blocking(move || kubernetes_client(&files)).await {
        Ok(client) => client,
        Err(message) => return Fetched { keys: Err(message), is_down: false },
    };
    let keys = async {
        let discovery = get_json(&client, &format!("{base}{DISCOVERY_PATH}")).await?;
        let issuer =
            discovery["issuer"].as_str().filter(|issuer| (1..=URL_BYTES_MAX).contains(&issuer.len()));
        let issuer = issuer.ok_or_else(|| "the discovery document has no valid `issuer`".to_owned())?;
        get_keys(&client, issuer, &format!("{base}/openid/v1/jwks")).await
    };
    // A server without its database still serves the keys from memory, but cannot issue tokens.
    let readyz = format!("{base}/readyz");
    let (mut keys, ready) = tokio::join!(keys, get(&client, &readyz));
    if config.issuer_discovery
        && let Ok(listed) = &mut keys
    {
        let unlisted = unlisted_keys(config, listed, stored, lacks_key).await;
        listed.keys.extend(unlisted);
    }
    if let Ok(listed) = &mut keys {
        listed.keys.extend(keys_in_files(config, stored).await);
    }
    let is_down = keys.as_ref().is_err_and(|error| error.is_down) || ready.is_err_and(|error| error.is_down);
    Fetched { keys: keys.map_err(|error| error.message), is_down }
}

/// Reads a key set from a file, for the tokens of one issuer. Blocks.
pub fn read_keys(issuer: &str, path: &Path) -> Result<Vec<SigningKey>, String> {
    let file = File::open(path).map_err(|error| format!("cannot open the file: {error}"))?;
    let json = text::read(file, DOCUMENT_BYTES_MAX as u64).map_err(|error| error.to_string())?;
    let document = serde_json::from_str(&json).map_err(|error| format!("the file is not JSON: {error}"))?;
    Ok(jwks::parse(&document)?.iter().map(|key| jwks::scoped(issuer, key)).collect())
}

/// Returns the keys of other Kubernetes clusters. While a file is unusable, the stored keys of its issuer stay.
async fn keys_in_files(config: &KubernetesConfig, stored: Option<&KeySet>) -> Vec<SigningKey> {
    let reads = config.issuer_keys.iter().map(async |entry| {
        let (issuer, path) = entry.clone();
        blocking(move || read_keys(&issuer, &path)).await.unwrap_or_else(|error: String| {
            tracing::warn!(issuer = entry.0, error, "cannot read the signing keys of another Kubernetes");
            let is_known =
                |key: &&SigningKey| key.retired_ms.is_none() && jwks::scoped_id(&entry.0, key).is_some();
            stored.iter().flat_map(|stored| &stored.keys).filter(is_known).cloned().collect()
        })
    });
    join_all(reads).await.concat()
}

/// Returns the keys that the API server's issuers publish, but it does not list. An issuer is asked only if a key is missing,
/// or to keep the keys current that came from it. It never gets this node's token.
async fn unlisted_keys(
    config: &KubernetesConfig,
    listed: &KeySet,
    stored: Option<&KeySet>,
    lacks_key: bool,
) -> Vec<SigningKey> {
    // A new key or issuer of the API server is the likely one.
    let is_news = |stored: &KeySet| {
        stored.issuer != listed.issuer || listed.keys.iter().any(|key| !stored.keys.contains(key))
    };
    let lacks_key = lacks_key && !stored.is_some_and(is_news);
    let mut issuers: BTreeSet<_> = config.other_issuers.iter().chain([&listed.issuer]).collect();
    issuers.retain(|issuer| config.issuer_keys.iter().all(|(of_file, _)| of_file != *issuer));
    let fetches = issuers.into_iter().map(async |issuer| {
        let is_known = |key: &&SigningKey| key.retired_ms.is_none() && jwks::scoped_id(issuer, key).is_some();
        let known: Vec<_> = stored.iter().flat_map(|stored| &stored.keys).filter(is_known).cloned().collect();
        let is_other_server = issuer.trim_end_matches('/') != config.api_url.trim_end_matches('/');
        if !is_other_server || check_issuer(issuer, None).is_err() || (!lacks_key && known.is_empty()) {
            return known;
        }
        let files = config.clone();
        let roots = move || {
            let mut roots = kubernetes_roots(&files)?;
            roots.extend(system_roots().map(|system| system.roots).unwrap_or_default());
            Ok(roots)
        };
        match discover(issuer, roots).await {
            Ok(published) => {
                let unlisted = published.keys.iter().filter(|key| !listed.keys.contains(key));
                unlisted.map(|key| jwks::scoped(issuer, key)).collect()
            }
            Err(FetchError { message: error, .. }) => {
                tracing::warn!(
                    issuer,
                    error,
                    "cannot fetch the signing keys that the API server does not list"
                );
                known
            }
        }
    });
    join_all(fetches).await.concat()
}

/// Fetches the keys of an OIDC issuer.
pub(crate) async fn oidc(issuer: &Issuer) -> Fetched {
    let keys = discover(&issuer.url, issuer_roots(issuer)).await;
    Fetched { keys: keys.map_err(|error| error.message), is_down: false }
}

pub(crate) fn issuer_roots(issuer: &Issuer) -> impl FnOnce() -> Result<RootCertStore, String> + use<> {
    let ca_pem = issuer.ca_pem.clone();
    move || ca_pem.as_deref().map_or_else(system_roots, roots_of)
}

/// Fetches the keys of an issuer through its discovery document, without a credential.
async fn discover(
    issuer: &str,
    roots: impl FnOnce() -> Result<RootCertStore, String> + Send + 'static,
) -> Result<KeySet, FetchError> {
    let (client, discovery) = discovery(issuer, roots).await?;
    get_keys(&client, issuer, endpoint(&discovery, "jwks_uri")?.as_str()).await
}

/// Returns a client for an issuer, and its discovery document.
pub(crate) async fn discovery(
    issuer: &str,
    roots: impl FnOnce() -> Result<RootCertStore, String> + Send + 'static,
) -> Result<(Client, Value), FetchError> {
    let client = blocking(move || client(roots()?, HeaderMap::new())).await?;
    let discovery = get_json(&client, &format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/'))).await?;
    if discovery["issuer"] != issuer {
        let named: String = discovery["issuer"].to_string().chars().take(URL_BYTES_MAX).collect();
        return Err(
            format!("the discovery document names the issuer {named}; the URL must match exactly").into()
        );
    }
    Ok((client, discovery))
}

pub(crate) fn endpoint(discovery: &Value, name: &str) -> Result<Url, String> {
    let url = discovery[name].as_str().and_then(|url| Url::parse(url).ok());
    let url =
        url.filter(|url| url.scheme() == "https" && url.username().is_empty() && url.password().is_none());
    url.ok_or_else(|| format!("the discovery document has no https `{name}`"))
}

async fn blocking<T: Send + 'static>(
    build: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(build).await.map_err(|error| error.to_string())?
}

fn kubernetes_roots(config: &KubernetesConfig) -> Result<RootCertStore, String> {
    read_file("kubernetes-ca-file", &config.ca_file, |file| {
        roots_of(&text::read(file, CA_BYTES_MAX).map_err(|error| error.to_string())?)
    })
}

fn kubernetes_client(config: &KubernetesConfig) -> Result<Client, String> {
    let roots = kubernetes_roots(config)?;
    let mut token = read_file("kubernetes-token-file", &config.token_file, |file| {
        let token = text::first_entry(file).map_err(|error| error.to_string())?.ok_or("the file is empty")?;
        Ok(HeaderValue::try_from(format!("Bearer {token}"))
            .map_err(|_| "the file does not contain a token")?)
    })?;
    token.set_sensitive(true);
    client(roots, HeaderMap::from_iter([(AUTHORIZATION, token)]))
}

fn read_file<T>(flag: &str, path: &Path, parse: impl FnOnce(File) -> Result<T, String>) -> Result<T, String> {
    let parsed = File::open(path).map_err(|error| error.to_string()).and_then(parse);
    parsed.map_err(|error| format!("--{flag} {}: {error}", path.display()))
}

fn roots_of(pem: &str) -> Result<RootCertStore, String> {
    pki::trust_roots(pem).map_err(|error| format!("the CA is invalid: {error}"))
}

fn system_roots() -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return Err(
            "this system has no trusted CA certificates; put the issuer's CA into its record".to_owned()
        );
    }
    Ok(roots)
}

fn client(roots: RootCertStore, headers: HeaderMap) -> Result<Client, String> {
    let tls = rustls::ClientConfig::builder_with_provider(pki::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Client::builder()
        .tls_backend_preconfigured(tls)
        .https_only(true)
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .timeout(FETCH_TIMEOUT)
        .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")))
        .default_headers(headers)
        .build()
        .map_err(|error| error.to_string())
}

async fn get_keys(client: &Client, issuer: &str, url: &str) -> Result<KeySet, FetchError> {
    let keys = jwks::parse(&get_json(client, url).await?).map_err(|error| format!("GET {url}: {error}"))?;
    Ok(KeySet { issuer: issuer.to_owned(), keys, outage: None })
}

async fn get_json(client: &Client, url: &str) -> Result<Value, FetchError> {
    read_json(get(client, url).await?, &format!("GET {url}")).await
}

/// Returns the response to a POST, whatever its status is.
pub(crate) async fn post(request: reqwest::RequestBuilder, url: &str) -> Result<Value, FetchError> {
    let what = format!("POST {url}");
    let response = request.send().await.map_err(|error| unreachable(&what, error))?;
    let what = format!("{what}: {}", response.status());
    read_json(response, &what).await
}

async fn read_json(mut response: Response, what: &str) -> Result<Value, FetchError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| unreachable(what, error))? {
        if body.len() + chunk.len() > DOCUMENT_BYTES_MAX {
            return Err(format!("{what}: the response is larger than {DOCUMENT_BYTES_MAX} bytes").into());
        }
        body.extend_from_slice(&chunk);
    }
    serde_json::from_slice(&body).map_err(|error| format!("{what}: the response is not JSON: {error}").into())
}

async fn get(client: &Client, url: &str) -> Result<Response, FetchError> {
    // The API server serves its keys only as `application/jwk-set+json`.
    let response = client
        .get(url)
        .header(ACCEPT, "*/*")
        .send()
        .await
        .map_err(|error| unreachable(&format!("GET {url}"), error))?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let hint = if status.is_redirection() { "; redirects are not followed" } else { "" };
    let is_down = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
    Err(FetchError { message: format!("GET {url}: {status}{hint}"), is_down })
}

fn unreachable(what: &str, error: reqwest::Error) -> FetchError {
    FetchError { message: format!("{what}: {}", root_cause(&error.without_url())), is_down: true }
}
