//! The calls of etcd's API that return values.

use std::time::Duration;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_tests::harness::Cluster;
use reqwest::Client;
use serde_json::{Value, json};

use super::{KEYS, Planted};

/// Calls the JSON gateway. Of a watch, it returns the responses up to the first events or the end.
async fn call(cluster: &Cluster, http: &Client, path: &str, body: &Value) -> Result<String> {
    let url = format!("https://{}/v3/{path}", cluster.nodes()[0].etcd_address());
    let mut response = http.post(url).json(body).timeout(Duration::from_secs(30)).send().await?;
    let mut text = String::new();
    while !["\"events\"", "\"canceled\""].iter().any(|end| text.contains(end) && text.ends_with('\n'))
        && let Some(chunk) = response.chunk().await?
    {
        text += std::str::from_utf8(&chunk)?;
    }
    Ok(text)
}

#[tokio::test]
async fn no_call_gives_a_viewer_a_secret_value_or_compares_it() -> Result<()> {
    let planted = Planted::new(1).await?;
    let cluster = &planted.cluster;
    cluster.wait_etcd().await?;
    let owner = cluster.security().http(Some(&planted.owner))?;
    let viewer = cluster.security().http(Some(&planted.viewer))?;
    let shell = planted.shell(cluster.security().admin_token())?;
    shell.text(&["access", "role", "put", "scratch", "--rule", "write:keys/scratch"])?;
    cluster.bind("token:viewer", "scratch", Some("default")).await?;
    let scratch = json!({ "request_put": { "key": STANDARD.encode("scratch") } });

    for name in KEYS {
        let key = STANDARD.encode(name);
        let [from, to] = ["/", "0"].map(|end| STANDARD.encode(format!("{}{end}", &name[..4])));
        let get = json!({ "request_range": { "key": key } });
        let denied = [
            ("kv/range", json!({ "key": key })),
            ("kv/range", json!({ "key": key, "revision": planted.first, "serializable": true })),
            ("kv/range", json!({ "key": from, "range_end": to })),
            ("kv/range", json!({ "key": from, "range_end": to, "keys_only": true, "sort_target": "VALUE" })),
            ("kv/txn", json!({ "success": [{ "request_txn": { "success": [get] } }] })),
            ("kv/txn", json!({ "success": [scratch, get] })),
            (
                "kv/txn",
                json!({ "compare": [{ "key": key, "target": "VALUE", "result": "GREATER", "value": "bQ==" }] }),
            ),
            (
                "watch",
                json!({ "create_request": { "key": from, "range_end": to, "start_revision": planted.first } }),
            ),
        ];
        for (path, body) in &denied {
            let text = call(cluster, &viewer, path, body).await?;
            let is_denied = text.contains("the value is secret") && text.contains(name);
            ensure!(is_denied && !text.contains("\"value\""), "{path} {body}: {text}");
        }
        ensure!(!shell.text(&["config", "list"])?.contains("scratch"), "a denied transaction has written");
        for (path, body) in &denied {
            let text = call(cluster, &owner, path, body).await?;
            ensure!(text.contains("\"header\"") && !text.contains("lacks"), "{path} {body}: {text}");
        }
        shell.text(&["config", "rm", "scratch"])?;
        let names = json!({ "key": from, "range_end": to, "keys_only": true });
        ensure!(call(cluster, &viewer, "kv/range", &names).await?.contains(&key));
    }
    Ok(())
}
