//! Encryption at rest.

mod blocked;
mod cost;
mod faults;
mod plaintext;
mod rotation;
mod vault;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::encryption::{EncryptionState, EncryptionView};
use holdfast_api::query::ReadQuery;
use holdfast_runtime::keys::KeyRing;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, Scratch, poll};
use rand::distr::{Alphanumeric, SampleString as _};

const TIMEOUT: Duration = Duration::from_secs(90);
const NAMESPACE: &str = "default";

/// Returns the line of the key that has this number in every byte.
fn key(number: u8) -> String {
    STANDARD.encode([number; 32])
}

pub(crate) fn fingerprint(number: u8) -> String {
    key(number).parse::<KeyRing>().expect("a valid key").fingerprints().remove(0)
}

pub(crate) struct KeyFile(Scratch);

impl KeyFile {
    pub(crate) fn with(keys: &[u8]) -> Result<Self> {
        let file = Self(Scratch::new()?);
        file.write(keys).map(|()| file)
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("encryption.keys")
    }

    pub(crate) fn write(&self, keys: &[u8]) -> Result<()> {
        let temporary = self.0.path().join("new");
        std::fs::write(&temporary, keys.iter().map(|number| key(*number) + "\n").collect::<String>())?;
        Ok(std::fs::rename(temporary, self.path())?)
    }

    pub(crate) fn flag(&self) -> String {
        format!("--encryption-key-file={}", self.path().display())
    }

    fn options(&self) -> NodeOptions {
        NodeOptions { args: vec![self.flag()], env: Vec::new() }
    }
}

fn client(cluster: &Cluster) -> Result<Client> {
    Ok(Client::builder(cluster.endpoints()).build()?)
}

async fn put(client: &Client, key: &str, value: &str) -> Result<()> {
    client.put_config(NAMESPACE, key, value.to_owned(), "text/plain", &WriteOptions::default()).await?;
    Ok(())
}

async fn check_value(client: &Client, key: &str, expected: &str) -> Result<()> {
    let found = client.get_config(NAMESPACE, key, &ReadQuery::default()).await?.value.bytes;
    ensure!(found == expected.as_bytes(), "{key} has another value");
    Ok(())
}

async fn wait_until(
    cluster: &Cluster,
    what: &str,
    is_so: impl Fn(&EncryptionView) -> bool,
) -> Result<EncryptionView> {
    let client = client(cluster)?;
    let reached = poll(what, TIMEOUT, async || match client.cluster_encryption().await {
        Ok(view) if is_so(&view.value) => Polled::Ready(view.value),
        other => Polled::NotYet(format!("{other:?}")),
    });
    reached.await.map_err(|error| cluster.explain(error))
}

/// Waits until no member needs another key than this one.
async fn wait_complete(cluster: &Cluster, key: u8) -> Result<()> {
    let is_complete = |view: &EncryptionView| view.complete && view.keys_in_use == [fingerprint(key)];
    wait_until(cluster, "the end of the conversion", is_complete).await.map(drop)
}

async fn wait_state(cluster: &Cluster, node: usize, state: EncryptionState) -> Result<EncryptionView> {
    let name = cluster.nodes()[node].name();
    let is_so = |view: &EncryptionView| view.members.iter().any(|it| it.name == name && it.state == state);
    wait_until(cluster, &format!("{name} to be {state}"), is_so).await
}

async fn restart_with(cluster: &mut Cluster, node: usize, args: Vec<String>) -> Result<()> {
    cluster.node_mut(node).set_args(args);
    cluster.node_mut(node).restart()?;
    cluster.wait_node_serving(node).await
}

/// Returns a text that does not compress.
pub(crate) fn random_text(length: usize) -> String {
    Alphanumeric.sample_string(&mut rand::rng(), length)
}

/// Lists the files with the middle of a random text, which compression cannot hide from a search.
pub(crate) fn files_with(dir: &Path, text: &str) -> Result<String> {
    let found =
        Command::new("grep").args(["-rlF", "--exclude=*reserve*", &text[10..30]]).arg(dir).output()?;
    Ok(String::from_utf8(found.stdout)?)
}
