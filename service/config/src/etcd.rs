//! The flags of the etcd API.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use clap::Args;
use holdfast_core::NamespaceName;
use holdfast_core::limits::{ETCD_WRITE_BYTES, ETCD_WRITE_BYTES_DEFAULT, TXN_OPS_MAX};
use holdfast_runtime::tls::AccessMode;

use crate::ConfigError;
use crate::node::{advertise, listen_address};

/// The longest URL: a scheme, a DNS name and a port.
const URL_BYTES_MAX: usize = 300;
/// The settings for the longest list of a transaction. One entry applies it.
const TXN_OPS: RangeInclusive<usize> = 1..=10_000;

/// The flags of the etcd API.
#[derive(Debug, Clone, Default, Args)]
pub struct EtcdArgs {
    /// Listen address of the etcd v3 API (gRPC and JSON gateway), by convention on port 2379
    /// [default: off]
    #[arg(long, env = "HOLDFAST_ETCD_LISTEN", value_name = "HOST:PORT")]
    etcd_listen: Option<String>,
    /// URL of this node in etcd's member list, to which some clients connect [default: the
    /// advertised host and the port of --etcd-listen]
    #[arg(long, env = "HOLDFAST_ETCD_ADVERTISE_URL", value_name = "URL")]
    etcd_advertise_url: Option<String>,
    /// Namespace that holds the keys of etcd clients, the same on all nodes. It must exist
    /// [default: default]
    #[arg(long, env = "HOLDFAST_ETCD_NAMESPACE", value_name = "NAME")]
    etcd_namespace: Option<String>,
    /// Most compares, or operations of one branch, in an etcd transaction (1 to 10000) [default: 128]
    #[arg(long, env = "HOLDFAST_ETCD_MAX_TXN_OPS", value_name = "N")]
    etcd_max_txn_ops: Option<usize>,
    /// Largest etcd request that writes, in bytes (1024 to 3145728) [default: 1572864, 1.5 MiB]
    #[arg(long, env = "HOLDFAST_ETCD_MAX_REQUEST_BYTES", value_name = "BYTES")]
    etcd_max_request_bytes: Option<usize>,
    /// Allow `etcdctl snapshot save` although the cluster encrypts its data. Such a snapshot is
    /// plaintext [default: false]
    #[arg(long, env = "HOLDFAST_ETCD_PLAINTEXT_SNAPSHOTS", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    etcd_plaintext_snapshots: Option<bool>,
}

/// The settings of the etcd API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdConfig {
    /// The listen address.
    pub addr: SocketAddr,
    /// The URL in the member list.
    pub url: String,
    /// The namespace of the keys.
    pub namespace: NamespaceName,
    /// The longest list of a transaction.
    pub txn_ops_max: usize,
    /// The largest request that writes.
    pub write_bytes_max: usize,
    /// Whether an encrypted cluster sends snapshots.
    pub allows_plaintext_snapshots: bool,
}

impl EtcdArgs {
    /// Returns the flags that set only the listen address, if there is one.
    #[must_use]
    pub fn listening_on(etcd_listen: Option<String>) -> Self {
        Self { etcd_listen, ..Self::default() }
    }

    /// Merges the flags with those of the file. Returns `None` if the API is off.
    pub(crate) fn resolve(
        self,
        file: Self,
        host: Option<&str>,
        mode: AccessMode,
    ) -> Result<Option<EtcdConfig>, ConfigError> {
        let url = self.etcd_advertise_url.or(file.etcd_advertise_url);
        let namespace = self.etcd_namespace.or(file.etcd_namespace);
        let txn_ops_max = within(
            "etcd-max-txn-ops",
            self.etcd_max_txn_ops.or(file.etcd_max_txn_ops).unwrap_or(TXN_OPS_MAX),
            TXN_OPS,
        )?;
        let write_bytes = self.etcd_max_request_bytes.or(file.etcd_max_request_bytes);
        let write_bytes_max = within(
            "etcd-max-request-bytes",
            write_bytes.unwrap_or(ETCD_WRITE_BYTES_DEFAULT),
            ETCD_WRITE_BYTES,
        )?;
        let Some(listen) = self.etcd_listen.or(file.etcd_listen) else {
            return match (url, namespace) {
                (Some(url), _) => {
                    Err(ConfigError::invalid("etcd-advertise-url", url, "it needs --etcd-listen"))
                }
                (_, Some(name)) => {
                    Err(ConfigError::invalid("etcd-namespace", name, "it needs --etcd-listen"))
                }
                (None, None) => Ok(None),
            };
        };
        let addr = listen_address("etcd-listen", &listen)?;
        let url = match url {
            Some(url) => checked_url(url)?,
            None => {
                let scheme = if mode.is_secure() { "https" } else { "http" };
                format!("{scheme}://{}", advertise("etcd-listen", host, addr)?)
            }
        };
        let namespace = match namespace {
            Some(name) => NamespaceName::new(&*name)
                .map_err(|error| ConfigError::invalid("etcd-namespace", name, error.to_string()))?,
            None => NamespaceName::default_namespace(),
        };
        let allows_plaintext_snapshots =
            self.etcd_plaintext_snapshots.or(file.etcd_plaintext_snapshots) == Some(true);
        Ok(Some(EtcdConfig {
            addr,
            url,
            namespace,
            txn_ops_max,
            write_bytes_max,
            allows_plaintext_snapshots,
        }))
    }
}

pub(crate) fn within(
    field: &'static str,
    value: usize,
    range: RangeInclusive<usize>,
) -> Result<usize, ConfigError> {
    if range.contains(&value) {
        return Ok(value);
    }
    Err(ConfigError::invalid(field, value, format!("it must be from {} to {}", range.start(), range.end())))
}

fn checked_url(url: String) -> Result<String, ConfigError> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || ".-_:[]".contains(c);
    let address = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let address = address.and_then(|address| address.trim_end_matches('/').rsplit_once(':'));
    let is_valid = |(host, port): (&str, &str)| {
        !host.is_empty() && host.chars().all(is_part) && port.parse::<u16>().is_ok()
    };
    if url.len() <= URL_BYTES_MAX && address.is_some_and(is_valid) {
        return Ok(url.trim_end_matches('/').to_owned());
    }
    Err(ConfigError::invalid("etcd-advertise-url", url, "it must be http://HOST:PORT or https://HOST:PORT"))
}

#[cfg(test)]
mod tests {
    use super::{AccessMode, EtcdArgs};

    fn url(listen: Option<&str>, url: Option<&str>, host: Option<&str>) -> Result<Option<String>, String> {
        let etcd_listen = listen.map(str::to_owned);
        let etcd_advertise_url = url.map(str::to_owned);
        let args = EtcdArgs { etcd_listen, etcd_advertise_url, ..EtcdArgs::default() };
        let config = args.resolve(EtcdArgs::default(), host, AccessMode::Enforced);
        config.map(|config| config.map(|config| config.url)).map_err(|error| error.to_string())
    }

    #[test]
    fn the_url_is_given_or_derived_and_needs_a_listener() {
        let any = Some("0.0.0.0:2379");
        assert_eq!(url(None, None, None), Ok(None));
        assert_eq!(url(any, None, Some("n1.example")), Ok(Some("https://n1.example:2379".to_owned())));
        assert_eq!(url(any, Some("http://[::1]:80/"), None), Ok(Some("http://[::1]:80".to_owned())));
        assert!(url(any, None, None).unwrap_err().contains("set --advertise-host"));
        assert!(url(None, Some("http://a:1"), None).unwrap_err().contains("needs --etcd-listen"));
        for bad in ["a:1", "http://a", "http://:1", "http://a:1/v3", "http://a:1,http://b:1"] {
            assert!(url(any, Some(bad), None).unwrap_err().contains("must be http://HOST:PORT"), "{bad}");
        }
    }
}
