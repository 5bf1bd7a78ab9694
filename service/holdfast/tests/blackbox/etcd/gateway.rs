//! The JSON gateway.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::start;

#[tokio::test]
async fn the_gateway_has_the_paths_messages_and_errors_of_etcd() -> Result<()> {
    let cluster = start(1).await?;
    let url = format!("http://{}", cluster.nodes()[0].etcd_address());
    let http = holdfast_tests::harness::http_builder().build()?;
    let post = |path: &str, body: &str| http.post(format!("{url}{path}")).body(body.to_owned());
    let call = async |path: &str, body: &str| {
        let response = post(path, body).send().await?;
        let status = response.status().as_u16();
        let mut value = response.json::<Value>().await?;
        value.as_object_mut().context("a response is an object")?.remove("header");
        Ok::<_, anyhow::Error>((status, value))
    };
    let version: Value = http.get(format!("{url}/version")).send().await?.json().await?;
    ensure!(version == json!({"etcdserver": "3.7.4", "etcdcluster": "3.7.0", "storage": "3.7.0"}));
    let two =
        r#"{"create_request": {"key": "YQ==", "start_revision": 1}} {"createRequest": {"key": "Yg=="}}"#;
    let mut watch = post("/v3/watch", two).send().await?;
    let error = |code: u8, text: &str| json!({"error": text, "message": text, "code": code});
    for (path, body, status, expected) in [
        ("/v3/lease/grant", r#"{"TTL": 60, "ID": "5"}"#, 200, json!({"ID": "5", "TTL": "60"})),
        ("/v3beta/kv/put", r#"{"key": "YQ==", "value": "MQ==", "lease": 5}"#, 200, json!({})),
        (
            "/v3/kv/range",
            r#"{"key": "YQ==", "countOnly": true, "sort_order": "ASCEND"}"#,
            200,
            json!({"count": "1"}),
        ),
        ("/v3/kv/lease/leases", "", 200, json!({"leases": [{"ID": "5"}]})),
        ("/v3/kv/lease/revoke", r#"{"ID": 6}"#, 404, error(5, "etcdserver: requested lease not found")),
        ("/v3/kv/range", "{}", 400, error(3, "etcdserver: key is not provided")),
        (
            "/v3/kv/put",
            r#"{"key": 1}"#,
            400,
            error(3, "holdfast: cannot decode the request: key: expected base64"),
        ),
        ("/v3/auth/authenticate", "{}", 400, error(9, "etcdserver: authentication is not enabled")),
    ] {
        let response = call(path, body).await?;
        ensure!(response == (status, expected), "{path} {body}: {response:?}");
    }
    ensure!(
        call("/v3/kv/put", "{\"key\":").await?.0 == 400 && call("/v3/auth/user/add", "{}").await?.0 == 501
    );
    ensure!(
        post("/v3/kv/range", r#"{"key": "YQ=="}"#)
            .header("origin", "http://a.example")
            .send()
            .await?
            .status()
            == 403
    );

    ensure!(post("/v3/maintenance/defragment", "{}").send().await?.text().await? == "{}");

    let renewed = post("/v3/lease/keepalive", r#"{"ID": 5} {"ID": 6}"#).send().await?.text().await?;
    let ttls: Vec<_> = renewed
        .lines()
        .map(|line| Ok(serde_json::from_str::<Value>(line)?["result"]["TTL"].take()))
        .collect::<Result<_>>()?;
    ensure!(ttls == [json!("60"), Value::Null], "{renewed}");
    let mut text = String::new();
    while text.lines().count() < 3 || !text.ends_with('\n') {
        text.push_str(std::str::from_utf8(&watch.chunk().await?.context("the watch ended")?)?);
    }
    let kv = json!({"key": "YQ==", "create_revision": "3", "mod_revision": "3", "version": "1", "value": "MQ==", "lease": "5"});
    let results: Vec<Value> = text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    ensure!(results.iter().filter(|line| line["result"]["created"] == true).count() == 2, "{text}");
    ensure!(results.iter().any(|line| line["result"]["events"] == json!([{ "kv": kv }])), "{text}");
    Ok(())
}
