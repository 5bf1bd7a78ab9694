//! Exact values of the metrics after a known history. The first two nodes are the members, until the third joins.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Cluster, Metrics, Polled, poll_every};
use serde_json::{Value, json};

use super::send;

const TIMEOUT: Duration = Duration::from_secs(30);
const NONE: Value = Value::Null;

/// A metric without its prefix, its labels, and its value.
type Expected = (&'static str, &'static [(&'static str, &'static str)], u32);

/// The sums over all nodes after the history.
const COUNTERS: [Expected; 13] = [
    ("lock_grants_total", &[], 7),
    ("lock_releases_total", &[("reason", "released")], 1),
    ("lock_releases_total", &[("reason", "expired")], 1),
    ("lock_releases_total", &[("reason", "forced")], 1),
    ("lock_waits_abandoned_total", &[("reason", "timeout")], 1),
    ("lock_waits_abandoned_total", &[("reason", "expired")], 1),
    ("lock_waits_abandoned_total", &[("reason", "cancelled")], 3),
    ("lock_wait_duration_seconds_count", &[], 1),
    ("lock_hold_duration_seconds_count", &[], 3),
    ("session_expiries_total", &[], 1),
    ("config_changes_total", &[("kind", "put")], 5),
    ("config_changes_total", &[("kind", "delete")], 1),
    ("config_changes_total", &[("kind", "session-end")], 1),
];

/// The values on each node after the history.
const GAUGES: [Expected; 4] =
    [("locks_held", &[], 3), ("lock_waiters", &[], 1), ("sessions", &[], 4), ("config_keys", &[], 2)];

/// Returns the sum of a metric over some nodes.
async fn sum(cluster: &Cluster, nodes: &[usize], name: &str, labels: &[(&str, &str)]) -> Result<f64> {
    let mut sum = 0.0;
    for node in nodes {
        let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[*node].ops_url()).await?;
        sum += metrics.value(&format!("holdfast_{name}"), labels).with_context(|| format!("no {name}"))?;
    }
    Ok(sum)
}

/// Waits until the sums over some nodes have the expected values.
async fn expect(cluster: &Cluster, nodes: &[usize], expected: &[Expected]) -> Result<()> {
    for (name, labels, value) in expected {
        let what = format!("{name} {labels:?} of nodes {nodes:?} to be {value}");
        let check = async || match sum(cluster, nodes, name, labels).await {
            Ok(found) if found == f64::from(*value) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        };
        poll_every(Duration::from_millis(200), &what, TIMEOUT, check).await?;
    }
    Ok(())
}

pub(super) async fn every_kind_of_event_is_counted_once(cluster: &Cluster) -> Result<()> {
    let call = async |request: &str, body, status| send(cluster, request, body, status).await;
    let waits = || json!({ "ttl_ms": 600_000, "keep_waiting": true });
    let shared = || json!({ "ttl_ms": 600_000, "mode": "shared" });
    let set = |session, [first, second]: [&str; 2]| json!({ "session": session, "keep_waiting": true, "locks": [{ "name": first }, { "name": second }] });
    let begun = Instant::now();

    // These remain: `b` has two readers, a set holds `c` and `d`, and a claim waits for `c`.
    call("PUT /v1/sessions/owner", json!({ "ttl_ms": 600_000 }), 201).await?;
    call("PUT locks/b/claims/1", shared(), 201).await?;
    call("PUT locks/b/claims/2", shared(), 201).await?;
    call("PUT lock-sets/held", set("owner", ["c", "d"]), 201).await?;
    call("PUT locks/c/claims/standby", waits(), 202).await?;

    // A session expires with a lock, a wait and a key.
    call("PUT /v1/sessions/short", json!({ "ttl_ms": 3_000 }), 201).await?;
    call("PUT locks/e/claims/1", json!({ "session": "short" }), 201).await?;
    call("PUT locks/d/claims/1", json!({ "session": "short", "keep_waiting": true }), 202).await?;
    call("PUT config/ephemeral?session=short", json!(1), 201).await?;

    // The second claim waits for longer than the third, which times out. Repeated requests count nothing.
    call("PUT locks/a/claims/1", waits(), 201).await?;
    call("PUT locks/a/claims/1", waits(), 200).await?;
    call("PUT locks/a/claims/2", waits(), 202).await?;
    call("PUT locks/a/claims/3", json!({ "ttl_ms": 600_000, "wait_ms": 300 }), 408).await?;
    call("PUT locks/a/claims/4", waits(), 202).await?;
    for claim in ["4", "1", "1", "unseen"] {
        call(&format!("DELETE locks/a/claims/{claim}"), NONE, 204).await?;
    }
    let token = call("GET locks/a", NONE, 200).await?["last_token"].take();
    call("POST locks/a/force-release", json!({ "fencing_token": token, "reason": "test" }), 200).await?;

    // A queued set ends with its session: one abandoned wait for each of its locks.
    call("PUT /v1/sessions/other", json!({ "ttl_ms": 600_000 }), 201).await?;
    call("PUT lock-sets/queued", set("other", ["b", "c"]), 202).await?;
    call("DELETE /v1/sessions/other", NONE, 204).await?;

    let put = |key| json!({ "put": { "key": key, "value": "1" } });
    call("POST txn", json!({ "success": [put("kept"), put("deleted")] }), 200).await?;
    call("PUT config/kept", json!(2), 200).await?;
    call("DELETE config/deleted", NONE, 204).await?;
    call("PUT /v1/namespaces/second", NONE, 201).await?;
    call("PUT /v1/namespaces/second/config/kept", json!(1), 201).await?;

    // The gauges first: a node that shows them has seen every event.
    expect(cluster, &[0], &GAUGES).await?;
    expect(cluster, &[1], &GAUGES).await?;
    expect(cluster, &[0, 1], &COUNTERS).await?;
    for (name, least) in [("wait", 0.29), ("hold", 3.2)] {
        let seconds = sum(cluster, &[0, 1], &format!("lock_{name}_duration_seconds_sum"), &[]).await?;
        ensure!((least..3.0 * begun.elapsed().as_secs_f64()).contains(&seconds), "{name}: {seconds}");
    }
    for name in ["lock_longest_wait_seconds", "lock_longest_hold_seconds"] {
        let seconds = sum(cluster, &[1], name, &[]).await?;
        ensure!((2.9..begun.elapsed().as_secs_f64() + 0.1).contains(&seconds), "{name}: {seconds}");
    }
    Ok(())
}

pub(super) async fn a_replay_and_a_snapshot_restore_the_gauges_and_count_nothing(
    cluster: &mut Cluster,
) -> Result<()> {
    let zeros = COUNTERS.map(|(name, labels, _)| (name, labels, 0));
    // The state is not flushed yet, so the nodes replay the whole history.
    cluster.kill_all()?;
    cluster.start_all()?;
    for node in 0..2 {
        cluster.wait_node_serving(node).await?;
        expect(cluster, &[node], &GAUGES).await?;
    }
    expect(cluster, &[0, 1], &zeros).await?;

    // Large values grow the database, and make the leader purge its log.
    let size = cluster.metric(1, "holdfast_disk_state_bytes").await?;
    let large: String = (0..50_000).map(|_| format!("{:016x}", rand::random::<u64>())).collect();
    for version in 0..5 {
        send(cluster, "PUT config/kept", json!(format!("{version}{large}")), 200).await?;
    }
    cluster.wait_metric_above(1, "holdfast_disk_state_bytes", size + 2e6, TIMEOUT).await?;
    cluster
        .wait_metric_above(cluster.wait_leader().await?, "holdfast_raft_purged_index", 0.0, TIMEOUT)
        .await?;
    cluster.add_voter(2).await?;
    cluster.wait_metric_above(2, "holdfast_raft_snapshots_installed", 0.0, TIMEOUT).await?;
    expect(cluster, &[2], &GAUGES).await?;
    expect(cluster, &[2], &zeros).await?;

    // The times of the claims survive both.
    for node in 0..3 {
        let waited = sum(cluster, &[node], "lock_longest_wait_seconds", &[]).await?;
        ensure!(waited > 2.9, "node {node}: {waited}");
    }
    send(cluster, "DELETE lock-sets/held", NONE, 204).await?;
    let after = [("lock_grants_total", &[][..], 1), ("config_changes_total", &[("kind", "put")], 5)];
    expect(cluster, &[0, 1, 2], &after).await?;
    for (name, least) in [("wait", 2.9), ("hold", 5.8)] {
        let seconds = sum(cluster, &[0, 1, 2], &format!("lock_{name}_duration_seconds_sum"), &[]).await?;
        ensure!(least < seconds, "{name}: {seconds}");
    }
    expect(
        cluster,
        &[2],
        &[("locks_held", &[], 2), ("lock_waiters", &[], 0), ("lock_longest_wait_seconds", &[], 0)],
    )
    .await
}

pub(super) async fn the_process_is_measured(cluster: &Cluster) -> Result<()> {
    let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[1].ops_url()).await?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64();
    for (name, plausible) in [
        ("cpu_seconds_total", 0.001..600.0),
        ("resident_memory_bytes", 1e6..1e10),
        ("virtual_memory_bytes", 1e7..1e13),
        ("threads", 2.0..1e3),
        ("open_fds", 8.0..1e3),
        ("max_fds", 1e3..1e10),
        ("start_time_seconds", now - 600.0..now),
    ] {
        let value = metrics.value(&format!("process_{name}"), &[]);
        ensure!(value.is_some_and(|value| plausible.contains(&value)), "process_{name}: {value:?}");
    }
    Ok(())
}
