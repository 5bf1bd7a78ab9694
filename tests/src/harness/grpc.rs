//! A gRPC client of the etcd API that uses one connection.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::{StreamExt as _, TryFutureExt as _, stream};
use http::uri::PathAndQuery;
use tokio::sync::mpsc;
use tonic::client::Grpc;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::harness::deadline::WAIT_MAX;
use crate::harness::server::{Access, Server};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A client. Clones share its connection, which is opened again when it fails.
#[derive(Debug, Clone)]
pub struct GrpcClient {
    grpc: Grpc<Channel>,
    metadata: MetadataMap,
}

/// A call with a stream in each direction.
#[derive(Debug)]
pub struct GrpcStream<Q, A> {
    requests: mpsc::UnboundedSender<Q>,
    responses: Streaming<A>,
}

fn in_time<T>(wait: impl Future<Output = T>) -> impl Future<Output = Result<T, Status>> {
    tokio::time::timeout(*WAIT_MAX, wait)
        .map_err(|_| Status::deadline_exceeded(format!("the test got no response within {:?}", *WAIT_MAX)))
}

impl GrpcClient {
    /// Returns a client of one server. It connects at its first call.
    pub fn new(server: Server) -> Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{}", server.address))?;
        let mut metadata = MetadataMap::new();
        if let Some(token) = &server.access.token {
            metadata.insert("token", token.parse()?);
        }
        let connector = tower::service_fn(move |_| {
            let server = server.clone();
            async move { server.connect().await }
        });
        let channel = endpoint.connect_timeout(CONNECT_TIMEOUT).connect_with_connector_lazy(connector);
        Ok(Self { grpc: Grpc::new(channel).max_decoding_message_size(usize::MAX), metadata })
    }

    /// Returns a client without TLS or a token.
    pub fn plain(address: SocketAddr) -> Result<Self> {
        Self::new(Access::default().to(address))
    }

    /// Makes every call fail, and every stream end, while the server has no leader.
    #[must_use]
    pub fn requiring_leader(mut self) -> Self {
        self.metadata.insert("hasleader", AsciiMetadataValue::from_static("true"));
        self
    }

    async fn prepare<T>(&self, message: T) -> Result<(Grpc<Channel>, Request<T>), Status> {
        let mut grpc = self.grpc.clone();
        let mut request = Request::new(message);
        *request.metadata_mut() = self.metadata.clone();
        in_time(grpc.ready()).await?.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok((grpc, request))
    }

    /// Sends one request, and returns its response.
    pub async fn call<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: prost::Message + Default + 'static,
        A: prost::Message + Default + 'static,
    {
        let (mut grpc, request) = self.prepare(request).await?;
        let response = grpc.unary(request, PathAndQuery::from_static(path), ProstCodec::<Q, A>::default());
        Ok(in_time(response).await??.into_inner())
    }

    /// Opens a stream with its first request, because etcd sends the response headers only with its first message.
    pub async fn stream<Q, A>(&self, path: &'static str, first: Q) -> Result<GrpcStream<Q, A>, Status>
    where
        Q: prost::Message + Default + 'static,
        A: prost::Message + Default + 'static,
    {
        let (requests, receiver) = mpsc::unbounded_channel();
        let later =
            stream::unfold(receiver, |mut receiver| async { Some((receiver.recv().await?, receiver)) });
        let (mut grpc, request) = self.prepare(stream::iter([first]).chain(later).boxed()).await?;
        let responses =
            grpc.streaming(request, PathAndQuery::from_static(path), ProstCodec::<Q, A>::default());
        Ok(GrpcStream { requests, responses: in_time(responses).await??.into_inner() })
    }

    /// Sends the only request of a call that has a stream of responses.
    pub async fn download<Q, A>(&self, path: &'static str, request: Q) -> Result<GrpcStream<Q, A>, Status>
    where
        Q: prost::Message + Default + 'static,
        A: prost::Message + Default + 'static,
    {
        let (requests, _) = mpsc::unbounded_channel();
        let (mut grpc, request) = self.prepare(request).await?;
        let responses =
            grpc.server_streaming(request, PathAndQuery::from_static(path), ProstCodec::<Q, A>::default());
        Ok(GrpcStream { requests, responses: in_time(responses).await??.into_inner() })
    }
}

impl<Q, A> GrpcStream<Q, A> {
    /// Sends a request. If the call has ended, [`Self::next`] reports that.
    pub fn send(&self, request: Q) {
        let _ = self.requests.send(request);
    }

    /// Returns the next response. Cancel safe.
    pub async fn next(&mut self) -> Result<A> {
        in_time(self.responses.message()).await??.context("the stream has ended")
    }
}
