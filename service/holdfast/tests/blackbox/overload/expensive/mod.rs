//! Every route, console page and etcd call gets its most expensive request within the limits, from 50 clients at once that do not
//! read the responses. No node may exceed the operator's default memory limit or hold an election, and another tenant
//! keeps its lock.
//!
//! The short form checks that the tables are complete, and sends a sample of them: 50 copies in the role that may make the
//! request and one in each other role. The long form sends everything, has more data, and waits longer.

mod etcd;
mod rest;
mod zookeeper;

use std::any::Any;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use holdfast_tests::harness::{
    AccessMode, Binary, Cluster, PeakMemory, Polled, Security, poll, raise_open_files, soak,
};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::Method;
use serde_json::json;
use tokio::task::JoinSet;

use crate::access::routes::Api;

const COPIES: usize = 50;
const MEMORY_MIB_MAX: u64 = 1_024;
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Has no credential.
    Anonymous,
    /// May read the namespace.
    Reader,
    /// Owns the namespace.
    Writer,
}

/// The most expensive request of one route or call.
struct Expensive {
    name: String,
    /// The least role that may make it. `None` if it needs an administrator, and so is denied.
    role: Option<Role>,
    request: Request,
}

#[derive(Clone)]
enum Request {
    Http(HttpRequest),
    Grpc(etcd::GrpcRequest),
    Zookeeper(std::sync::Arc<holdfast_zookeeper_wire::Request>),
}

#[derive(Clone, Copy)]
enum Port {
    Api,
    Gateway,
    Ops,
}

#[derive(Clone)]
struct HttpRequest {
    port: Port,
    method: Method,
    /// The path and the query. Each copy replaces `{n}` with its number.
    target: String,
    headers: Vec<(String, String)>,
    /// The copies take turns with these bodies, so that each write changes something.
    bodies: Vec<Bytes>,
}

/// The status of a response, in terms of HTTP, and its unread rest.
struct Response {
    status: u16,
    error: String,
    _unread: Box<dyn Any + Send>,
}

/// The connections of one role to one node.
#[derive(Clone)]
struct Client {
    api: Api,
    gateway: String,
    ops: String,
    grpc: holdfast_tests::harness::GrpcClient,
    zookeeper: holdfast_tests::harness::Server,
}

impl Client {
    fn new(cluster: &Cluster, node: usize, role: Role, token: Option<&str>) -> Result<Self> {
        let gateway = format!("https://{}", cluster.nodes()[node].etcd_address());
        Ok(Self {
            api: Api::new(cluster, node, token)?,
            gateway,
            ops: cluster.nodes()[node].ops_url(),
            grpc: etcd::client(cluster, node, token)?,
            zookeeper: zookeeper::server(cluster, node, role)?,
        })
    }

    async fn send(self, request: Request, copy: usize) -> Result<Response> {
        let HttpRequest { port, method, target, headers, bodies } = match request {
            Request::Http(request) => request,
            Request::Grpc(request) => return request.send(&self.grpc).await,
            Request::Zookeeper(request) => return zookeeper::send(&self.zookeeper, &request, copy).await,
        };
        let base = match port {
            Port::Api => &self.api.url,
            Port::Gateway => &self.gateway,
            Port::Ops => &self.ops,
        };
        let mut request =
            self.api.http.request(method, format!("{base}{}", target.replace("{n}", &copy.to_string())));
        for (name, value) in headers {
            request = request.header(name, value);
        }
        if !bodies.is_empty() {
            request = request.body(bodies[copy % bodies.len()].clone());
        }
        let response = request.send().await?;
        let status = response.status().as_u16();
        // Reading a small response lets the next request use its connection.
        if status >= 400 || response.content_length().is_some_and(|length| length < 8 << 10) {
            return Ok(Response { status, error: response.text().await?, _unread: Box::new(()) });
        }
        Ok(Response { status, error: String::new(), _unread: Box::new(response) })
    }
}

/// `lock run` of another tenant, whose command lasts until its input ends.
struct Holder(Child);

impl Holder {
    async fn start(cluster: &Cluster, name: &str) -> Result<Self> {
        Api::admin(cluster, 0)?.put(&format!("/v1/namespaces/{name}"), &json!({})).await?.expect(201)?;
        let token = cluster.token_with_role(name, "user", Some(name)).await?;
        let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", &token);
        let mut command = shell.command(&["lock", "run", "job", "-n", name, "--ttl", "5s", "--", "cat"]);
        let mut holder = Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        holder.0.stdin.as_ref().context("no input")?.write_all(b"held\n")?;
        let mut line = String::new();
        BufReader::new(holder.0.stdout.as_mut().context("no output")?).read_line(&mut line)?;
        ensure!(line == "held\n", "the lock was not granted");
        Ok(holder)
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // It may have ended.
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Checks that a request is valid: it succeeds once the node has capacity, or lacks only the right.
async fn check_valid(client: &Client, Expensive { name, role, request }: &Expensive) -> Result<()> {
    let response =
        poll("a response", TIMEOUT, async || match client.clone().send(request.clone(), 0).await {
            Ok(response) if ![429, 503, 504].contains(&response.status) => Polled::Ready(response),
            Ok(response) => Polled::NotYet(response.error),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        });
    let Response { status, error, .. } = response.await?;
    // Of the two formats, only the first can compact to a revision.
    let is_done = status < 400 || (name.ends_with("Compact") && error.contains("has been compacted"));
    ensure!(if role.is_some() { is_done } else { status == 403 }, "status {status}: {error:.400}");
    Ok(())
}

/// Sends the copies of a request, and holds their responses until all have come or the time is over.
async fn flood(clients: &[(Role, Client)], expensive: &Expensive) -> Result<()> {
    let mut sending = JoinSet::new();
    let mut unread = Vec::new();
    for (role, client) in clients {
        let copies = if Some(*role) == expensive.role { COPIES } else { soak::amount(1, COPIES) };
        for copy in 1..=copies {
            sending.spawn(client.clone().send(expensive.request.clone(), copy));
        }
    }
    let until = tokio::time::Instant::now() + Duration::from_millis(soak::amount(250, 5_000));
    while let Ok(Some(response)) = tokio::time::timeout_at(until, sending.join_next()).await {
        // A node may close the connection of a request that it refuses.
        unread.push(response?);
    }
    Ok(())
}

async fn terms(cluster: &Cluster) -> Result<Vec<Option<u64>>> {
    let statuses = (0..cluster.nodes().len()).map(|node| cluster.status(node));
    Ok(futures_util::future::try_join_all(statuses).await?.into_iter().map(|status| status.term).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn no_request_within_the_limits_costs_a_node_a_leader_or_a_lock() -> Result<()> {
    raise_open_files();
    let seed = soak::seed(37)?;
    let mut random = StdRng::seed_from_u64(seed);
    let options = crate::zookeeper::largest_requests().with_etcd();
    let binary = Binary::locate()?;
    let security = Security::generate()?;
    let mut cluster = Cluster::start_secured(&binary, 3, AccessMode::Enforced, &security, &options).await?;
    cluster.wait_etcd().await?;
    let reader = cluster.token_with_role("reader", "viewer", Some("default")).await?;
    let writer = cluster.token_with_role("writer", "owner", Some("default")).await?;
    // The default rates would spare the nodes most of the writes.
    let quota =
        json!({ "account": "token:writer", "writes_per_second": 5_000, "write_bytes_per_second": 16 << 20 });
    let admin = Client::new(&cluster, 0, Role::Writer, Some(security.admin_token()))?;
    admin.api.put("/v1/access/quotas/writer", &quota).await?.expect(200)?;
    let owner = Client::new(&cluster, 0, Role::Writer, Some(&writer))?;
    let mut all = rest::requests(&admin.api, &owner.api).await?;
    all.extend(etcd::requests(&admin.grpc, &owner.grpc, &writer, &mut random).await?);
    all.extend(zookeeper::requests(&cluster, &admin.api).await?);
    all.shuffle(&mut random);
    all.truncate(soak::amount(12, usize::MAX));
    // Other requests need the history that it removes.
    all.sort_by_key(|request| request.name == "erase");

    let mut holder = Holder::start(&cluster, "shop").await?;
    let memory = PeakMemory::watch(&cluster);
    let mut known_terms = terms(&cluster).await?;
    let mut failures = Vec::new();
    let roles = [(Role::Anonymous, None), (Role::Reader, Some(&*reader)), (Role::Writer, Some(&*writer))];
    let connect = |node| {
        roles.iter().map(|(role, token)| Ok((*role, Client::new(&cluster, node, *role, *token)?))).collect()
    };
    let mut clients: Vec<Vec<_>> = (0..3).map(connect).collect::<Result<_>>()?;
    let _anonymous_clients = zookeeper::anonymous_clients(&cluster)?;
    for (round, expensive) in all.iter().enumerate() {
        let name = &expensive.name;
        let node = random.random_range(0..3);
        let began = Instant::now();
        // Unread responses block a gRPC connection, so each round has new ones.
        for ((_, token), (_, client)) in roles.iter().zip(&mut clients[node]) {
            client.grpc = etcd::client(&cluster, node, *token)?;
        }
        let clients = &clients[node];
        let (_, entitled) = &clients[expensive.role.unwrap_or(Role::Writer) as usize];
        if let Err(error) = check_valid(entitled, expensive).await {
            failures.push(format!("{name} is not valid: {error:#}"));
        }
        flood(clients, expensive).await?;
        if soak::amount(false, true) {
            // Not through `println!`, which the test runner captures.
            writeln!(std::io::stdout(), "{name}: {:.0?}, peak so far {} MiB", began.elapsed(), memory.mib())?;
        }
        // The work of a round can outlast it.
        let recent: Vec<_> = all[round.saturating_sub(4)..=round].iter().map(|sent| &*sent.name).collect();
        let recent = recent.join(", ");
        for node in 0..3 {
            ensure!(
                cluster.node_mut(node).is_running()?,
                "seed {seed}: node {node} ended during or after {recent}"
            );
        }
        ensure!(
            memory.mib() <= MEMORY_MIB_MAX,
            "seed {seed}: a node had {} MiB during or after {recent}",
            memory.mib()
        );
        if let Some(status) = holder.0.try_wait()? {
            failures.push(format!("`lock run` ended during or after {recent} with {status}"));
            holder = Holder::start(&cluster, &format!("shop{round}")).await?;
        }
        let terms = terms(&cluster).await?;
        if terms.iter().max() != std::mem::replace(&mut known_terms, terms.clone()).iter().max() {
            for node in cluster.nodes() {
                writeln!(std::io::stdout(), "after {name}: {}", node.describe())?;
            }
            failures.push(format!("an election during or after {recent}"));
        }
    }
    ensure!(failures.is_empty(), "seed {seed}: {failures:#?}");
    // This ends its input.
    let status = holder.0.wait()?;
    ensure!(status.success(), "seed {seed}: `lock run` ended with {status}");
    Ok(())
}
