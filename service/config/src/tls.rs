//! The access mode and the TLS settings of a node.

use std::path::Path;

use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::tls::{AccessMode, TlsFiles};

use crate::{ConfigError, NodeConfig, TlsArgs};

impl TlsArgs {
    /// Merges the flags with the file, and checks that they fit the mode. Without `--access`, any of them means `enforced`.
    pub(crate) fn resolve(
        self,
        file: Self,
        peer_key_file: Option<&Path>,
        admin_token_file: Option<&Path>,
    ) -> Result<(AccessMode, Option<TlsFiles>), ConfigError> {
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
        let given = list(&[("--client-ca-file", client_ca.is_some())], true);
        let default = if given.is_empty() { AccessMode::Open } else { AccessMode::Enforced };
        let mode = self.mode.or(file.mode).unwrap_or(default);
        if !mode.is_secure() {
            if given.is_empty() {
                return Ok((mode, None));
            }
            let why =
                format!("this mode has no TLS; set --access to permissive or enforced, or remove {given}");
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

impl NodeConfig {
    /// Checks that an open node may serve data of this mode.
    pub fn check_may_open(&self, of_data: AccessMode) -> Result<(), Fatal> {
        let to_open = match of_data {
            AccessMode::Enforced => {
                "start it once with those settings and --access permissive, and then with --access open"
            }
            AccessMode::Permissive if self.is_open_by_default => "give --access open",
            AccessMode::Permissive | AccessMode::Open => return Ok(()),
        };
        let reason = format!(
            "data directory {} is for a secured cluster, and this node would serve it to any client; start the node with its \
         security settings, or with new ones from `holdfast init`; to open the data on purpose, {to_open}",
            self.data_dir.display()
        );
        Err(Fatal::new(ExitReason::Usage, reason))
    }
}
