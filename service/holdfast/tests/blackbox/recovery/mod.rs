//! A new cluster takes over from an old one, without a second holder of any lock.

mod moving;
mod old_cluster;
mod quiet;
mod retirement;
mod rivals;
mod standby;
mod survivor;

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::client::{Client, ClientError, WriteOptions};
use holdfast_api::error::Problem;
use holdfast_api::query::{Consistency, ReadQuery};
use holdfast_tests::harness::{Binary, Cluster, Node, NodeOptions, Polled, Scratch, Shell, poll};

const NAMESPACE: &str = "default";
const TIMEOUT: Duration = Duration::from_secs(60);

/// The first node of a new cluster, before its start.
struct Successor {
    node: Node,
    scratch: Scratch,
}

impl Successor {
    fn new(options: NodeOptions) -> Result<Self> {
        let scratch = Scratch::durable()?;
        Ok(Self { node: Node::new(&Binary::locate()?, scratch.path(), "new", options)?, scratch })
    }

    fn data_dir(&self) -> String {
        self.node.data_dir().display().to_string()
    }

    async fn start(self) -> Result<Cluster> {
        Cluster::resume(vec![self.node], self.scratch).await
    }
}

/// Runs a command that must succeed, while the test's clients go on.
async fn run(shell: &Shell, args: &[&str]) -> Result<String> {
    blocking(shell, args, |shell, args| shell.text(args)).await
}

/// Runs a command that must exit with `code`, and returns its error.
async fn refusal(shell: &Shell, code: i32, args: &[&str]) -> Result<String> {
    blocking(shell, args, move |shell, args| shell.refusal(code, args)).await
}

async fn blocking(
    shell: &Shell,
    args: &[&str],
    call: impl FnOnce(&Shell, &[&str]) -> Result<String> + Send + 'static,
) -> Result<String> {
    let shell = shell.clone();
    let args = Vec::from_iter(args.iter().map(ToString::to_string));
    tokio::task::spawn_blocking(move || call(&shell, &Vec::from_iter(args.iter().map(String::as_str))))
        .await?
}

/// Makes a stopped node look as if it had been down for ten minutes.
fn age_log(node: &Cluster) -> Result<()> {
    let then = std::time::SystemTime::now() - Duration::from_secs(600);
    for entry in std::fs::read_dir(node.nodes()[0].data_dir().join("log"))? {
        std::fs::File::open(entry?.path())?.set_modified(then)?;
    }
    Ok(())
}

fn client(cluster: &Cluster) -> Result<Client> {
    Ok(Client::new(cluster.endpoints())?)
}

/// Returns a client that gives up before a retry that the server has asked it to delay.
fn impatient(client: &Client) -> Client {
    client.with_deadline(Duration::from_secs(1))
}

async fn cluster_id(client: &Client) -> Result<String> {
    client.cluster().await?.value.cluster_id.context("the node has no cluster")
}

async fn put(client: &Client, key: &str, value: &str) -> Result<u64, ClientError> {
    let options = WriteOptions::default();
    Ok(client.put_config(NAMESPACE, key, value.to_owned(), "text/plain", &options).await?.value.mod_revision)
}

async fn get(client: &Client, key: &str, query: &ReadQuery) -> Result<String, ClientError> {
    Ok(String::from_utf8_lossy(&client.get_config(NAMESPACE, key, query).await?.value.bytes).into_owned())
}

async fn check_value(client: &Client, key: &str, expected: &str) -> Result<()> {
    let found = get(client, key, &ReadQuery::default()).await.with_context(|| format!("read {key}"))?;
    ensure!(found == expected, "{key} is {found:?}, not {expected:?}");
    Ok(())
}

fn stale() -> ReadQuery {
    ReadQuery { consistency: Some(Consistency::Stale), ..ReadQuery::default() }
}

/// Waits until a stale read returns this value.
async fn wait_value(client: &Client, key: &str, expected: &str) -> Result<()> {
    let arrived = poll(key, TIMEOUT, async || match get(client, key, &stale()).await {
        Ok(found) if found == expected => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:.200?}")),
    });
    arrived.await
}

fn rejected<T>(result: Result<T, ClientError>, cause: &str) -> Result<()> {
    problem_of(result, cause).map(drop)
}

/// Returns the problem of a call that must have been rejected with this cause.
fn problem_of<T>(result: Result<T, ClientError>, cause: &str) -> Result<Problem> {
    match result {
        Err(ClientError::Problem(problem)) if problem.cause.as_deref() == Some(cause) => Ok(*problem),
        Err(error) => bail!("expected the cause {cause}, but got: {error:?}"),
        Ok(_) => bail!("expected the cause {cause}, but the call succeeded"),
    }
}
