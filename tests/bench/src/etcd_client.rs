//! A gRPC client of etcd that uses one connection.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures_util::stream;
use http::uri::PathAndQuery;
use tokio::sync::mpsc;
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

use crate::etcd_message::{
    AuthenticateResponse, EmptyMessage, GrantPermissionRequest, LeaseGrantRequest, LeaseGrantResponse,
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LockRequest, LockResponse, NamePair, Permission,
    PutRequest, RangeRequest, RangeResponse, RequestOp, StatusResponse, TxnRequest, UnlockRequest,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use crate::server::Server;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A client of etcd.
#[derive(Debug)]
pub(super) struct EtcdClient {
    grpc: Grpc<Channel>,
    token: Option<AsciiMetadataValue>,
    /// The lease that its locks belong to.
    lease: Option<i64>,
    keepalives: Option<KeepAlives>,
}

#[derive(Debug)]
struct KeepAlives {
    sender: mpsc::UnboundedSender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
}

impl EtcdClient {
    pub(super) fn new(server: Server) -> Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{}", server.address))?;
        let token = server.access.token.as_deref().map(str::parse).transpose()?;
        let connector = tower::service_fn(move |_| {
            let server = server.clone();
            async move { server.connect().await }
        });
        let channel = endpoint.connect_timeout(CONNECT_TIMEOUT).connect_with_connector_lazy(connector);
        Ok(Self { grpc: Grpc::new(channel), token, lease: None, keepalives: None })
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    async fn call<Q, A>(&mut self, path: &'static str, request: Q) -> Result<A>
    where
        Q: prost::Message + Default + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let request = self.request(request);
        self.grpc.ready().await?;
        let path = PathAndQuery::from_static(path);
        Ok(self.grpc.unary(request, path, ProstCodec::<Q, A>::default()).await?.into_inner())
    }

    async fn stream<Q, A>(
        &mut self,
        path: &'static str,
        sender: mpsc::UnboundedReceiver<Q>,
    ) -> Result<Streaming<A>>
    where
        Q: prost::Message + Default + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let requests = stream::unfold(sender, async |mut sender| Some((sender.recv().await?, sender)));
        let requests = self.request(requests);
        self.grpc.ready().await?;
        let path = PathAndQuery::from_static(path);
        Ok(self.grpc.streaming(requests, path, ProstCodec::<Q, A>::default()).await?.into_inner())
    }

    /// Creates the users `root` and `bench`, gives the second a role for all keys, and enables authentication.
    pub(super) async fn enable_authentication(&mut self, password: &str) -> Result<()> {
        for (path, first, second) in [
            ("/etcdserverpb.Auth/UserAdd", "root", password),
            ("/etcdserverpb.Auth/UserGrantRole", "root", "root"),
            ("/etcdserverpb.Auth/UserAdd", "bench", password),
            ("/etcdserverpb.Auth/RoleAdd", "bench", ""),
            ("/etcdserverpb.Auth/UserGrantRole", "bench", "bench"),
        ] {
            self.call::<_, EmptyMessage>(path, NamePair { first: first.into(), second: second.into() })
                .await?;
        }
        let all_keys = Permission { kind: Permission::READ_WRITE, key: vec![0], range_end: vec![0] };
        let grant = GrantPermissionRequest { role: "bench".into(), permission: Some(all_keys) };
        self.call::<_, EmptyMessage>("/etcdserverpb.Auth/RoleGrantPermission", grant).await?;
        self.call::<_, EmptyMessage>("/etcdserverpb.Auth/AuthEnable", EmptyMessage {}).await.map(drop)
    }

    /// Returns a token of a user, which every member accepts.
    pub(super) async fn authenticate(&mut self, user: &str, password: &str) -> Result<String> {
        let request = NamePair { first: user.into(), second: password.into() };
        Ok(self.call::<_, AuthenticateResponse>("/etcdserverpb.Auth/Authenticate", request).await?.token)
    }

    /// Returns whether the connected member is the leader.
    pub(super) async fn is_leader(&mut self) -> Result<bool> {
        let status: StatusResponse = self.call("/etcdserverpb.Maintenance/Status", EmptyMessage {}).await?;
        Ok(status.header.is_some_and(|header| header.member_id == status.leader))
    }

    pub(super) async fn put(&mut self, key: &str, value: Bytes) -> Result<()> {
        let request = PutRequest { key: key.to_owned().into(), value };
        self.call::<_, EmptyMessage>("/etcdserverpb.KV/Put", request).await.map(drop)
    }

    pub(super) async fn get(&mut self, key: &str) -> Result<Bytes> {
        let request = RangeRequest { key: key.to_owned().into() };
        let found: RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        Ok(found.kvs.into_iter().next().with_context(|| format!("no key {key}"))?.value)
    }

    pub(super) async fn put_all(&mut self, keys: &[String], value: &str) -> Result<()> {
        let value = Bytes::from(value.to_owned());
        let put = |key: &String| PutRequest { key: key.clone().into(), value: value.clone() };
        let success = keys.iter().map(|key| RequestOp { put: Some(put(key)) }).collect();
        self.call::<_, EmptyMessage>("/etcdserverpb.KV/Txn", TxnRequest { success }).await.map(drop)
    }

    pub(super) async fn open_session(&mut self, ttl_seconds: u32) -> Result<String> {
        let request = LeaseGrantRequest { ttl: ttl_seconds.into() };
        let granted: LeaseGrantResponse = self.call("/etcdserverpb.Lease/LeaseGrant", request).await?;
        self.lease = Some(granted.id);
        Ok(granted.id.to_string())
    }

    /// Renews a lease on the stream that this client keeps open for all its leases, as etcd's own client does.
    pub(super) async fn keep_alive(&mut self, lease: &str) -> Result<()> {
        let id = lease.parse()?;
        let stream = match &mut self.keepalives {
            Some(open) => open,
            None => {
                let (sender, receiver) = mpsc::unbounded_channel();
                // The server sends the response headers only with its first message.
                sender.send(LeaseKeepAliveRequest { id })?;
                let responses = self.stream("/etcdserverpb.Lease/LeaseKeepAlive", receiver).await?;
                let open = self.keepalives.insert(KeepAlives { sender, responses });
                return expect_renewed(&mut open.responses, id).await;
            }
        };
        stream.sender.send(LeaseKeepAliveRequest { id })?;
        expect_renewed(&mut stream.responses, id).await
    }

    pub(super) async fn lock(&mut self, name: &str) -> Result<Bytes> {
        let lease = self.lease.context("locking requires a lease")?;
        let request = LockRequest { name: name.to_owned().into(), lease };
        let held: LockResponse = self.call("/v3lockpb.Lock/Lock", request).await?;
        Ok(held.key)
    }

    pub(super) async fn unlock(&mut self, key: &Bytes) -> Result<()> {
        self.call::<_, EmptyMessage>("/v3lockpb.Lock/Unlock", UnlockRequest { key: key.clone() })
            .await
            .map(drop)
    }

    pub(super) async fn watch(mut self, prefix: &str) -> Result<EtcdWatch> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut range_end = prefix.as_bytes().to_vec();
        // The end of a prefix is the prefix with its last byte one higher.
        let last = range_end.last_mut().context("the prefix is empty")?;
        *last += 1;
        let create = WatchCreateRequest { key: prefix.to_owned().into(), range_end: range_end.into() };
        sender.send(WatchRequest { create: Some(create) })?;
        let mut responses = self.stream("/etcdserverpb.Watch/Watch", receiver).await?;
        let first: Option<WatchResponse> = responses.message().await?;
        ensure!(first.is_some_and(|first| first.created), "the watch was not created");
        Ok(EtcdWatch { responses, _sender: sender, _client: self })
    }
}

async fn expect_renewed(responses: &mut Streaming<LeaseKeepAliveResponse>, id: i64) -> Result<()> {
    let response = responses.message().await?.context("the stream of keepalives has ended")?;
    ensure!(response.id == id && 0 < response.ttl, "lease {id} was not renewed: {response:?}");
    Ok(())
}

/// A stream of changes.
#[derive(Debug)]
pub(super) struct EtcdWatch {
    responses: Streaming<WatchResponse>,
    _sender: mpsc::UnboundedSender<WatchRequest>,
    _client: EtcdClient,
}

impl EtcdWatch {
    /// Waits for the next events, and calls `each` with the value of every key that was written.
    pub(super) async fn next(&mut self, each: &mut impl FnMut(&[u8])) -> Result<()> {
        let response = self.responses.message().await?.context("the watch has ended")?;
        if response.canceled {
            bail!("the watch was cancelled");
        }
        response.events.iter().filter_map(|event| event.kv.as_ref()).for_each(|kv| each(&kv.value));
        Ok(())
    }
}
