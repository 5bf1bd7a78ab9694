//! A restored cluster has all the data of its backup, no sessions or lock holders, and reuses no revision or token.
//!
//! ```text
//!   cluster ──load──▶ backup ──load──▶ last revision and token
//!                       ├──▶ restored: continues above them ──▶ two nodes join, the restored one is killed
//!                       └──▶ restored again: continues above the first restore
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::ErrorCode;
use holdfast_api::claims::{ClaimRequest, ClaimView};
use holdfast_api::client::{Client, ClientError, WriteOptions};
use holdfast_api::config::ConfigItem;
use holdfast_api::query::{HistoryQuery, ListQuery, ReadQuery};
use holdfast_api::sessions::SessionRequest;
use holdfast_tests::harness::{Binary, Cluster, EventStream, Scratch, Shell};

use super::restored::{RestoredCluster, RevisionReused};
use super::writers::{AckedPut, BackupWriters, NAMESPACE};

/// Acknowledged writes before the backup, and after it.
const WRITES: usize = 300;
const EVENT_TIMEOUT: Duration = Duration::from_secs(20);
const WATCH: &str = "/v1/namespaces/default/watch";

/// The history of the cluster that was backed up.
struct SourceHistory {
    /// The writes acknowledged before the backup was requested.
    before: Vec<AckedPut>,
    /// All acknowledged writes.
    writes: Vec<AckedPut>,
    /// The revision of the backup.
    revision: u64,
    /// The id of an event that a watcher received.
    event: String,
    /// The last revision or token.
    last: u64,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_backup_under_load_restores_to_three_nodes_without_reusing_revisions() -> Result<()> {
    let scratch = Scratch::new()?;
    let file = scratch.path().join("nightly.backup");
    let mut cluster = Cluster::start(3).await?;
    let result = back_up_under_load(&cluster, &file).await;
    let source = result.map_err(|error| cluster.explain(error))?;
    without_quorum(&mut cluster, scratch.path(), source.revision).await?;
    drop(cluster);

    let mut first = RestoredCluster::with(Binary::locate()?, &file, None).await?;
    check_data(&first, &source).await?;
    check_sessions_ended(&first, &source).await?;
    let last = first.check_no_reuse(source.last).await?;
    first.join().await?;
    first.join().await?;
    let items = items(&first.endpoints(0)).await?;
    first.kill(0)?;
    ensure!(self::items(&first.endpoints(1)).await? == items, "those that joined have something else");
    drop(first);

    let again = RestoredCluster::with(Binary::locate()?, &file, None).await?;
    again.check_no_reuse(last).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_restore_that_reuses_revisions_is_caught() -> Result<()> {
    let scratch = Scratch::new()?;
    let file = scratch.path().join("backup");
    let cluster = Cluster::start(1).await?;
    let client = Client::new(cluster.endpoints())?;
    let options = WriteOptions::default();
    client.put_config(NAMESPACE, "a", "a", "text/plain", &options).await?;
    Shell::at(&cluster.endpoints())?.text(&["backup", utf8(&file)?])?;
    let mut last = 0;
    for _ in 0..20 {
        last = client.put_config(NAMESPACE, "a", "a", "text/plain", &options).await?.value.mod_revision;
    }
    let restored =
        RestoredCluster::with(Binary::locate_seeded()?, &file, Some("restore-keeps-revision")).await?;
    match restored.check_no_reuse(last).await {
        Err(error) if error.is::<RevisionReused>() => Ok(()),
        other => bail!("it was not noticed: {other:?}"),
    }
}

fn utf8(path: &Path) -> Result<&str> {
    path.to_str().context("a path in UTF-8")
}

/// Creates a holder, a waiter, an ephemeral key and a watch, and takes a backup during concurrent writes.
async fn back_up_under_load(cluster: &Cluster, file: &Path) -> Result<SourceHistory> {
    let endpoints = cluster.endpoints();
    let client = Client::new(&endpoints)?;
    let session = SessionRequest { ttl_ms: Some(600_000), ..SessionRequest::default() };
    for name in ["holder", "waiter"] {
        client.put_session(name, &session).await?;
        let request = ClaimRequest {
            session: Some(name.to_owned()),
            wait_ms: 1,
            keep_waiting: true,
            ..ClaimRequest::default()
        };
        client.put_claim(NAMESPACE, "jobs", name, &request).await?;
    }
    let owned = WriteOptions { session: Some("holder".to_owned()), ..WriteOptions::default() };
    client.put_config(NAMESPACE, "up/holder", "here", "text/plain", &owned).await?;
    let url = format!("{}{WATCH}?initial=state", endpoints[0]);
    let stream = EventStream::open(cluster.http(), &url, None).await?;
    let mut stream = stream.map_err(|rejected| anyhow::anyhow!("{rejected:?}"))?;
    let event = stream.next_within(EVENT_TIMEOUT).await?.id.context("a whole state has an id")?;

    let mut writers = BackupWriters::start(&endpoints)?;
    writers.advance(WRITES).await?;
    let before = writers.acknowledged();
    let taken = Shell::at(&endpoints)?.json(&["backup", utf8(file)?])?;
    ensure!(taken["stale"] == false, "{taken}");
    let revision = taken["revision"].as_u64().context("a revision")?;
    writers.advance(WRITES).await?;
    let writes = writers.finish().await?;

    let checked = Shell::without_endpoint()?.text(&["backup", "verify", utf8(file)?])?;
    for reported in
        [format!("revision  {revision}\n"), taken["sha256"].as_str().unwrap_or_default().to_owned()]
    {
        ensure!(checked.contains(&reported), "{reported}: {checked}");
    }
    let request = ClaimRequest { session: Some("waiter".to_owned()), ..ClaimRequest::default() };
    let claim = client.put_claim(NAMESPACE, "late", "late", &request).await?.value;
    let ClaimView::Held(held) = claim else { bail!("a free lock is not granted: {claim:?}") };
    ensure!(revision < held.fencing_token, "nothing happened after the backup");
    Ok(SourceHistory { before, writes, revision, event, last: held.fencing_token })
}

/// With `--stale`, the last node of three still provides a backup, which is marked as stale.
async fn without_quorum(cluster: &mut Cluster, folder: &Path, revision: u64) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    for gone in [leader, (leader + 1) % 3] {
        cluster.node_mut(gone).kill()?;
    }
    let left = cluster.nodes()[(leader + 2) % 3].api_url();
    let file = folder.join("stale.backup");
    let taken = Shell::at(&[left])?.json(&["backup", "--stale", utf8(&file)?])?;
    ensure!(taken["stale"] == true && taken["applied_index"].is_u64() && taken["term"].is_u64(), "{taken}");
    ensure!(Some(revision) <= taken["revision"].as_u64(), "{taken}");
    let checked = Shell::without_endpoint()?.text(&["backup", "verify", utf8(&file)?])?;
    ensure!(checked.contains("that node's local state (may be stale)"), "{checked}");
    Ok(())
}

/// All keys of the load.
async fn items(endpoints: &[String]) -> Result<BTreeMap<String, ConfigItem>> {
    let query = ListQuery { prefix: Some("load/".to_owned()), values: true, ..ListQuery::default() };
    let page = Client::new(endpoints)?.list_config(NAMESPACE, &query).await?.value;
    ensure!(page.next_cursor.is_none(), "one page is enough for a hundred keys");
    Ok(page.items.into_iter().map(|item| (item.key.clone(), item)).collect())
}

/// Checks that every key has the value and revision of an acknowledged write, no older than the last write before the
/// backup and no newer than the backup.
async fn check_data(restored: &RestoredCluster, source: &SourceHistory) -> Result<()> {
    let items = items(&restored.endpoints(0)).await?;
    ensure!(items.len() > 50, "only {} keys", items.len());
    for item in items.values() {
        let written = source.writes.iter().any(|write| {
            write.key == item.key
                && write.revision == item.mod_revision
                && Some(write.value.as_bytes()) == item.value.as_deref()
        });
        ensure!(written && item.mod_revision <= source.revision, "no client wrote {item:?}");
    }
    for write in &source.before {
        let found = items.get(&write.key).map_or(0, |item| item.mod_revision);
        ensure!(write.revision <= found, "{write:?} is lost: {found}");
    }
    let client = Client::new(restored.endpoints(0))?;
    let (key, item) = items.last_key_value().context("there are some")?;
    let history = client.config_history(NAMESPACE, key, &HistoryQuery::default()).await?.value;
    ensure!(history.versions.len() > 1, "the key's history is gone: {history:?}");
    let then = ReadQuery { at_revision: Some(item.mod_revision), ..ReadQuery::default() };
    let value = client.get_config(NAMESPACE, key, &then).await?.value;
    ensure!(Some(&value.bytes[..]) == item.value.as_deref(), "{value:?}");
    Ok(())
}

/// Checks that the sessions, claims, ephemeral keys and watches of the source cluster are reported as ended.
async fn check_sessions_ended(restored: &RestoredCluster, source: &SourceHistory) -> Result<()> {
    let client = Client::new(restored.endpoints(0))?;
    let read = ReadQuery::default();
    for name in ["holder", "waiter"] {
        expect_error(client.keepalive(name).await, ErrorCode::SessionExpired)?;
        expect_error(client.put_session(name, &SessionRequest::default()).await, ErrorCode::SessionExpired)?;
        let request = ClaimRequest { session: Some(name.to_owned()), ..ClaimRequest::default() };
        expect_error(client.put_claim(NAMESPACE, "jobs", name, &request).await, ErrorCode::ClaimEnded)?;
    }
    expect_error(client.get_config(NAMESPACE, "up/holder", &read).await, ErrorCode::KeyNotFound)?;
    let lock = client.get_lock(NAMESPACE, "jobs", &read).await?.value;
    ensure!(lock.holders.is_empty() && lock.queue.is_empty(), "{lock:?}");

    let http = holdfast_tests::harness::http_builder().build()?;
    let url = format!("{}{WATCH}", restored.endpoints(0)[0]);
    let from = format!("{url}?from_revision={}", source.revision);
    for (url, event, code) in
        [(&url, Some(source.event.as_str()), "history-changed"), (&from, None, "revision-compacted")]
    {
        match EventStream::open(&http, url, event).await? {
            Err(rejected) => {
                ensure!(rejected.status.as_u16() == 410 && rejected.problem["code"] == code, "{rejected:?}");
            }
            Ok(_) => bail!("{url} resumes after {event:?}"),
        }
    }
    Ok(())
}

fn expect_error<T: std::fmt::Debug>(response: Result<T, ClientError>, code: ErrorCode) -> Result<()> {
    match response {
        Err(error) if error.code() == Some(code) => Ok(()),
        other => bail!("not refused with {code}: {other:?}"),
    }
}
