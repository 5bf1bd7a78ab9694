//! The flags of the ZooKeeper API.

use std::net::SocketAddr;

use clap::Args;
use holdfast_core::NamespaceName;
use holdfast_core::limits::{ZOOKEEPER_FRAME_BYTES_DEFAULT, ZOOKEEPER_FRAME_BYTES_MAX};

use crate::etcd::within;
use crate::node::listen_address;
use crate::{ConfigError, EtcdConfig};

/// The flags of the ZooKeeper API.
#[derive(Debug, Clone, Default, Args)]
pub struct ZookeeperArgs {
    /// Listen address of the ZooKeeper API, by convention on port 2181 [default: off]
    #[arg(long, env = "HOLDFAST_ZOOKEEPER_LISTEN", value_name = "HOST:PORT")]
    zookeeper_listen: Option<String>,
    /// Namespace that holds the znodes and no other keys, the same on all nodes. It is created if
    /// necessary, and cannot be deleted afterwards [default: zookeeper]
    #[arg(long, env = "HOLDFAST_ZOOKEEPER_NAMESPACE", value_name = "NAME")]
    zookeeper_namespace: Option<String>,
    /// Largest ZooKeeper request in bytes, like jute.maxbuffer (1024 to 16777216)
    /// [default: 1048575]
    #[arg(long, env = "HOLDFAST_ZOOKEEPER_MAX_REQUEST_BYTES", value_name = "BYTES")]
    zookeeper_max_request_bytes: Option<usize>,
    /// In a secure mode, accept tokens as ZooKeeper passwords without TLS, and all four-letter words
    /// without a credential. Tokens and data then cross the network in plaintext [default: false]
    #[arg(long, env = "HOLDFAST_ZOOKEEPER_ALLOW_PLAINTEXT", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    zookeeper_allow_plaintext: Option<bool>,
}

/// The settings of the ZooKeeper API.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ZookeeperConfig {
    /// The listen address.
    pub addr: SocketAddr,
    /// The namespace of the tree.
    pub namespace: NamespaceName,
    /// The largest request.
    pub frame_bytes_max: usize,
    /// Whether a client may present a token without TLS.
    pub allows_plaintext: bool,
}

impl ZookeeperArgs {
    /// Returns the flags that set only the listen address, if there is one.
    #[must_use]
    pub fn listening_on(zookeeper_listen: Option<String>) -> Self {
        Self { zookeeper_listen, ..Self::default() }
    }

    /// Merges the flags with those of the file. Returns `None` if the API is off.
    pub(crate) fn resolve(
        self,
        file: Self,
        etcd: Option<&EtcdConfig>,
    ) -> Result<Option<ZookeeperConfig>, ConfigError> {
        let frame_bytes = self
            .zookeeper_max_request_bytes
            .or(file.zookeeper_max_request_bytes)
            .unwrap_or(ZOOKEEPER_FRAME_BYTES_DEFAULT);
        let frame_bytes_max =
            within("zookeeper-max-request-bytes", frame_bytes, 1_024..=ZOOKEEPER_FRAME_BYTES_MAX)?;
        let given = self.zookeeper_namespace.or(file.zookeeper_namespace);
        let name = given.as_deref().unwrap_or("zookeeper");
        let invalid = |why: &str| ConfigError::invalid("zookeeper-namespace", name, why);
        let Some(listen) = self.zookeeper_listen.or(file.zookeeper_listen) else {
            return if given.is_some() { Err(invalid("it needs --zookeeper-listen")) } else { Ok(None) };
        };
        let namespace = NamespaceName::new(name).map_err(|error| invalid(&error.to_string()))?;
        if namespace == NamespaceName::default_namespace()
            || etcd.is_some_and(|etcd| etcd.namespace == namespace)
        {
            return Err(invalid(
                "it can hold no other keys, so it must be neither `default` nor that of the etcd API",
            ));
        }
        Ok(Some(ZookeeperConfig {
            addr: listen_address("zookeeper-listen", &listen)?,
            namespace,
            frame_bytes_max,
            allows_plaintext: self.zookeeper_allow_plaintext.or(file.zookeeper_allow_plaintext) == Some(true),
        }))
    }
}
