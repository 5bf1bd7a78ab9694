//! A secret value and its override in a layer are planted. No response to a viewer has them, and no output of the CLI or the
//! console that was not asked for them.

mod cli;
mod console;
mod etcd;
mod overrides;
mod rest;

use anyhow::{Context, Result};
use holdfast_tests::harness::{AccessMode, Binary, Cluster, NodeOptions, Security, Shell};
use serde_json::json;

use super::routes::Api;

const NAMESPACE: &str = "/v1/namespaces/default";
/// Every secret value has this text, followed by its key.
const MARKER: &str = "hunter2";
/// The key that is marked, and the one that only overrides it.
const KEYS: [&str; 2] = ["base/db/password", "prod/db/password"];

/// Two releases of `base/` and `prod/`, of which `v2` is current, and a later edit of each secret.
struct Planted {
    cluster: Cluster,
    owner: String,
    viewer: String,
    /// A revision at which both keys had their first value.
    first: u64,
    /// The revision that gave both their present value.
    last: u64,
}

impl Planted {
    async fn new(nodes: usize) -> Result<Self> {
        let options = NodeOptions::default().with_etcd();
        let security = Security::generate()?;
        let cluster =
            Cluster::start_secured(&Binary::locate()?, nodes, AccessMode::Enforced, &security, &options)
                .await?;
        let owner = cluster.token_with_role("owner", "owner", Some("default")).await?;
        let viewer = cluster.token_with_role("viewer", "viewer", Some("default")).await?;
        let api = Api::new(&cluster, 0, Some(&owner))?;
        let post = async |path: &str, body, status| {
            anyhow::Ok(api.post(&format!("{NAMESPACE}/{path}"), &body).await?.expect(status)?.json())
        };
        // An error of a schema can quote the name of a member.
        let write = async |keys: &[&str], version: u8| {
            let put = |key: &&str| {
                let text = format!("{MARKER} {key} {version}");
                json!({ "key": key, "value": json!({ &text: text }).to_string() })
            };
            let written = post("batch", json!({ "put": Vec::from_iter(keys.iter().map(put)) }), 200).await?;
            written["revision"].as_u64().context("no revision")
        };
        let release = async || post("releases", json!({ "prefixes": ["base/", "prod/"] }), 201).await;

        let plain = ["base/color", "prod/db/host"].map(|key| json!({ "key": key, "value": "public" }));
        post("batch", json!({ "put": plain }), 200).await?;
        post("secrets", json!({ "prefix": KEYS[0], "secret": true }), 204).await?;
        write(&KEYS[..1], 0).await?;
        release().await?;
        let first = write(&KEYS, 1).await?;
        release().await?;
        post("rollout", json!({ "prefix": "prod/" }), 200).await?;
        let last = write(&KEYS, 2).await?;
        Ok(Self { cluster, owner, viewer, first, last })
    }

    /// Returns a client of the last node, which does not lead a new cluster of several.
    fn api(&self, token: &str) -> Result<Api> {
        Api::new(&self.cluster, self.cluster.nodes().len() - 1, Some(token))
    }

    fn shell(&self, token: &str) -> Result<Shell> {
        Ok(self.cluster.shell()?.with_env("HOLDFAST_TOKEN", token))
    }
}

/// Returns the keys whose values a text has.
fn revealed(text: &str) -> Vec<&'static str> {
    KEYS.into_iter().filter(|key| text.contains(&format!("{MARKER} {key}"))).collect()
}
