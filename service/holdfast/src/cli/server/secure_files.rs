//! The secrets that `holdfast init` and `holdfast dev --secure` create: a CA, the nodes' certificate, keys and an admin token.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, fchown};
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast_api::text;
use holdfast_config::{AccessMode, TlsArgs};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::pki::{self, CertificateSpec, PemPair};
use jiff::Timestamp;

const DAY: Duration = Duration::from_secs(86_400);
const CA_LIFETIME: Duration = DAY.saturating_mul(3_650);
const CERTIFICATE_LIFETIME: Duration = DAY.saturating_mul(365);
/// A certificate is replaced if it expires within this time.
const RENEW_BEFORE: Duration = DAY.saturating_mul(30);
/// The name that the nodes check on each other.
pub(super) const NODE_NAME: &str = "holdfast";
/// The names that every certificate has.
const NAMES: [&str; 4] = [NODE_NAME, "localhost", "127.0.0.1", "::1"];

/// The directory with the secrets that all nodes share.
pub(super) struct SecureFiles(PathBuf);

impl SecureFiles {
    /// Chooses the location, without writing anything.
    pub(super) const fn at(dir: PathBuf) -> Self {
        Self(dir)
    }

    /// Returns the path of a file in the directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub(super) fn ca(&self) -> PathBuf {
        self.path("ca.crt")
    }

    pub(super) fn admin_token(&self) -> PathBuf {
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
            tls_name: Some(NODE_NAME.to_owned()),
            client_ca_file: None,
        }
    }

    /// Creates the files that are missing. Issues a certificate if the current one is due or lacks one of the `hosts`, and returns
    /// whether it has.
    pub(super) fn prepare(&self, hosts: &[String]) -> Result<bool, Fatal> {
        self.create_missing().and_then(|()| self.renew(hosts)).map_err(|error| self.failed(&error))
    }

    /// Like [`Self::prepare`] for a cluster that may be running, to which any new secret would be foreign.
    pub(super) fn renew_only(&self, hosts: &[String]) -> Result<bool, Fatal> {
        // Only that file has the names of the other hosts.
        let has_names = self.read("tls.crt").and_then(|pem| pki::inspect(&pem).map_err(invalid));
        has_names.and_then(|_| self.renew(hosts)).map_err(|error| self.failed(&error))
    }

    /// Creates a file, unless it exists.
    pub(super) fn add(&self, name: &str, text: &str) -> io::Result<()> {
        if self.path(name).try_exists()? { Ok(()) } else { self.write(name, text) }
    }

    pub(super) fn failed(&self, error: &io::Error) -> Fatal {
        let exit = if error.kind() == io::ErrorKind::InvalidData {
            ExitReason::Usage
        } else {
            ExitReason::DataUnwritable
        };
        let advice = "put the file back, or only for a new cluster, remove that directory to get new ones";
        Fatal::new(exit, format!("cannot set up the secrets in {}: {error}; {advice}", self.0.display()))
    }

    fn create_missing(&self) -> io::Result<()> {
        self.0.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        if !self.ca().try_exists()? {
            self.write_pair(
                "ca",
                &pki::create_ca("Holdfast CA", Timestamp::now(), CA_LIFETIME).map_err(invalid)?,
            )?;
        }
        for (name, encoding) in
            [("peer.key", STANDARD), ("gossip.key", STANDARD), ("admin.token", URL_SAFE_NO_PAD)]
        {
            self.add(name, &(encoding.encode(rand::random::<[u8; 32]>()) + "\n"))?;
        }
        Ok(())
    }

    fn renew(&self, hosts: &[String]) -> io::Result<bool> {
        let now = Timestamp::now();
        let mut names =
            BTreeSet::from_iter(NAMES.map(str::to_owned).into_iter().chain(hosts.iter().cloned()));
        // During a rotation, the first CA is the new one, whose key is in ca.key.
        let bundle = pki::inspect(&self.read("ca.crt")?).map_err(invalid)?.remove(0).pem;
        let is_usable = |pair| {
            let is_valid = |name: &String, at| pki::verify_node(&pair, &bundle, name, at).is_ok();
            names.iter().all(|name| is_valid(name, now) && is_valid(name, now + RENEW_BEFORE))
        };
        if self.read_pair("tls").is_ok_and(is_usable) {
            return Ok(false);
        }
        // The other hosts still need their names.
        let current = self.read("tls.crt").ok().and_then(|pem| pki::inspect(&pem).ok()?.into_iter().next());
        names.extend(current.into_iter().flat_map(|certificate| certificate.names));
        let spec = CertificateSpec::node(&Vec::from_iter(names), now, CERTIFICATE_LIFETIME);
        self.write_pair("tls", &pki::issue(&self.read_pair("ca")?, &spec).map_err(invalid)?)?;
        Ok(true)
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
        self.write(&format!("{stem}.key"), &pair.key)?;
        self.write(&format!("{stem}.crt"), &pair.certificate)
    }

    /// Replaces a file atomically, and keeps its mode and owner. Only the directory's owner can read a new one.
    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(&self.0)?;
        let old = self.path(name).metadata().ok();
        if let Some(old) = &old {
            file.as_file().set_permissions(old.permissions())?;
        }
        if rustix::process::geteuid().is_root() {
            let owner = old.map_or_else(|| self.0.metadata(), Ok)?;
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(self.path(name))?;
        Ok(())
    }
}

fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}
