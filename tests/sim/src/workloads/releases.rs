//! Releases of two layers that are edited all the time, their rollouts, and consumers that reject some of them.

use holdfast_api::client::WriteOptions;
use rand::{random_bool, random_range};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{Actor, JSON, NAMESPACE, random_key, request, unique_id};
use crate::coverage::Goal;
use crate::model::model;
use crate::settings::{pick, random_ms};

/// The other workloads write, roll back and erase the first one.
const LAYERS: [&str; 2] = ["a/", "released/"];

pub(super) async fn publish(actor: &Actor) -> Option<()> {
    let client = &actor.client;
    for layer in LAYERS {
        client
            .put_config(NAMESPACE, &random_key(layer), actor.new_value().1, JSON, &WriteOptions::default())
            .await
            .ok()?;
    }
    let release = json!({ "prefixes": LAYERS, "keep": random_range(1..4) });
    client.create_release(NAMESPACE, &request(release)).await.ok()?;
    let steps = json!([{ "labels": { "zone": "a" } }, { "percent": 50 }]);
    let start = json!({ "prefix": LAYERS[1], "steps": steps, "pause_ms": pick(&[0, 1_000]) });
    let _ = client.change_rollout(NAMESPACE, &request(start)).await;
    sleep(random_ms(0..15_000)).await;
    let end = json!({ "prefix": LAYERS[1], "action": pick(&["promote", "promote", "abort", "rollback"]) });
    let _ = client.change_rollout(NAMESPACE, &request(end)).await;
    if random_bool(0.3) {
        // Their values cannot be erased while they exist.
        client.delete_release(NAMESPACE, LAYERS[1], "*").await.ok()?;
        sleep(random_ms(0..30_000)).await;
    }
    client.mark_secret(NAMESPACE, LAYERS[1], random_bool(0.5)).await.ok().map(drop)
}

/// Whatever a consumer receives must be the layers as they were at one revision.
pub(super) async fn consume(actor: &Actor) -> Option<()> {
    let source = actor.client.config(NAMESPACE, LAYERS).released(random_bool(0.8)).stale(random_bool(0.2));
    let mut follower = source.name(unique_id("consumer")).label("zone", pick(&["a", "b"])).follow();
    let follow = async {
        loop {
            let Ok(config) = follower.next().await else { continue };
            let mut expected = std::collections::BTreeMap::new();
            for layer in LAYERS {
                let keys = model().keys.list(layer, config.revision);
                expected.extend(keys.into_iter().map(|(key, (revision, value))| {
                    (key[layer.len()..].to_owned(), (revision, Some(value.to_vec())))
                }));
            }
            let seen = config
                .items
                .iter()
                .map(|(name, item)| {
                    (name.clone(), (item.mod_revision, item.value.as_deref().map(<[u8]>::to_vec)))
                })
                .collect();
            check!(
                "release",
                expected == seen,
                "{:?} is not the state at revision {}",
                config.release,
                config.revision
            );
            Goal::ReleaseReceived.reach_if(config.release.is_some());
            if random_bool(0.1) {
                follower.failed(&config, "rejected");
            } else {
                follower.applied(&config).await.expect("there is no cache");
            }
        }
    };
    let _ = timeout(random_ms(1_000..120_000), follow).await;
    if random_bool(0.8) {
        follower.finish().await;
    }
    Some(())
}
