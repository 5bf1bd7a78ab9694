//! A common interface to the clients of Holdfast and etcd.

use anyhow::Result;
use bytes::Bytes;

use crate::etcd_client::{EtcdClient, EtcdWatch};
use crate::holdfast_client::{HoldfastClient, HoldfastWatch};

/// A lease outlives the measurement without being renewed.
const LEASE_SECONDS: u32 = 3_600;

/// One client on one connection.
#[derive(Debug)]
pub(super) enum BenchClient {
    Holdfast(Box<HoldfastClient>),
    Etcd(Box<EtcdClient>),
}

impl BenchClient {
    /// Writes a key.
    pub(super) async fn put(&mut self, key: &str, value: Bytes) -> Result<()> {
        match self {
            Self::Holdfast(client) => client.put(key, value).await,
            Self::Etcd(client) => client.put(key, value).await,
        }
    }

    /// Reads a key, linearizably.
    pub(super) async fn get(&mut self, key: &str) -> Result<Bytes> {
        match self {
            Self::Holdfast(client) => client.get(key).await,
            Self::Etcd(client) => client.get(key).await,
        }
    }

    /// Writes many keys in one transaction.
    pub(super) async fn put_all(&mut self, keys: &[String]) -> Result<()> {
        match self {
            Self::Holdfast(client) => client.put_all(keys).await,
            Self::Etcd(client) => client.put_all(keys).await,
        }
    }

    /// Opens a session (etcd: a lease) that owns the locks that the client acquires afterwards.
    pub(super) async fn open_session(&mut self, ttl_seconds: u32) -> Result<String> {
        match self {
            Self::Holdfast(client) => client.open_session(ttl_seconds).await,
            Self::Etcd(client) => client.open_session(ttl_seconds).await,
        }
    }

    /// Sends the requests of the system's client libraries from now on. Those of etcd keep one lease for all their locks.
    pub(super) async fn act_like_library(&mut self) -> Result<()> {
        match self {
            Self::Holdfast(client) => client.is_like_library = true,
            Self::Etcd(client) => drop(client.open_session(LEASE_SECONDS).await?),
        }
        Ok(())
    }

    /// Makes an existing session the owner of the locks that the client acquires afterwards.
    pub(super) fn use_session(&mut self, session: &str) -> Result<()> {
        match self {
            Self::Holdfast(client) => client.session = Some(session.to_owned()),
            Self::Etcd(client) => client.lease = Some(session.parse()?),
        }
        Ok(())
    }

    /// Renews a session.
    pub(super) async fn keep_alive(&mut self, session: &str) -> Result<()> {
        match self {
            Self::Holdfast(client) => client.keep_alive(session).await,
            Self::Etcd(client) => client.keep_alive(session).await,
        }
    }

    /// Acquires a lock, waiting until it is free. Returns the argument for [`Self::unlock`].
    pub(super) async fn lock(&mut self, name: &str) -> Result<Bytes> {
        match self {
            Self::Holdfast(client) => client.lock(name, None).await,
            Self::Etcd(client) => client.lock(name).await,
        }
    }

    /// Releases a lock.
    pub(super) async fn unlock(&mut self, held: &Bytes) -> Result<()> {
        match self {
            Self::Holdfast(client) => client.unlock(held).await,
            Self::Etcd(client) => client.unlock(held).await,
        }
    }

    /// Watches all keys with a prefix.
    pub(super) async fn watch(self, prefix: &str) -> Result<BenchWatch> {
        match self {
            Self::Holdfast(client) => client.watch(prefix).await.map(Box::new).map(BenchWatch::Holdfast),
            Self::Etcd(client) => client.watch(prefix).await.map(|watch| BenchWatch::Etcd(Box::new(watch))),
        }
    }
}

/// A stream of changes of either system.
#[derive(Debug)]
pub(super) enum BenchWatch {
    Holdfast(Box<HoldfastWatch>),
    Etcd(Box<EtcdWatch>),
}

impl BenchWatch {
    /// Waits for the next events, and calls `each` with the value of every key that was written.
    pub(super) async fn next(&mut self, each: &mut impl FnMut(&[u8])) -> Result<()> {
        match self {
            Self::Holdfast(watch) => watch.next(each).await,
            Self::Etcd(watch) => watch.next(each).await,
        }
    }
}
