//! Sessions that end on a full disk. Their ephemeral keys go into the history, which takes space.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::client::Client;
use holdfast_api::sessions::SessionRequest;
use holdfast_tests::harness::{Binary, Cluster, LoopDisk, NodeOptions, Polled, cpu, poll};
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::SmallRng;
use serde_json::json;

use super::shapes::{Shape, Units};

const SESSIONS: usize = 60;
const KEYS: usize = 100;
const KEY_BYTES: usize = 4_000;
const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_with_many_keys_wait_for_space_and_hold_up_no_others() -> Result<()> {
    if !LoopDisk::is_possible() {
        return Ok(());
    }
    let _cpu = cpu::half().await;
    let args =
        ["--disk-reserve-bytes", "33554432", "--compaction-period-ms=600000"].map(str::to_owned).to_vec();
    let options = NodeOptions { args, env: Vec::new() };
    let cluster = Cluster::start_on_disks(&Binary::locate()?, 1, &options, 256 << 20).await?;
    expire(&cluster).await.map_err(|error| cluster.explain(error))
}

async fn expire(cluster: &Cluster) -> Result<()> {
    let client = Client::new(cluster.endpoints())?;
    let api = cluster.nodes()[0].api_url();
    // The last one has no keys, and is due last.
    let sessions: Vec<String> = (0..=SESSIONS).map(|number| format!("s{number}")).collect();
    for session in &sessions {
        client
            .put_session(session, &SessionRequest { ttl_ms: Some(6_000), ..SessionRequest::default() })
            .await?;
    }
    let renew_all = async || {
        for session in &sessions {
            client.keepalive(session).await?;
        }
        anyhow::Ok(())
    };
    let mut random = SmallRng::seed_from_u64(1);
    for session in &sessions[..SESSIONS] {
        let keys = (0..KEYS).map(|_| Alphanumeric.sample_string(&mut random, KEY_BYTES));
        let puts: Vec<_> =
            keys.map(|key| json!({ "put": { "key": key, "value": "x", "session": session } })).collect();
        let txn = cluster.http().post(format!("{api}/v1/namespaces/default/txn?any_key=true"));
        let response = txn.json(&json!({ "success": puts })).send().await?;
        ensure!(response.status() == 200, "{}", response.text().await?);
        renew_all().await?;
    }
    let units = Units { shape: Shape::LargeValues, cluster, node: 0 };
    for number in 0.. {
        let written = units.write(number).await;
        renew_all().await?;
        if written.is_err() {
            break;
        }
    }
    let wait_for_end = async |session: &str| {
        let url = format!("{api}/v1/sessions/{session}");
        poll("a session to expire", TIMEOUT, async || match cluster.http().get(&url).send().await {
            Ok(response) if response.status() == 410 => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        })
        .await
    };
    wait_for_end(&sessions[SESSIONS]).await?;
    ensure!(
        cluster.metric(0, "holdfast_sessions").await? > 0.0,
        "all sessions have ended without space for that"
    );
    units.set_retention(1).await?;
    for session in &sessions {
        wait_for_end(session).await?;
    }
    units.check(0).await
}
