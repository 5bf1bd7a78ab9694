//! The flags of a standby.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use holdfast_api::client::{BuildError, Client, ClientBuilder, TlsOptions};

use crate::ConfigError;

/// The flags of a standby.
#[derive(Debug, Clone, Default, Args)]
pub struct StandbyArgs {
    /// Run as a standby of the cluster with these API URLs: follow its log, and serve only stale
    /// reads and watches. A standby opens no peer, gossip or ZooKeeper port until it takes over.
    /// A member of a cluster that this one has replaced becomes its standby [default: off]
    #[arg(long, env = "HOLDFAST_STANDBY_OF", value_name = "URL[,URL]", value_delimiter = ',')]
    standby_of: Option<Vec<String>>,
    /// File with the standby's token for that cluster, which needs the role backup to follow it,
    /// and the role admin to retire it in a switch
    #[arg(long, env = "HOLDFAST_STANDBY_TOKEN_FILE", value_name = "PATH")]
    standby_token_file: Option<PathBuf>,
    /// PEM file with the CAs that verify that cluster [default: the system's]
    #[arg(long, env = "HOLDFAST_STANDBY_CA_FILE", value_name = "PATH")]
    standby_ca_file: Option<PathBuf>,
    /// Name that the certificate of that cluster must have [default: the host of each URL]
    #[arg(long, env = "HOLDFAST_STANDBY_TLS_NAME", value_name = "NAME")]
    standby_tls_name: Option<String>,
    /// Follow a cluster that is encrypted at rest without an --encryption-key-file, and store its
    /// data unencrypted [default: false]
    #[arg(long, env = "HOLDFAST_STANDBY_PLAINTEXT", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    standby_plaintext: Option<bool>,
}

/// The settings of a standby.
#[derive(Debug, Clone)]
pub struct StandbyConfig {
    /// The API URLs of the primary. There is at least one.
    pub endpoints: Vec<String>,
    /// The credentials and TLS settings for them.
    pub client: ClientBuilder,
    /// Whether those have a token.
    pub has_token: bool,
    /// The file of the CAs in those settings.
    pub ca_file: Option<PathBuf>,
    /// The name that they expect in a certificate.
    pub tls_name: Option<String>,
    /// Whether it may store the data of an encrypted primary unencrypted.
    pub allows_plaintext: bool,
}

impl StandbyConfig {
    /// Returns a client for one endpoint. Its connection is new, so that a load balancer can choose another member.
    pub fn client_at(&self, endpoint: &str, timeout: Duration) -> Result<Client, BuildError> {
        self.client.clone().endpoints([endpoint]).deadline(timeout).build()
    }
}

impl StandbyArgs {
    /// Merges the flags with those of the file, and reads the credentials. Returns `None` for a member.
    pub(crate) fn resolve(self, file: Self) -> Result<Option<StandbyConfig>, ConfigError> {
        let token_file = self.standby_token_file.or(file.standby_token_file);
        let ca_file = self.standby_ca_file.or(file.standby_ca_file);
        let tls_name = self.standby_tls_name.or(file.standby_tls_name);
        let Some(endpoints) = self.standby_of.or(file.standby_of) else {
            // The node would wait to become a member, without any error.
            let files = [("standby-token-file", token_file), ("standby-ca-file", ca_file)];
            let given = files.into_iter().find_map(|(flag, path)| Some((flag, path?)));
            return given.map_or(Ok(None), |(flag, path)| {
                Err(ConfigError::invalid(flag, path.display(), "it needs --standby-of"))
            });
        };

        let mut client = Client::builder(endpoints.iter().map(|url| url.trim()));
        if let Some(path) = &token_file {
            let unusable =
                |error| ConfigError::invalid("standby-token-file", path.display(), format!("{error}"));
            client = client.token_file(path).map_err(unusable)?;
        }
        let mut tls = None;
        if let Some(path) = &ca_file {
            let unusable =
                |error| ConfigError::invalid("standby-ca-file", path.display(), format!("{error}"));
            tls = Some(TlsOptions::default().ca_file(path).map_err(unusable)?);
        }
        if let Some(name) = &tls_name {
            let unusable = |error| ConfigError::invalid("standby-tls-name", name, format!("{error}"));
            tls = Some(tls.unwrap_or_default().server_name(name).map_err(unusable)?);
        }
        if let Some(tls) = tls {
            client = client.tls(tls);
        }
        // The error has the URL at fault.
        let checked = client
            .clone()
            .build()
            .map_err(|error| ConfigError::invalid("standby-of", "URL", error.to_string()))?;
        Ok(Some(StandbyConfig {
            endpoints: checked.endpoints().map(str::to_owned).collect(),
            client,
            has_token: token_file.is_some(),
            ca_file,
            tls_name,
            allows_plaintext: self.standby_plaintext.or(file.standby_plaintext) == Some(true),
        }))
    }
}
