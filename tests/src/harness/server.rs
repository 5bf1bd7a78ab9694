//! The address of one node, and the way to it: plain, or TLS with a token.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result};

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::harness::deadline::WAIT_MAX;
use crate::harness::security::Security;

/// A connection to a node.
pub type Transport = TokioIo<Either<TcpStream, Box<TlsStream<TcpStream>>>>;

/// One node, as a client sees it.
#[derive(Clone, Debug)]
pub struct Server {
    pub address: SocketAddr,
    pub access: Access,
}

/// What a client needs besides the address. The default is that of an open cluster.
#[derive(Clone, Debug, Default)]
pub struct Access {
    tls: Option<Arc<ClientConfig>>,
    pub token: Option<String>,
}

impl Access {
    /// Returns the access to nodes that serve the certificate of `security` with an application protocol.
    pub fn tls(security: &Security, protocol: &str) -> Result<Self> {
        Ok(Self::with_config(security.tls()?.rustls_config(), protocol))
    }

    /// Like [`Self::tls`] with any configuration, such as one with a client certificate.
    pub fn with_config(mut config: ClientConfig, protocol: &str) -> Self {
        config.alpn_protocols = if protocol.is_empty() { Vec::new() } else { vec![protocol.into()] };
        Self { tls: Some(Arc::new(config)), token: None }
    }

    pub fn with_token(&self, token: String) -> Self {
        Self { tls: self.tls.clone(), token: Some(token) }
    }

    pub fn to(&self, address: SocketAddr) -> Server {
        Server { address, access: self.clone() }
    }
}

impl Server {
    pub async fn connect(&self) -> Result<Transport> {
        let address = self.address;
        let stream = TcpStream::connect(address).await.with_context(|| format!("connect to {address}"))?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.access.tls else { return Ok(TokioIo::new(Either::Left(stream))) };
        let handshake = TlsConnector::from(Arc::clone(tls)).connect(Security::TLS_NAME.try_into()?, stream);
        Ok(TokioIo::new(Either::Right(Box::new(
            tokio::time::timeout(*WAIT_MAX, Box::pin(handshake)).await??,
        ))))
    }
}
