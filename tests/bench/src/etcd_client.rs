//! The calls of the benchmark on the etcd API.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use holdfast_etcd_wire::{
    AuthenticateResponse, CampaignRequest, Empty, LeaseGrantRequest, LeaseId, LeaseResponse, LockResponse,
    PutRequest, RangeRequest, RangeResponse, RequestOp, StatusResponse, TxnRequest, UnlockRequest,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use holdfast_tests::harness::{GrpcClient, GrpcStream, Server};

use crate::etcd_message::{GrantPermissionRequest, NamePair, Permission};

/// A client that uses one connection.
#[derive(Debug)]
pub(super) struct EtcdClient {
    grpc: GrpcClient,
    /// The lease that its locks belong to.
    pub(super) lease: Option<i64>,
    keepalives: Option<GrpcStream<LeaseId, LeaseResponse>>,
}

impl EtcdClient {
    pub(super) fn new(server: Server) -> Result<Self> {
        Ok(Self { grpc: GrpcClient::new(server)?, lease: None, keepalives: None })
    }

    async fn call<Q, A>(&self, path: &'static str, request: Q) -> Result<A>
    where
        Q: prost::Message + Default + 'static,
        A: prost::Message + Default + 'static,
    {
        Ok(self.grpc.call(path, request).await?)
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
            self.call::<_, Empty>(path, NamePair { first: first.into(), second: second.into() }).await?;
        }
        let all_keys = Permission { kind: Permission::READ_WRITE, key: vec![0], range_end: vec![0] };
        let grant = GrantPermissionRequest { role: "bench".into(), permission: Some(all_keys) };
        self.call::<_, Empty>("/etcdserverpb.Auth/RoleGrantPermission", grant).await?;
        self.call::<_, Empty>("/etcdserverpb.Auth/AuthEnable", Empty {}).await.map(drop)
    }

    /// Returns a token of a user, which every member accepts.
    pub(super) async fn authenticate(&mut self, user: &str, password: &str) -> Result<String> {
        let request = NamePair { first: user.into(), second: password.into() };
        Ok(self.call::<_, AuthenticateResponse>("/etcdserverpb.Auth/Authenticate", request).await?.token)
    }

    /// Returns whether the connected member is the leader.
    pub(super) async fn is_leader(&mut self) -> Result<bool> {
        let status: StatusResponse = self.call("/etcdserverpb.Maintenance/Status", Empty {}).await?;
        Ok(status.header.is_some_and(|header| header.member_id == status.leader))
    }

    pub(super) async fn put(&mut self, key: &str, value: Bytes) -> Result<()> {
        let request = PutRequest { key: key.to_owned().into(), value, ..PutRequest::default() };
        self.call::<_, Empty>("/etcdserverpb.KV/Put", request).await.map(drop)
    }

    pub(super) async fn get(&mut self, key: &str) -> Result<Bytes> {
        let request = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        let found: RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        Ok(found.kvs.into_iter().next().with_context(|| format!("no key {key}"))?.value)
    }

    pub(super) async fn put_all(&mut self, keys: &[String]) -> Result<()> {
        let put = |key: &String| PutRequest {
            key: key.clone().into(),
            value: crate::scenario::value().into(),
            ..PutRequest::default()
        };
        let success = keys
            .iter()
            .map(|key| RequestOp { request_put: Some(put(key)), ..RequestOp::default() })
            .collect();
        self.call::<_, Empty>("/etcdserverpb.KV/Txn", TxnRequest { success, ..TxnRequest::default() })
            .await
            .map(drop)
    }

    pub(super) async fn open_session(&mut self, ttl_seconds: u32) -> Result<String> {
        let request = LeaseGrantRequest { ttl: ttl_seconds.into(), id: 0 };
        let granted: LeaseResponse = self.call("/etcdserverpb.Lease/LeaseGrant", request).await?;
        self.lease = Some(granted.id);
        Ok(granted.id.to_string())
    }

    /// Renews a lease on the stream that this client keeps open for all its leases, as etcd's own client does.
    pub(super) async fn keep_alive(&mut self, lease: &str) -> Result<()> {
        let id = lease.parse()?;
        let stream = match &mut self.keepalives {
            Some(open) => {
                open.send(LeaseId { id });
                open
            }
            None => self
                .keepalives
                .insert(self.grpc.stream("/etcdserverpb.Lease/LeaseKeepAlive", LeaseId { id }).await?),
        };
        let response = stream.next().await?;
        ensure!(response.id == id && response.ttl > 0, "lease {id} was not renewed: {response:?}");
        Ok(())
    }

    pub(super) async fn lock(&mut self, name: &str) -> Result<Bytes> {
        let lease = self.lease.context("locking requires a lease")?;
        let request = CampaignRequest { name: name.to_owned().into(), lease, value: Bytes::new() };
        let held: LockResponse = self.call("/v3lockpb.Lock/Lock", request).await?;
        Ok(held.key)
    }

    pub(super) async fn unlock(&mut self, key: &Bytes) -> Result<()> {
        self.call::<_, Empty>("/v3lockpb.Lock/Unlock", UnlockRequest { key: key.clone() }).await.map(drop)
    }

    pub(super) async fn watch(self, prefix: &str) -> Result<EtcdWatch> {
        let mut range_end = prefix.as_bytes().to_vec();
        // The end of a prefix is the prefix with its last byte one higher.
        let last = range_end.last_mut().context("the prefix is empty")?;
        *last += 1;
        let key = prefix.to_owned().into();
        let range_end = range_end.into();
        let create_request = Some(WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() });
        let request = WatchRequest { create_request, ..WatchRequest::default() };
        let mut watch = EtcdWatch(self.grpc.stream("/etcdserverpb.Watch/Watch", request).await?);
        ensure!(watch.0.next().await?.created, "the watch was not created");
        Ok(watch)
    }
}

/// A stream of changes.
#[derive(Debug)]
pub(super) struct EtcdWatch(GrpcStream<WatchRequest, WatchResponse>);

impl EtcdWatch {
    /// Waits for the next events, and calls `each` with the value of every key that was written.
    pub(super) async fn next(&mut self, each: &mut impl FnMut(&[u8])) -> Result<()> {
        let response = self.0.next().await?;
        if response.canceled {
            bail!("the watch was cancelled");
        }
        response.events.iter().filter_map(|event| event.kv.as_ref()).for_each(|kv| each(&kv.value));
        Ok(())
    }
}
