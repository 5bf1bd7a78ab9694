//! The access mode and the TLS settings of a node.

use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_runtime::tls::{AccessMode, TlsFiles};

use crate::config::ConfigError;

/// The flags.
#[derive(Debug, Clone, Default, Args)]
pub struct TlsArgs {
    /// Access mode. `permissive` and `enforced` require --tls-cert-file, --tls-key-file,
    /// --tls-ca-file, --tls-name, --peer-key-file and --admin-token-file. To move a running cluster
    /// between `open` and `enforced`, restart all nodes as `permissive` first [default: open]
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

impl TlsArgs {
    /// Merges the flags with the file, and checks that they fit the mode.
    ///
    /// # Errors
    /// [`ConfigError`] names all flags that are missing, or that the mode does not allow.
    pub(super) fn resolve(
        self,
        file: Self,
        peer_key_file: Option<&Path>,
        admin_token_file: Option<&Path>,
    ) -> Result<(AccessMode, Option<TlsFiles>), ConfigError> {
        let mode = self.mode.or(file.mode).unwrap_or_default();
        let certificate = self.tls_cert_file.or(file.tls_cert_file);
        let key = self.tls_key_file.or(file.tls_key_file);
        let ca = self.tls_ca_file.or(file.tls_ca_file);
        let name = self.tls_name.or(file.tls_name);
        let client_ca = self.client_ca_file.or(file.client_ca_file);
        let tls_flags = [
            ("--tls-cert-file", certificate.is_some()),
            ("--tls-key-file", key.is_some()),
            ("--tls-ca-file", ca.is_some()),
            ("--tls-name", name.is_some()),
        ];
        let list = |more: &[(&'static str, bool)], is_set: bool| {
            let flags = tls_flags.iter().chain(more).filter(|flag| flag.1 == is_set);
            flags.map(|flag| flag.0).collect::<Vec<_>>().join(", ")
        };
        if !mode.is_secure() {
            let unused = list(&[("--client-ca-file", client_ca.is_some())], true);
            if unused.is_empty() {
                return Ok((mode, None));
            }
            let why =
                format!("this mode has no TLS; set --access to permissive or enforced, or remove {unused}");
            return Err(ConfigError::invalid("access", mode, why));
        }
        let secrets = [
            ("--peer-key-file", peer_key_file.is_some()),
            ("--admin-token-file", admin_token_file.is_some()),
        ];
        let missing = list(&secrets, false);
        match (certificate, key, ca, name) {
            (Some(certificate), Some(key), Some(ca), Some(name)) if missing.is_empty() => {
                Ok((mode, Some(TlsFiles { certificate, key, ca, name, client_ca })))
            }
            _ => Err(ConfigError::invalid("access", mode, format!("this mode requires {missing}"))),
        }
    }
}
