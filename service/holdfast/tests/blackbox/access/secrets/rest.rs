//! Every operation of the OpenAPI document, aimed at the secrets.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use holdfast_tests::harness::EventStream;
use holdfast_tests::harness::openapi::{ApiOperation, SampleRequest, document};
use serde_json::{Value, json};

use super::{KEYS, MARKER, NAMESPACE, Planted};
use crate::access::routes::{Api, sample};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The operations that return values.
const READS: [&str; 9] = [
    "diffConfig",
    "diffPrefix",
    "getConfig",
    "getConfigHistory",
    "getRelease",
    "listConfig",
    "reportConsumer",
    "transact",
    "watchConfig",
];

fn id(operation: &ApiOperation) -> &str {
    operation.text["operationId"].as_str().unwrap_or_default()
}

/// Returns the example of an operation in variants that ask for a key in every way that its parameters allow.
fn requests(
    planted: &Planted,
    operation: &'static ApiOperation,
    api: &Api,
    key: &str,
) -> Result<Vec<SampleRequest<'static>>> {
    let mut request = sample(operation, api);
    if !operation.path.contains("{namespace}") {
        return Ok(vec![request]);
    }
    request.path.insert("namespace".to_owned(), "default".to_owned());
    request.path.entry("key".to_owned()).and_modify(|value| key.clone_into(value));
    request.query.clear();
    let prefix = if operation.path.ends_with("/release") { "prod/" } else { &key[..5] };
    let mut options = vec![None];
    let parameters = operation.text["parameters"].as_array().into_iter().flatten();
    for name in parameters.filter(|it| it["in"] == "query").filter_map(|it| it["name"].as_str()) {
        match name {
            "prefix" => request.query.push(format!("prefix={prefix}")),
            "values" => request.query.push("values=true".to_owned()),
            "name" => request.query.push("name=v2".to_owned()),
            "from" => request.query.push(format!("from={}", planted.first)),
            "at_revision" | "from_revision" | "min_revision" => {
                options.push(Some(format!("{name}={}", planted.first)))
            }
            "to" => options.push(Some(format!("to={}", planted.last))),
            "consistency" => options.push(Some("consistency=stale".to_owned())),
            "key" => options.push(Some(format!("key={key}"))),
            "initial" | "any_key" | "limit" | "cursor" | "message" | "session" | "release" | "all"
            | "unchanged_since" => {}
            _ => bail!("{}: say what to send as {name}", operation.name()),
        }
    }
    let get = json!([{ "get": { "key": key } }]);
    let bodies = match id(operation) {
        "transact" => vec![
            json!({ "success": get }),
            json!({ "compare": [{ "key": key, "target": "version", "op": "=", "value": 0 }], "failure": get }),
        ],
        "reportConsumer" => [false, true]
            .map(|stale| json!({ "id": "1", "name": "a", "prefixes": ["prod/"], "released": true, "stale": stale }))
            .into(),
        _ => vec![Value::Null],
    };
    let mut variants = Vec::new();
    for (option, body) in options.iter().flat_map(|option| bodies.iter().map(move |body| (option, body))) {
        let mut variant = request.clone();
        variant.query.retain(|_| !option.as_ref().is_some_and(|option| option.starts_with("key=")));
        variant.query.extend(option.clone());
        if let Some((_, bytes)) = variant.body.as_mut().filter(|_| !body.is_null()) {
            *bytes = body.to_string().into();
        }
        variants.push(variant);
    }
    Ok(variants)
}

/// Returns the response, or the first event of a stream.
async fn send(api: &Api, request: &SampleRequest<'_>) -> Result<String> {
    if id(request.operation) != "watchConfig" {
        // The other streams have no event to wait for, except their state.
        let mut request = request.clone();
        let is_stream = request.takes("header", "Last-Event-ID");
        request.query.retain(|_| !is_stream);
        return Ok(api.send_sample(&request).await?.text);
    }
    let target = request.target();
    let initial = if target.contains("from_revision") { "" } else { "&initial=state" };
    Ok(match EventStream::open(&api.http, &format!("{}{target}{initial}", api.url), None).await? {
        Ok(mut stream) => stream.next_non_progress(TIMEOUT).await?.data,
        Err(rejected) => rejected.problem.to_string(),
    })
}

#[tokio::test]
async fn no_operation_gives_a_viewer_a_secret_value_and_the_denial_names_the_key() -> Result<()> {
    let planted = Planted::new(2).await?;
    let viewer = planted.api(&planted.viewer)?;
    let owner = planted.api(&planted.owner)?;
    let mut reads = BTreeSet::new();
    for (operation, key) in document().operations.iter().flat_map(|it| KEYS.map(|key| (it, key))) {
        for request in requests(&planted, operation, &viewer, key)? {
            let text = send(&viewer, &request).await?;
            let shown = format!("{} {}: {text:.600}", operation.method, request.target());
            ensure!(!text.contains(MARKER), "{shown}");
            let is_read = operation.method == "GET" || READS.contains(&id(operation));
            if is_read && send(&owner, &request).await?.contains(MARKER) {
                ensure!(text.contains("forbidden") && text.contains("/db/password"), "{shown}");
                reads.insert(id(operation));
            }
        }
    }
    assert_eq!(Vec::from_iter(reads), READS);

    // A comparison would reveal the value by bisection.
    let guess = json!({ "compare": [{ "key": KEYS[1], "target": "value", "op": ">", "value": "m" }] });
    viewer.post(&format!("{NAMESPACE}/txn"), &guess).await?.rejected(403, "forbidden")?;
    for allowed in
        ["config/prod/db/host", "config?prefix=prod/", "prefix/history?prefix=prod/", "rollout?prefix=prod/"]
    {
        viewer.get(&format!("{NAMESPACE}/{allowed}")).await?.expect(200)?;
    }
    Ok(())
}

#[tokio::test]
async fn a_rule_grants_a_secret_value_and_a_new_mark_ends_the_watch_of_a_viewer() -> Result<()> {
    let planted = Planted::new(1).await?;
    let viewer = planted.api(&planted.viewer)?;
    let [marked, overriding] = KEYS.map(|key| format!("{NAMESPACE}/config/{key}"));
    let admin = planted.shell(planted.cluster.security().admin_token())?;
    let denial = viewer.get(&marked).await?.rejected(403, "forbidden")?.json();
    for command in denial["hint"].as_str().unwrap_or_default().replace('\'', "").split(" && ") {
        admin.text(&Vec::from_iter(command.split(' ').skip(1)))?;
    }
    viewer.get(&marked).await?.expect(200)?;
    viewer.get(&overriding).await?.expect(403)?;

    let url = format!("{}{NAMESPACE}/watch?prefix=late/", viewer.url);
    let Ok(mut stream) = EventStream::open(&viewer.http, &url, None).await? else {
        bail!("the watch is rejected")
    };
    admin.text(&["config", "put", "late/key", "public"])?;
    ensure!(stream.next_non_progress(TIMEOUT).await?.data.contains("public"));
    admin.text(&["config", "secret", "add", "late/"])?;
    admin.text(&["config", "put", "late/key", MARKER])?;
    let end = stream.next_non_progress(TIMEOUT).await?;
    ensure!(end.kind == "error" && end.data.contains("late/key") && !end.data.contains(MARKER), "{end:?}");
    Ok(())
}
