//! The shapes of data with which a disk is filled. Each comes in numbered units, whose content follows from the number.

use std::net::SocketAddr;

use anyhow::{Result, bail, ensure};
use holdfast_tests::harness::Cluster;
use holdfast_zookeeper_wire::{Client as ZookeeperClient, Code, ConnectRequest, Op, Request};
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::SmallRng;
use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};

const VALUE_BYTES: usize = 900 << 10;
const KEY_BYTES: usize = 4_000;
const KEYS_PER_UNIT: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    LongKeys,
    LargeValues,
    /// A value that is overwritten at once, and stays in the history.
    Churn,
    /// A session with labels, and its lock.
    Locks,
    Znodes,
    Releases,
}

/// The disks have refused a request.
#[derive(Debug, thiserror::Error)]
#[error("no space")]
pub(super) struct NoSpace;

/// Returns text that no compression shrinks.
fn text(number: u64, bytes: usize) -> String {
    static NOISE: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
        Alphanumeric.sample_string(&mut SmallRng::seed_from_u64(1), 4 * VALUE_BYTES)
    });
    let start = usize::try_from(number * 104_729).unwrap_or(0) % (3 * VALUE_BYTES);
    NOISE[start..][..bytes].to_owned()
}

fn long_keys(number: u64) -> Vec<String> {
    let text = text(number, KEY_BYTES * KEYS_PER_UNIT);
    (0..KEYS_PER_UNIT).map(|at| format!("{}-{number}", &text[at * KEY_BYTES..][..KEY_BYTES])).collect()
}

/// Sends a request, and returns the body. A repeated request may get the status `repeated`.
async fn send(request: RequestBuilder, repeated: Option<StatusCode>) -> Result<String> {
    let response = request.send().await?;
    let status = response.status();
    let body = response.text().await?;
    ensure!(status != StatusCode::INSUFFICIENT_STORAGE, NoSpace);
    ensure!(status.is_success() || Some(status) == repeated, "{status}: {body:.300}");
    Ok(body)
}

async fn change_znode(address: SocketAddr, request: Request, repeated: Code) -> Result<()> {
    let mut client = ZookeeperClient::connect(address, ConnectRequest::new(4_000)).await?;
    match client.call(request).await?.error {
        Code::QUOTA_EXCEEDED => bail!(NoSpace),
        code => ensure!(code == Code::OK || code == repeated, "{code:?}"),
    }
    Ok(())
}

/// The requests of one shape to one node. Each can be repeated.
#[derive(Clone, Copy)]
pub(super) struct Units<'a> {
    pub(super) shape: Shape,
    pub(super) cluster: &'a Cluster,
    pub(super) node: usize,
}

impl Units<'_> {
    fn request(self, method: Method, path: &str) -> RequestBuilder {
        let base = if path.starts_with('/') { "/v1" } else { "/v1/namespaces/default/" };
        self.cluster
            .http()
            .request(method, format!("{}{base}{path}", self.cluster.nodes()[self.node].api_url()))
    }

    pub(super) async fn set_retention(self, bytes: u64) -> Result<()> {
        let url = self.cluster.nodes()[self.node].api_url() + &holdfast_api::path::retention(None);
        send(self.cluster.http().post(url).json(&json!({ "bytes": bytes })), None).await.map(drop)
    }

    pub(super) async fn write(self, number: u64) -> Result<()> {
        let put = |value: String| {
            send(self.request(Method::PUT, &format!("config/{number}/key")).body(value), None)
        };
        match self.shape {
            Shape::LongKeys => {
                let puts: Vec<_> =
                    long_keys(number).iter().map(|key| json!({ "key": key, "value": "x" })).collect();
                send(self.request(Method::POST, "batch?any_key=true").json(&json!({ "put": puts })), None)
                    .await?
            }
            Shape::LargeValues => put(text(number, VALUE_BYTES)).await?,
            Shape::Churn => {
                put(text(number, VALUE_BYTES)).await?;
                put(text(number, 9)).await?
            }
            Shape::Locks => {
                let text = text(number, 32 * 256);
                let labels = Value::from_iter((0..32).map(|at| (format!("l{at}"), &text[at * 256..][..256])));
                let session = json!({ "ttl_ms": 3_600_000, "labels": labels });
                send(self.request(Method::PUT, &format!("/sessions/s{number}")).json(&session), None).await?;
                let claim = self.request(Method::PUT, &format!("locks/l{number}/claims/c"));
                send(claim.json(&json!({ "session": format!("s{number}") })), None).await?
            }
            Shape::Znodes => {
                let create = Request::create(format!("/{number}"), text(number, VALUE_BYTES), 0);
                return change_znode(
                    self.cluster.nodes()[self.node].zookeeper_address(),
                    create,
                    Code::NODE_EXISTS,
                )
                .await;
            }
            Shape::Releases => {
                put(text(number, VALUE_BYTES)).await?;
                let release = json!({ "prefixes": [format!("{number}/")], "name": "first" });
                send(
                    self.request(Method::POST, "releases").json(&release),
                    Some(StatusCode::PRECONDITION_FAILED),
                )
                .await?
            }
        };
        Ok(())
    }

    /// Checks that this node's own state has a unit.
    pub(super) async fn check(self, number: u64) -> Result<()> {
        let (path, expected) = match self.shape {
            Shape::LongKeys => (format!("config/{}?any_key=true&", long_keys(number)[7]), "x".to_owned()),
            Shape::LargeValues | Shape::Releases => {
                (format!("config/{number}/key?"), text(number, VALUE_BYTES))
            }
            Shape::Churn => (format!("config/{number}/key?"), text(number, 9)),
            Shape::Locks => (format!("locks/l{number}?"), format!("\"s{number}\"")),
            Shape::Znodes => {
                (format!("/namespaces/zookeeper/config/%2F{number}?any_key=true&"), text(number, VALUE_BYTES))
            }
        };
        let found = send(self.request(Method::GET, &format!("{path}consistency=stale")), None).await?;
        ensure!(found == expected || found.contains(&expected), "unit {number} is {found:.200}");
        if self.shape == Shape::Releases {
            send(self.request(Method::GET, &format!("release?name=first&prefix={number}/")), None).await?;
        }
        Ok(())
    }

    pub(super) async fn delete(self, number: u64) -> Result<()> {
        let delete = |path: String| send(self.request(Method::DELETE, &path), Some(StatusCode::NOT_FOUND));
        match self.shape {
            Shape::LongKeys => {
                let batch = json!({ "delete": long_keys(number) });
                send(self.request(Method::POST, "batch?any_key=true").json(&batch), None).await?
            }
            Shape::LargeValues | Shape::Churn => delete(format!("config/{number}/key")).await?,
            Shape::Locks => delete(format!("/sessions/s{number}")).await?,
            Shape::Znodes => {
                let request = Request::new(Op::Delete, format!("/{number}"));
                return change_znode(
                    self.cluster.nodes()[self.node].zookeeper_address(),
                    request,
                    Code::NO_NODE,
                )
                .await;
            }
            Shape::Releases => {
                delete(format!("release?name=*&prefix={number}/")).await?;
                delete(format!("config/{number}/key")).await?
            }
        };
        Ok(())
    }
}
