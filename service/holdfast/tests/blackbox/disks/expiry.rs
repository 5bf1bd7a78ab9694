//! Sessions that end on a full disk. Their ephemeral keys go into the history, which takes space.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::client::Client;
use holdfast_api::cluster::DiskRoom;
use holdfast_api::sessions::SessionRequest;
use holdfast_tests::harness::{Cluster, Polled, poll};
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::SmallRng;
use serde_json::json;

use super::shapes::{Shape, Units};
use super::volumes::{Volume, with_args};

const KEYS: usize = 100;
const KEY_BYTES: usize = 4_000;
const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of disks::refill::volumes_full_of_keys, and the other tests of disks::full: make soak"]
async fn sessions_with_many_keys_wait_for_space_and_hold_up_no_others() -> Result<()> {
    on_a_disk(256 << 20, async |cluster| {
        let sessions = Sessions::create(cluster, 60).await?;
        let units = Units { shape: Shape::LargeValues, cluster, node: 0 };
        for number in 0.. {
            let written = units.write(number).await;
            sessions.renew().await?;
            if written.is_err() {
                break;
            }
        }
        sessions.wait_for_end(&sessions.ids[60..]).await?;
        ensure!(
            cluster.metric(0, "holdfast_sessions").await? > 0.0,
            "all sessions have ended without space for that"
        );
        units.set_retention(1).await?;
        sessions.wait_for_end(&sessions.ids).await?;
        units.check(0).await
    })
    .await
}

/// Their keys are flushed into one file of half the free space, whose compaction needs the other half.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of disks::refill::volumes_full_of_keys, and the other tests of disks::full: make soak"]
async fn sessions_that_end_together_leave_room_to_compact_their_keys() -> Result<()> {
    on_a_disk(896 << 20, async |cluster| {
        let sessions = Sessions::create(cluster, 110).await?;
        let units = Units { shape: Shape::LargeValues, cluster, node: 0 };
        // This leaves room to end most of the sessions in one entry, but not all.
        for number in 0..230 {
            units.write(number).await?;
            sessions.renew().await?;
        }
        sessions.wait_for_end(&sessions.ids).await?;
        units.set_retention(1).await?;
        let disk = cluster.nodes()[0].disk()?;
        let is_freed = async || match disk.free_bytes() {
            Ok(bytes) if bytes > 300 << 20 => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?} bytes are free")),
        };
        poll("the history of their keys to be freed", TIMEOUT, is_freed).await?;
        units.check(0).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn a_dead_session_with_some_keys_frees_its_lock_although_deletes_are_refused() -> Result<()> {
    on_a_disk(256 << 20, async |cluster| {
        let client = Client::new(cluster.endpoints())?;
        let api = cluster.nodes()[0].api_url() + "/v1/namespaces/default";
        client.put_session("s", &SessionRequest { ttl_ms: Some(6_000), ..SessionRequest::default() }).await?;
        let put =
            |number| json!({ "put": { "key": format!("{number:0200}"), "value": "x", "session": "s" } });
        let txn = json!({ "success": Vec::from_iter((0..50).map(put)) });
        cluster.http().post(format!("{api}/txn")).json(&txn).send().await?.error_for_status()?;
        let claim = cluster.http().put(format!("{api}/locks/lock/claims/c")).json(&json!({ "session": "s" }));
        claim.send().await?.error_for_status()?;

        // The node takes whatever is free into its reserve, so it gets a small one.
        cluster.node_mut(0).stop().await?;
        std::fs::File::create(cluster.nodes()[0].data_dir().join("reserve"))?;
        cluster.nodes()[0].disk()?.fill("filler", 12 << 20)?;
        cluster.node_mut(0).start()?;
        cluster.wait_serving().await?;
        // Deletes stop at 16 MiB, and the ends of sessions at 12.
        poll("deletes to be refused", TIMEOUT, async || {
            let take_more = async || {
                client.keepalive("s").await?;
                let disk = cluster.nodes()[0].disk()?;
                let reserve = std::fs::metadata(cluster.nodes()[0].data_dir().join("reserve"))?.len();
                if let excess @ 1.. = (disk.free_bytes()? + reserve).saturating_sub(15 << 20) {
                    disk.take(&format!("more-{}", rand::random::<u32>()), excess.min(4 << 20))?;
                }
                anyhow::Ok(client.cluster().await?.value.disk.map(|disk| disk.room))
            };
            match take_more().await {
                Ok(Some(DiskRoom::Spent)) => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            }
        })
        .await?;
        ensure!(cluster.metric(0, "holdfast_claims").await? == 1.0);
        poll("the lock to be free", TIMEOUT, async || match cluster.metric(0, "holdfast_claims").await {
            Ok(0.0) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        })
        .await
    })
    .await
}

async fn on_a_disk(bytes: u64, scenario: impl AsyncFn(&mut Cluster) -> Result<()>) -> Result<()> {
    let options = with_args("--disk-reserve-bytes 33554432 --compaction-period-ms=600000");
    for volume in Volume::in_turn().take(2) {
        volume.run(1, bytes, &options, &scenario).await?;
    }
    Ok(())
}

/// Sessions with many long keys, and a further one without keys that is due last.
struct Sessions<'a> {
    cluster: &'a Cluster,
    client: Client,
    ids: Vec<String>,
}

impl<'a> Sessions<'a> {
    async fn create(cluster: &'a Cluster, count: usize) -> Result<Self> {
        let ids = (0..=count).map(|number| format!("s{number}")).collect();
        let sessions = Self { cluster, client: Client::new(cluster.endpoints())?, ids };
        let request = SessionRequest { ttl_ms: Some(6_000), ..SessionRequest::default() };
        for id in &sessions.ids {
            sessions.client.put_session(id, &request).await?;
        }
        let api = cluster.nodes()[0].api_url();
        let mut random = SmallRng::seed_from_u64(1);
        for id in &sessions.ids[..count] {
            let keys = (0..KEYS).map(|_| Alphanumeric.sample_string(&mut random, KEY_BYTES));
            let puts: Vec<_> =
                keys.map(|key| json!({ "put": { "key": key, "value": "x", "session": id } })).collect();
            let txn = cluster.http().post(format!("{api}/v1/namespaces/default/txn?any_key=true"));
            let response = txn.json(&json!({ "success": puts })).send().await?;
            ensure!(response.status() == 200, "{}", response.text().await?);
            sessions.renew().await?;
        }
        Ok(sessions)
    }

    async fn renew(&self) -> Result<()> {
        for id in &self.ids {
            self.client.keepalive(id).await?;
        }
        Ok(())
    }

    async fn wait_for_end(&self, ids: &[String]) -> Result<()> {
        for id in ids {
            let url = format!("{}/v1/sessions/{id}", self.cluster.nodes()[0].api_url());
            let has_ended = async || match self.cluster.http().get(&url).send().await {
                Ok(response) if response.status() == 410 => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            };
            poll("a session to expire", TIMEOUT, has_ended).await?;
        }
        Ok(())
    }
}
