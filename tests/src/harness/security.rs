//! The certificates, keys and admin token of a secure cluster, and clients that use them.

use std::fmt;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use holdfast_api::client::TlsOptions;
use holdfast_runtime::pki::{self, CertificateSpec, PemPair};
use holdfast_runtime::tls::AccessMode;
use jiff::Timestamp;
use reqwest::header::{AUTHORIZATION, HeaderMap};

use crate::harness::http::http_builder;
use crate::harness::scratch::Scratch;

/// The lifetime of every certificate; too long for an expiry warning.
const LIFETIME: Duration = Duration::from_secs(90 * 24 * 3_600);

/// A certificate authority.
#[derive(Clone, Debug)]
pub struct TestCa(PemPair);

/// A certificate with its key.
#[derive(Clone, Debug)]
pub struct TestCertificate {
    /// The certificate.
    pub cert_pem: String,
    /// Its key.
    pub key_pem: String,
}

impl TestCa {
    /// Creates a CA with this common name.
    pub fn generate(name: &str) -> Result<Self> {
        Ok(Self(pki::create_ca(name, Timestamp::now(), LIFETIME)?))
    }

    /// Its certificate.
    pub fn pem(&self) -> &str {
        &self.0.certificate
    }

    /// Issues a certificate for server and client use. A name is a DNS name, an IP address, or a URI.
    pub fn issue(&self, common_name: &str, names: &[&str]) -> Result<TestCertificate> {
        let (uris, names): (Vec<String>, Vec<String>) =
            names.iter().map(|name| (*name).to_owned()).partition(|name| name.contains("://"));
        let node = CertificateSpec::node(&[common_name], Timestamp::now(), LIFETIME);
        self.issue_spec(&CertificateSpec { common_name: common_name.to_owned(), names, uris, ..node })
    }

    /// Issues any certificate, such as an expired one.
    pub fn issue_spec(&self, spec: &CertificateSpec) -> Result<TestCertificate> {
        let PemPair { certificate, key } = pki::issue(&self.0, spec)?;
        Ok(TestCertificate { cert_pem: certificate, key_pem: key })
    }
}

/// The files that all nodes of a secure cluster share. They are removed with the last clone.
#[derive(Clone)]
pub struct Security {
    scratch: Arc<Scratch>,
    ca: TestCa,
    client_ca: TestCa,
    admin_token: String,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Security").field(&self.dir()).finish()
    }
}

impl Security {
    /// The `--tls-name` of the nodes. Their certificate also has `localhost` and `127.0.0.1`.
    pub const TLS_NAME: &str = "holdfast.test";

    /// Creates two CAs, a node certificate, a peer key and an admin token.
    pub fn generate() -> Result<Self> {
        let security = Self {
            scratch: Arc::new(Scratch::new()?),
            ca: TestCa::generate("test node CA")?,
            client_ca: TestCa::generate("test client CA")?,
            admin_token: random_token(),
        };
        security.trust(&[&security.ca])?;
        security.replace_certificate(&security.ca)?;
        security.replace_file(&security.client_ca_file(), security.client_ca.pem())?;
        security
            .replace_file(&security.peer_key_file(), &BASE64_STANDARD.encode(rand::random::<[u8; 32]>()))?;
        security.replace_file(&security.admin_token_file(), &security.admin_token)?;
        Ok(security)
    }

    /// The flags of a node in `mode`, each with its value.
    pub fn flags(&self, mode: AccessMode) -> Vec<(&'static str, PathBuf)> {
        let mut flags = vec![
            ("--access", mode.as_str().into()),
            ("--peer-key-file", self.peer_key_file()),
            ("--admin-token-file", self.admin_token_file()),
        ];
        if mode.is_secure() {
            flags.extend([
                ("--tls-cert-file", self.cert_file()),
                ("--tls-key-file", self.key_file()),
                ("--tls-ca-file", self.ca_file()),
                ("--tls-name", Self::TLS_NAME.into()),
                ("--client-ca-file", self.client_ca_file()),
            ]);
        }
        flags
    }

    /// The admin token.
    pub fn admin_token(&self) -> &str {
        &self.admin_token
    }

    /// The CA that signed the first node certificate.
    pub const fn ca(&self) -> &TestCa {
        &self.ca
    }

    /// The CA of client certificates.
    pub const fn client_ca(&self) -> &TestCa {
        &self.client_ca
    }

    /// The directory of the files.
    pub fn dir(&self) -> &Path {
        self.scratch.path()
    }

    /// The CAs that nodes and harness clients trust.
    pub fn ca_file(&self) -> PathBuf {
        self.dir().join("ca.crt")
    }

    /// The node certificate.
    pub fn cert_file(&self) -> PathBuf {
        self.dir().join("tls.crt")
    }

    /// The key of the node certificate.
    pub fn key_file(&self) -> PathBuf {
        self.dir().join("tls.key")
    }

    /// The nodes' `--client-ca-file`.
    pub fn client_ca_file(&self) -> PathBuf {
        self.dir().join("client-ca.crt")
    }

    /// The nodes' `--peer-key-file`.
    pub fn peer_key_file(&self) -> PathBuf {
        self.dir().join("peer.key")
    }

    /// The nodes' `--admin-token-file`.
    pub fn admin_token_file(&self) -> PathBuf {
        self.dir().join("admin.token")
    }

    /// Issues a node certificate and installs it. For a moment, the files of the key and the certificate differ.
    pub fn replace_certificate(&self, ca: &TestCa) -> Result<TestCertificate> {
        let issued = ca.issue(Self::TLS_NAME, &[Self::TLS_NAME, "localhost", "127.0.0.1"])?;
        self.replace_file(&self.key_file(), &issued.key_pem)?;
        self.replace_file(&self.cert_file(), &issued.cert_pem)?;
        Ok(issued)
    }

    /// Replaces the contents of [`Self::ca_file`].
    pub fn trust(&self, cas: &[&TestCa]) -> Result<()> {
        self.replace_file(&self.ca_file(), &cas.iter().map(|ca| ca.pem()).collect::<String>())
    }

    /// Replaces a file atomically. Only its owner can read it.
    pub fn replace_file(&self, path: &Path, text: &str) -> Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or_else(|| self.dir()))?;
        file.write_all(text.as_bytes())?;
        file.persist(path).with_context(|| format!("replace {}", path.display()))?;
        Ok(())
    }

    /// Client options that accept a node at any address.
    pub fn tls(&self) -> Result<TlsOptions> {
        Ok(TlsOptions::default().ca_file(self.ca_file())?.server_name(Self::TLS_NAME)?)
    }

    /// A builder of HTTP clients that send `token`, unless a request has its own `Authorization`.
    pub fn http_builder(&self, token: Option<&str>) -> Result<reqwest::ClientBuilder> {
        let mut headers = HeaderMap::new();
        if let Some(token) = token {
            headers.insert(AUTHORIZATION, format!("Bearer {token}").parse()?);
        }
        Ok(http_builder().tls_backend_preconfigured(self.tls()?.rustls_config()).default_headers(headers))
    }

    /// A client from [`Self::http_builder`].
    pub fn http(&self, token: Option<&str>) -> Result<reqwest::Client> {
        Ok(self.http_builder(token)?.build()?)
    }

    /// An HTTP client that presents a certificate.
    pub fn http_with_certificate(&self, certificate: &TestCertificate) -> Result<reqwest::Client> {
        let tls =
            self.tls()?.identity_pem(certificate.cert_pem.as_bytes(), certificate.key_pem.as_bytes())?;
        Ok(http_builder().tls_backend_preconfigured(tls.rustls_config()).build()?)
    }

    /// Writes or rewrites a directory like the one that a pod mounts, and returns its path.
    pub fn pod_dir(&self, name: &str, endpoint: &str, token: &str) -> Result<PathBuf> {
        let dir = self.dir().join(name);
        std::fs::create_dir_all(&dir)?;
        self.replace_file(&dir.join("ca.crt"), &std::fs::read_to_string(self.ca_file())?)?;
        self.replace_file(&dir.join("endpoint"), endpoint)?;
        self.replace_file(&dir.join("token"), token)?;
        Ok(dir)
    }
}

/// 256 random bits in hex.
pub(super) fn random_token() -> String {
    format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>())
}
