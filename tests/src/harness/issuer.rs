//! A token issuer on loopback that acts as both a Kubernetes API server and an OIDC issuer.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, anyhow, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use holdfast_runtime::pki;
use jiff::Timestamp;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, KeyPair as _, RsaKeyPair, RsaPublicKeyComponents};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

use crate::harness::deadline;
use crate::harness::security::random_token;
use crate::harness::{Scratch, TestCa};

/// The `--kubernetes-audience` of the nodes.
pub const AUDIENCE: &str = "prod.data.holdfast";
/// The path of the discovery document.
pub const DISCOVERY: &str = "/.well-known/openid-configuration";
/// The path at which the API server has its keys. It needs the nodes' token.
pub const KUBERNETES_KEYS: &str = "/openid/v1/jwks";
/// The path of the `jwks_uri`.
pub const OIDC_KEYS: &str = "/keys";

/// A private key that signs JWTs.
#[derive(Debug)]
pub struct TokenSigner {
    pair: SignerPair,
    jwk: Value,
}

#[derive(Debug)]
enum SignerPair {
    Rsa(RsaKeyPair),
    Ecdsa(EcdsaKeyPair),
}

impl TokenSigner {
    /// Generates a key for `RS256`, `ES256` or `ES384`. An RSA key needs the `openssl` program.
    pub fn generate(algorithm: &str, id: &str) -> Result<Self> {
        let random = SystemRandom::new();
        let (pair, mut jwk) = if algorithm == "RS256" {
            let made = deadline::output(Command::new("openssl").args(["genpkey", "-algorithm", "RSA"]))
                .context("run openssl")?;
            let key = pki::private_key(std::str::from_utf8(&made.stdout)?)?;
            let pair = RsaKeyPair::from_pkcs8(key.secret_der()).map_err(|error| anyhow!("{error}"))?;
            let RsaPublicKeyComponents::<Vec<u8>> { n, e } = pair.public().into();
            (SignerPair::Rsa(pair), json!({ "kty": "RSA", "n": encode(n), "e": encode(e) }))
        } else {
            ensure!(["ES256", "ES384"].contains(&algorithm), "unknown algorithm {algorithm}");
            let (curve, name) = match algorithm {
                "ES256" => (&signature::ECDSA_P256_SHA256_FIXED_SIGNING, "P-256"),
                _ => (&signature::ECDSA_P384_SHA384_FIXED_SIGNING, "P-384"),
            };
            let key = EcdsaKeyPair::generate_pkcs8(curve, &random).map_err(|error| anyhow!("{error}"))?;
            let pair =
                EcdsaKeyPair::from_pkcs8(curve, key.as_ref(), &random).map_err(|error| anyhow!("{error}"))?;
            let point = &pair.public_key().as_ref()[1..];
            let (x, y) = point.split_at(point.len() / 2);
            let jwk = json!({ "kty": "EC", "crv": name, "x": encode(x), "y": encode(y) });
            (SignerPair::Ecdsa(pair), jwk)
        };
        jwk["kid"] = id.into();
        jwk["alg"] = algorithm.into();
        jwk["use"] = "sig".into();
        Ok(Self { pair, jwk })
    }

    /// Its public key.
    pub const fn jwk(&self) -> &Value {
        &self.jwk
    }

    /// Returns a JWT with these claims.
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_with_header(&json!({ "alg": self.jwk["alg"], "kid": self.jwk["kid"] }), claims)
    }

    /// Returns a JWT with any header.
    pub fn sign_with_header(&self, header: &Value, claims: &Value) -> String {
        let signed = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
        let random = SystemRandom::new();
        let signature = match &self.pair {
            SignerPair::Ecdsa(pair) => pair.sign(&random, signed.as_bytes()).map(encode),
            SignerPair::Rsa(pair) => {
                let mut bytes = vec![0; pair.public().modulus_len()];
                pair.sign(&signature::RSA_PKCS1_SHA256, &random, signed.as_bytes(), &mut bytes)
                    .map(|()| encode(bytes))
            }
        };
        format!("{signed}.{}", signature.expect("a generated key can sign"))
    }
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

/// The server. It stops when it is dropped.
#[derive(Debug)]
pub struct MockIssuer {
    url: String,
    ca: TestCa,
    signer: TokenSigner,
    files: Scratch,
    state: Arc<Mutex<IssuerState>>,
    _server: AbortOnDropHandle<()>,
}

#[derive(Debug, Default)]
struct IssuerState {
    node_token: String,
    is_down: bool,
    /// By path: the status line with any extra headers, and the body.
    responses: BTreeMap<String, (String, String)>,
    requests: BTreeMap<String, usize>,
}

impl MockIssuer {
    /// Starts a server that lists the key of [`Self::signer`].
    pub async fn start() -> Result<Self> {
        let ca = TestCa::generate("test issuer CA")?;
        let served = ca.issue("issuer", &["127.0.0.1"])?;
        let tls = rustls::ServerConfig::builder_with_provider(pki::provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(pki::certificates(&served.cert_pem)?, pki::private_key(&served.key_pem)?)?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("https://{}", listener.local_addr()?);
        let state = Arc::<Mutex<IssuerState>>::default();
        let acceptor = TlsAcceptor::from(Arc::new(tls));
        let shared = Arc::clone(&state);
        let server = AbortOnDropHandle::new(tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(acceptor.clone(), stream, Arc::clone(&shared)));
            }
        }));
        let signer = TokenSigner::generate("ES256", "first")?;
        let issuer = Self { url, ca, signer, files: Scratch::new()?, state, _server: server };
        std::fs::write(issuer.file("ca.crt"), issuer.ca_pem())?;
        issuer.rotate_node_token()?;
        let discovery = json!({ "issuer": issuer.url, "jwks_uri": format!("{}{OIDC_KEYS}", issuer.url) });
        issuer.respond(DISCOVERY, "200 OK", &discovery.to_string());
        issuer.respond("/readyz", "200 OK", "ok");
        issuer.list_keys(&[&issuer.signer]);
        Ok(issuer)
    }

    /// Its address, which is also the `iss` of its tokens.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The CA of its certificate.
    pub fn ca_pem(&self) -> &str {
        self.ca.pem()
    }

    /// The flags that make a node use it as the API server.
    pub fn node_flags(&self) -> Vec<String> {
        let file = |name| self.file(name).display().to_string();
        vec![
            format!("--kubernetes-audience={AUDIENCE}"),
            format!("--kubernetes-api-url={}", self.url),
            format!("--kubernetes-token-file={}", file("token")),
            format!("--kubernetes-ca-file={}", file("ca.crt")),
        ]
    }

    /// Its first key.
    pub const fn signer(&self) -> &TokenSigner {
        &self.signer
    }

    /// Signs with its first key.
    pub fn sign(&self, claims: &Value) -> String {
        self.signer.sign(claims)
    }

    /// The claims of a projected token of the pod `NAME-0`, valid for an hour from now.
    pub fn service_account_claims(&self, namespace: &str, name: &str) -> Value {
        let now = Timestamp::now().as_second();
        json!({
            "iss": self.url, "aud": [AUDIENCE], "sub": format!("system:serviceaccount:{namespace}:{name}"),
            "iat": now, "nbf": now, "exp": now + 3_600,
            "kubernetes.io": { "namespace": namespace, "pod": { "name": format!("{name}-0") } },
        })
    }

    /// A token for the subject `sa:NAMESPACE/NAME`.
    pub fn service_account_token(&self, namespace: &str, name: &str) -> String {
        self.sign(&self.service_account_claims(namespace, name))
    }

    /// Replaces the keys that it lists.
    pub fn list_keys(&self, signers: &[&TokenSigner]) {
        let keys =
            json!({ "keys": signers.iter().map(|signer| signer.jwk()).collect::<Vec<_>>() }).to_string();
        self.respond(KUBERNETES_KEYS, "200 OK", &keys);
        self.respond(OIDC_KEYS, "200 OK", &keys);
    }

    /// Sets the response at a path. `status` may be followed by header lines.
    pub fn respond(&self, path: &str, status: &str, body: &str) {
        lock(&self.state).responses.insert(path.to_owned(), (status.to_owned(), body.to_owned()));
    }

    /// Replaces the token that nodes must send, as the kubelet does, and returns it.
    pub fn rotate_node_token(&self) -> Result<String> {
        let token = random_token();
        std::fs::write(self.file("token"), format!("{token}\n"))?;
        lock(&self.state).node_token.clone_from(&token);
        Ok(token)
    }

    /// Makes it close every connection at once, or serve again.
    pub fn set_down(&self, is_down: bool) {
        lock(&self.state).is_down = is_down;
    }

    /// The number of requests for a path so far.
    pub fn requests(&self, path: &str) -> usize {
        lock(&self.state).requests.get(path).copied().unwrap_or(0)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }
}

fn lock(state: &Mutex<IssuerState>) -> MutexGuard<'_, IssuerState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Serves one request.
async fn serve(acceptor: TlsAcceptor, stream: TcpStream, state: Arc<Mutex<IssuerState>>) -> Result<()> {
    ensure!(!lock(&state).is_down);
    let mut stream = BufReader::new(acceptor.accept(stream).await?);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head).await? > 0);
    }
    let path = head.split(' ').nth(1).unwrap_or_default();
    let (status, body) = {
        let mut state = lock(&state);
        *state.requests.entry(path.to_owned()).or_default() += 1;
        let is_denied =
            path == KUBERNETES_KEYS && !head.contains(&format!("Bearer {}\r\n", state.node_token));
        let error = if is_denied { "401 Unauthorized" } else { "404 Not Found" };
        let response = state.responses.get(path).filter(|_| !is_denied).cloned();
        response.unwrap_or_else(|| (error.to_owned(), String::new()))
    };
    let response =
        format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await?;
    Ok(stream.shutdown().await?)
}
