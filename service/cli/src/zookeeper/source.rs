//! The connection to the source of an import.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use holdfast_api::client::{SetupError, TlsOptions};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_zookeeper_wire::ConnectRequest;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_util::either::Either;

pub(super) type Client = holdfast_zookeeper_wire::Client<Either<TcpStream, Box<TlsStream<TcpStream>>>>;

/// The flags for a source with TLS. Each of them turns it on.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(super) struct SourceTls {
    /// Connect to the source with TLS. The other --source flags imply this
    #[arg(long)]
    source_tls: bool,
    /// PEM file with the CAs of the source [default: those of the system]
    #[arg(long, value_name = "FILE")]
    source_ca_file: Option<PathBuf>,
    /// PEM file with a client certificate for the source
    #[arg(long, value_name = "FILE", requires = "source_key_file")]
    source_cert_file: Option<PathBuf>,
    /// PEM file with its private key
    #[arg(long, value_name = "FILE", requires = "source_cert_file")]
    source_key_file: Option<PathBuf>,
    /// Name that the source's certificate must have [default: HOST]
    #[arg(long, value_name = "NAME")]
    source_tls_name: Option<String>,
}

impl SourceTls {
    fn options(&self) -> Result<TlsOptions, SetupError> {
        let mut options = TlsOptions::default();
        if let Some(path) = &self.source_ca_file {
            options = options.ca_file(path)?;
        }
        if let (Some(certificate), Some(key)) = (&self.source_cert_file, &self.source_key_file) {
            options = options.identity_files(certificate, key)?;
        }
        Ok(options)
    }

    /// Reads the files, and returns the future that opens a session.
    pub(super) fn connect(
        &self,
        address: &str,
        request: ConnectRequest,
    ) -> Result<impl Future<Output = io::Result<Client>>, Fatal> {
        let usage =
            |why: String| Fatal::new(ExitReason::Usage, format!("cannot use TLS with the source: {why}"));
        let mut tls = None;
        if *self != Self::default() {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
            let name = self.source_tls_name.as_deref().unwrap_or(host);
            let name =
                ServerName::try_from(name.to_owned()).map_err(|error| usage(format!("{name:?}: {error}")))?;
            let config = self.options().map_err(|error| usage(error.to_string()))?.rustls_config();
            tls = Some((TlsConnector::from(Arc::new(config)), name));
        }
        let hint = match (&tls, &self.source_cert_file) {
            (None, _) => "; if this port has TLS, add --source-ca-file",
            (Some(_), None) => "; if it requires a client certificate, add --source-cert-file",
            (Some(_), Some(_)) => "",
        };
        Ok(async move {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            let stream = match tls {
                Some((connector, name)) => Either::Right(Box::new(connector.connect(name, socket).await?)),
                None => Either::Left(socket),
            };
            Client::handshake(stream, request)
                .await
                .map_err(|error| io::Error::other(format!("{error}{hint}")))
        })
    }
}
