//! The files of `holdfast dev --secure`: a CA, the nodes' certificate, a peer key and an admin token.

use std::fs::DirBuilder;
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast_api::text;
use holdfast_node::config::{AccessMode, TlsArgs};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::pki::{self, CertificateSpec, PemPair};
use jiff::Timestamp;

const DAY: Duration = Duration::from_secs(86_400);
const CA_LIFETIME: Duration = DAY.saturating_mul(3_650);
const CERTIFICATE_LIFETIME: Duration = DAY.saturating_mul(365);
/// A certificate is replaced at startup if it expires within this time.
const RENEW_BEFORE: Duration = DAY.saturating_mul(30);
/// The names of the certificate. The first is the one that the nodes check on each other.
const NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The directory with the secrets that all nodes share.
pub(in crate::cli) struct SecureFiles(PathBuf);

impl SecureFiles {
    /// Chooses the location, without writing anything.
    pub(in crate::cli) fn under(data_dir: &Path) -> Self {
        Self(data_dir.join("secure"))
    }

    /// Returns the path of a file in the directory.
    pub(in crate::cli) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub(in crate::cli) fn ca(&self) -> PathBuf {
        self.path("ca.crt")
    }

    pub(in crate::cli) fn admin_token(&self) -> PathBuf {
        self.path("admin.token")
    }

    pub(super) fn peer_key(&self) -> PathBuf {
        self.path("peer.key")
    }

    pub(super) fn flags(&self) -> TlsArgs {
        TlsArgs {
            mode: Some(AccessMode::Enforced),
            tls_cert_file: Some(self.path("tls.crt")),
            tls_key_file: Some(self.path("tls.key")),
            tls_ca_file: Some(self.ca()),
            tls_name: Some(NAMES[0].to_owned()),
            client_ca_file: None,
        }
    }

    /// Creates the files that are missing, and renews the certificate if it is due.
    pub(super) fn prepare(&self) -> Result<(), Fatal> {
        self.create_missing().map_err(|error| {
            let dir = self.0.display();
            let exit = if error.kind() == io::ErrorKind::InvalidData {
                ExitReason::Usage
            } else {
                ExitReason::DataUnwritable
            };
            Fatal::new(
                exit,
                format!("cannot set up the secrets in {dir}: {error}; remove that directory to get new ones"),
            )
        })
    }

    fn create_missing(&self) -> io::Result<()> {
        self.0.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        for (path, encoding) in [(self.peer_key(), STANDARD), (self.admin_token(), URL_SAFE_NO_PAD)] {
            if !path.try_exists()? {
                self.write(&path, &(encoding.encode(rand::random::<[u8; 32]>()) + "\n"))?;
            }
        }
        let now = Timestamp::now();
        if !self.ca().try_exists()? {
            self.write_pair(
                "ca",
                &pki::create_ca("Holdfast development CA", now, CA_LIFETIME).map_err(invalid)?,
            )?;
        }
        let bundle = self.read("ca.crt")?;
        let is_usable = |pair| {
            [now, now + RENEW_BEFORE].iter().all(|at| pki::verify_node(&pair, &bundle, NAMES[0], *at).is_ok())
        };
        if self.read_pair("tls").is_ok_and(is_usable) {
            return Ok(());
        }
        let spec = CertificateSpec::node(&NAMES, now, CERTIFICATE_LIFETIME);
        self.write_pair("tls", &pki::issue(&self.read_pair("ca")?, &spec).map_err(invalid)?)
    }

    fn read(&self, name: &str) -> io::Result<String> {
        let read = || text::read(std::fs::File::open(self.path(name))?, text::SECRET_BYTES_MAX);
        read().map_err(|error| invalid(format!("{name}: {error}")))
    }

    fn read_pair(&self, stem: &str) -> io::Result<PemPair> {
        Ok(PemPair {
            certificate: self.read(&format!("{stem}.crt"))?,
            key: self.read(&format!("{stem}.key"))?,
        })
    }

    /// Writes the key first, so that an interruption leaves no certificate without its key.
    fn write_pair(&self, stem: &str, pair: &PemPair) -> io::Result<()> {
        self.write(&self.path(&format!("{stem}.key")), &pair.key)?;
        self.write(&self.path(&format!("{stem}.crt")), &pair.certificate)
    }

    /// Replaces a file atomically. Only its owner can read it.
    fn write(&self, path: &Path, text: &str) -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(&self.0)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    }
}

fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}
