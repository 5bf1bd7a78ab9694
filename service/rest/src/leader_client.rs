//! The HTTP client for requests to the leader.
//!
//! It sends the path and query byte for byte. A client that takes URLs would normalize them: `\` becomes `/`,
//! `..` removes a segment, and the leader would act on another key than the one in the request.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::App;
use crate::dispatch::Leader;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The idle time before a TCP keepalive, and the time that sent data may stay unacknowledged.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);

/// A pool of connections to other nodes.
pub struct LeaderClient(Client<HttpConnector, Full<Bytes>>);

/// The reason why a request has no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SendError {
    /// No byte was sent.
    NotSent,
    /// The leader may have received the request.
    NoResponse,
}

impl Default for LeaderClient {
    fn default() -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_keepalive(Some(TCP_TIMEOUT));
        connector.set_keepalive_interval(Some(TCP_TIMEOUT));
        connector.set_tcp_user_timeout(Some(TCP_TIMEOUT));
        Self(Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector))
    }
}

impl LeaderClient {
    async fn send(&self, address: &str, request: Request<Bytes>) -> Result<Response<Incoming>, SendError> {
        let target = request.uri().path_and_query().ok_or(SendError::NotSent)?.clone();
        let uri = Uri::builder().scheme("http").authority(address).path_and_query(target).build();
        let mut request = request.map(Full::new);
        *request.uri_mut() = uri.map_err(|_| SendError::NotSent)?;
        let response = self.0.request(request).await;
        response.map_err(|error| if error.is_connect() { SendError::NotSent } else { SendError::NoResponse })
    }
}

impl App {
    /// Sends a request to the leader: first to the address where gossip last heard it, then by its name.
    pub(super) async fn send_to(
        &self,
        leader: &Leader,
        request: Request<Bytes>,
    ) -> Result<Response<Incoming>, SendError> {
        let heard_at = self.address_book.borrow().find(leader.node, &leader.api);
        if let Some(heard_at) = heard_at {
            match self.forward.send(&heard_at.to_string(), request.clone()).await {
                Err(SendError::NotSent) => {}
                sent => return sent,
            }
        }
        self.forward.send(&leader.api, request).await
    }
}
