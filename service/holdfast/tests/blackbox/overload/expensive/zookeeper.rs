//! The most expensive request of every operation of the ZooKeeper port.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use holdfast_tests::harness::{Cluster, Server, soak};
use holdfast_zookeeper_wire::{Acl, Client, Code, ConnectRequest, Identity, Op, Request, flags};
use serde_json::json;
use tokio::task::JoinSet;

use super::{Expensive, Response, Role};
use crate::access::routes::Api;

const LARGEST: usize = crate::zookeeper::LARGEST_FRAME - 10_000;

pub(super) fn server(cluster: &Cluster, node: usize, role: Role) -> Result<Server> {
    crate::zookeeper::access::server(cluster, node, [None, Some("reader"), Some("writer")][role as usize])
}

/// Sends a request on a new session. Every copy but the first sends it several times, and reads no response.
pub(super) async fn send(server: &Server, request: &Request, copy: usize) -> Result<Response> {
    let mut client =
        Client::handshake(server.connect().await?.into_inner(), ConnectRequest::new(10_000)).await?;
    for _ in 0..if copy == 0 { 1 } else { 3 } {
        client.send(std::slice::from_ref(request)).await?;
    }
    let code = if copy == 0 { client.receive().await?.error() } else { Code::OK };
    // Other copies have to wait for theirs, or the round would end before the work has begun.
    if copy != 0 {
        tokio::io::AsyncReadExt::read_u8(&mut client.stream).await?;
    }
    Ok(Response {
        status: if code == Code::OK { 200 } else { 400 },
        error: format!("{code:?}"),
        _unread: Box::new(client),
    })
}

/// Keeps connections open that never authenticate, and replaces those that the node closes, until the result is dropped.
pub(super) fn anonymous_clients(cluster: &Cluster) -> Result<JoinSet<()>> {
    let mut anonymous_clients = JoinSet::new();
    for number in 0..soak::amount(30, 600) {
        let server = server(cluster, number % 3, Role::Anonymous)?;
        anonymous_clients.spawn(async move {
            let mut pace = tokio::time::interval(Duration::from_secs(5));
            loop {
                pace.tick().await;
                // It always ends with an error.
                drop(loiter(&server, number / 3).await);
            }
        });
    }
    Ok(anonymous_clients)
}

async fn loiter(server: &Server, kind: usize) -> Result<()> {
    let mut client =
        Client::handshake(server.connect().await?.into_inner(), ConnectRequest::new(i32::MAX)).await?;
    match kind % 3 {
        0 => client.send(&vec![Request::digest(format!("user:{}", "x".repeat(16_000))); 4]).await?,
        // A frame that never ends.
        1 => tokio::io::AsyncWriteExt::write_u32(&mut client.stream, 17_000).await?,
        _ => {}
    }
    client.event().await?;
    Ok(())
}

pub(super) async fn requests(cluster: &Cluster, admin: &Api) -> Result<Vec<Expensive>> {
    cluster.wait_zookeeper().await?;
    cluster.bind("cn:reader", "viewer", Some("zookeeper")).await?;
    cluster.bind("cn:writer", "owner", Some("zookeeper")).await?;
    let quota = json!({ "account": "cn:writer", "namespace": "zookeeper", "write_bytes_per_second": 16 << 20, "keys": 1 << 30, "bytes": 1 << 30 });
    admin.put("/v1/access/quotas/tree", &quota).await?.expect(200)?;
    let large = || vec![1; LARGEST];
    let deep = "/a".repeat(2_000);
    let acl =
        (0..31).map(|permissions| Acl { permissions, identity: Identity::new("holdfast", &"i".repeat(512)) });
    let acl: Vec<_> = acl.chain(Acl::world(Acl::ALL)).collect();
    let creates = |parent: &str, mode| {
        Request::multi(vec![
            Request::create(format!("{parent}/{}", "n".repeat(300)), "", mode);
            soak::amount(1_000, 10_000)
        ])
    };
    let stored = [
        Request::create("/large", large(), 0),
        Request::create("/many", "", 0),
        creates("/many", flags::SEQUENTIAL),
    ];
    for request in stored {
        anyhow::ensure!(send(&server(cluster, 0, Role::Writer)?, &request, 0).await?.status == 200);
    }
    let of = |op| {
        Some(match op {
            Op::Create => (
                Role::Writer,
                Request {
                    acl: acl.clone(),
                    ..Request::create("/c", large().split_off(20_000), flags::EPHEMERAL | flags::SEQUENTIAL)
                },
            ),
            Op::SetData => (Role::Writer, Request::set("/large", large())),
            Op::SetAcl => (Role::Writer, Request { acl: acl.clone(), ..Request::new(op, "/large") }),
            Op::Multi => (Role::Writer, creates("", flags::EPHEMERAL | flags::SEQUENTIAL)),
            Op::MultiRead => {
                (Role::Reader, Request { op, ..Request::multi(vec![Request::new(Op::GetData, "/large"); 2]) })
            }
            Op::GetChildren2 | Op::GetAllChildrenNumber => (Role::Reader, Request::watching(op, "/many")),
            Op::Sync => (Role::Reader, Request::new(op, "/".repeat(LARGEST))),
            Op::AddWatch => (Role::Reader, Request { mode: 1, ..Request::new(op, &deep) }),
            Op::Exists => (Role::Reader, Request::watching(op, "/large")),
            Op::Auth => (Role::Reader, Request::digest([b"u:".to_vec(), large()].concat())),
            Op::SetWatches2 => {
                let exist_watches =
                    (0..soak::amount(20_000, 350_000)).map(|at| format!("/{at:042}")).collect();
                (Role::Reader, Request { exist_watches, ..Request::new(op, "") })
            }
            // Each of these does a part of the work of one above. Expiry ends the sessions.
            Op::Create2
            | Op::CreateContainer
            | Op::Delete
            | Op::GetData
            | Op::GetAcl
            | Op::GetChildren
            | Op::GetEphemerals
            | Op::SetWatches
            | Op::CheckWatches
            | Op::RemoveWatches
            | Op::CloseSession
            | Op::Ping
            | Op::WhoAmI
            | Op::CreateTtl
            | Op::Check
            | Op::Reconfig
            | Op::Sasl
            | Op::Error => return None,
        })
    };
    let all = (-11..=107).filter_map(Op::from_repr).filter_map(of);
    Ok(all
        .map(|(role, request)| Expensive {
            name: <&str>::from(request.op).to_owned(),
            role: Some(role),
            request: super::Request::Zookeeper(Arc::new(request)),
        })
        .collect())
}
