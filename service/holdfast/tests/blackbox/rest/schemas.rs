//! JSON Schemas that are bound to prefixes.

use std::cell::Cell;

use futures_util::future::join_all;
use holdfast_tests::harness::soak;
use serde_json::json;

use super::fixture::RestFixture;
use super::prefixes::{TestNamespace, puts};

#[tokio::test]
async fn a_schema_reports_existing_values_and_rejects_every_write_that_does_not_fit() {
    const BAD: &str = r#"{"db":{"ports":[80,"https"]}}"#;
    const GOOD: &str = r#"{"db":{"ports":[80]}}"#;
    let schema =
        json!({ "properties": { "db": { "properties": { "ports": { "items": { "type": "integer" } } } } } });
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let space = TestNamespace::create(node, "schema").await;
        let old = space.put("app/old", BAD).await.expect(201).etag();
        let report = space.json("PUT", "schema?prefix=app/", schema.clone()).await.expect(201).value();
        let violations = report["violations"].as_array().expect("a list");
        assert_eq!((violations.len(), &report["complete"]), (1, &json!(true)), "{report}");
        assert_eq!([&violations[0]["key"], &violations[0]["pointer"]], ["app/old", "/db/ports/1"]);

        space.put("app/old", GOOD).await.expect(200);
        let both = puts(&[("app/new", GOOD), ("app/old", BAD)]);
        for response in [
            space.put("app/old", BAD).await,
            space.json("POST", "batch", json!({ "put": both })).await,
            space.json("POST", "txn", json!({ "success": [{ "put": both[0] }, { "put": both[1] }] })).await,
            space.json("POST", "rollback/app/old", json!({ "to_revision": old })).await,
            space.json("POST", "prefix/rollback?prefix=app/", json!({ "to_revision": old })).await,
        ] {
            let problem = response.rejected(400, "invalid-field");
            assert_eq!(problem["violation"], violations[0]);
            assert!(problem["detail"].to_string().contains("/db/ports/1"), "{problem}");
        }
        space.put("apple", BAD).await.expect(201);
        assert_eq!(space.items().await, [format!("app/old={GOOD}"), format!("apple={BAD}")]);

        for invalid in [json!({ "type": "number or so" }), json!({ "$ref": "#/$defs/none" }), json!([])] {
            space.json("PUT", "schema?prefix=app/", invalid).await.rejected(400, "invalid-field");
        }
        space.send("PUT", "schema?prefix=app/").await.rejected(400, "invalid-json");
        let bound = json!({ "prefix": "app/", "revision": report["revision"], "schema": schema });
        assert_eq!(space.send("GET", "schema?prefix=app/").await.expect(200).value(), bound);
        assert_eq!(space.send("GET", "schemas").await.expect(200).value()["items"], json!([bound]));

        let replace =
            space.request("PUT", "schema?prefix=app/").header("Content-Type", "application/schema+json");
        space.node.send(replace.body(r#"{"type":"integer"}"#)).await.expect(200);
        space.put("app/new", GOOD).await.rejected(400, "invalid-field");
        space.send("DELETE", "schema?prefix=app/").await.expect(204);
        space.send("GET", "schema?prefix=app/").await.rejected(404, "key-not-found");
        space.put("app/new", BAD).await.expect(201);
    }
}

#[tokio::test]
async fn a_value_that_races_with_a_binding_is_either_rejected_or_older_and_reported() {
    let fixture = RestFixture::shared().await;
    let nodes = fixture.nodes().await;
    let name = TestNamespace::create(nodes[0].clone(), "schema-race").await.name;
    let spaces: Vec<_> = nodes.into_iter().map(|node| TestNamespace { node, name: name.clone() }).collect();
    for round in 0..soak::amount(3, 60) {
        let accepted = Cell::new(0);
        let started = tokio::sync::Notify::new();
        // Each writer overwrites its own key with a value that does not fit, until it is rejected.
        let writers = spaces.iter().cycle().take(9).enumerate().map(async |(writer, space)| {
            let key = format!("{round}/{writer}");
            let mut last = None;
            loop {
                let response = match writer / 3 {
                    0 => space.put(&key, "text").await,
                    1 => {
                        space
                            .json(
                                "POST",
                                "txn",
                                json!({ "success": [{ "put": puts(&[(&key, "text")])[0] }] }),
                            )
                            .await
                    }
                    _ => {
                        space
                            .json(
                                "POST",
                                "batch",
                                json!({ "put": puts(&[(&key, &format!("text {last:?}"))]) }),
                            )
                            .await
                    }
                };
                if response.status >= 400 {
                    assert_eq!(response.rejected(400, "invalid-field")["violation"]["key"], key);
                    return last.map(|revision| (key, revision));
                }
                last = Some(if writer < 3 {
                    response.etag()
                } else {
                    response.value()["revision"].as_u64().expect("a revision")
                });
                accepted.set(accepted.get() + 1);
                if accepted.get() == 9 {
                    started.notify_one();
                }
            }
        });
        let binding = async {
            started.notified().await;
            let target = format!("schema?prefix={round}/");
            spaces[round % 3].json("PUT", &target, json!({ "type": "integer" })).await.expect(201).value()
        };
        let (written, report) = tokio::join!(join_all(writers), binding);
        let bound_at = report["revision"].as_u64().expect("a revision");
        for (key, revision) in written.into_iter().flatten() {
            assert!(revision < bound_at, "{key} was written at {revision}, after the binding at {bound_at}");
            let violations = report["violations"].as_array().expect("a list");
            assert!(violations.iter().any(|violation| violation["key"] == key), "{key} is not in {report}");
        }
    }
}
