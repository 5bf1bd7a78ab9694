//! Checks that a cluster serves when it can, and that a node's readiness tells the truth.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::{join_all, select_ok};
use holdfast_api::client::{WatchItem, WriteOptions};
use holdfast_api::cluster::Phase;
use holdfast_api::query::{EventsQuery, Initial, ListQuery, ReadQuery};
use tokio::time::{sleep, timeout};

use super::members::leader_view;
use crate::cluster::{Cluster, host_of};
use crate::model::model;
use crate::os::{self, HostId, ms, secs};
use crate::workloads::{NAMESPACE, check_list, unique_id};

const RECOVERY_TIME: Duration = secs(10);
/// Too large for a black hole.
const VALUE: &[u8] = &[b'x'; 500];
const CONVERGENCE_TIME: Duration = secs(60);

/// Repeats an attempt until it succeeds. The last one begins after `limit`.
async fn retry<T>(limit: Duration, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let deadline = os::now() + limit;
    loop {
        let is_last = deadline <= os::now();
        match attempt().await {
            Err(_) if !is_last => sleep(ms(300)).await,
            result => return result,
        }
    }
}

pub async fn eventually<T>(what: &str, limit: Duration, attempt: impl AsyncFn() -> Result<T>) -> T {
    retry(limit, attempt)
        .await
        .unwrap_or_else(|error| fail!("liveness", "{what} did not succeed within {limit:?}: {error:#}"))
}

pub async fn is_ready(cluster: &Cluster, host: HostId) -> bool {
    let response = cluster.http().get(format!("http://n{host}:7703/readyz")).timeout(secs(2)).send().await;
    response.is_ok_and(|response| response.status().is_success())
}

/// Writes, reads, watches and acquires through one node.
async fn serve(cluster: &Cluster, host: HostId) -> Result<()> {
    let client = cluster.client_of(host).with_deadline(secs(3));
    let key = format!("probe/{host}");
    let written = client
        .put_config(NAMESPACE, &key, VALUE, "text/plain", &WriteOptions::default())
        .await
        .context("write")?
        .value;
    let read = client.get_config(NAMESPACE, &key, &ReadQuery::default()).await.context("read")?.value;
    check!("read", written.mod_revision <= read.mod_revision, "n{host} does not show its own write");
    let mut watch = client.watch_key(
        NAMESPACE,
        &key,
        &EventsQuery { initial: Some(Initial::State), ..EventsQuery::default() },
    );
    let WatchItem::State(state) = timeout(secs(5), watch.next()).await.context("watch")?.context("watch")?
    else {
        bail!("no state")
    };
    ensure!(written.mod_revision <= state.revision, "the watch lags");
    let lock = client.lock(NAMESPACE, unique_id("probe")).ttl(secs(8)).acquire().await.context("acquire")?;
    lock.release().await.context("release")
}

/// With a healthy quorum, the cluster serves, and each node serves or says that it is not ready.
pub async fn check_quorum_serves(cluster: &Cluster) {
    tracing::info!("CHECK that a quorum serves");
    let attempts =
        cluster.hosts().map(|host| Box::pin(retry(RECOVERY_TIME, async move || serve(cluster, host).await)));
    if let Err(error) = select_ok(attempts).await {
        fail!("liveness", "a healthy quorum does not serve within {RECOVERY_TIME:?}: {error:#}");
    }
    let is_honest = async |host| {
        let attempt =
            async || if is_ready(cluster, host).await { serve(cluster, host).await } else { Ok(()) };
        if let Err(error) = retry(RECOVERY_TIME, attempt).await {
            fail!("readiness", "n{host} stays ready, but does not serve: {error:#}");
        }
    };
    join_all(cluster.hosts().map(is_honest)).await;
}

fn write(cluster: &Cluster, http: &reqwest::Client, host: HostId) -> reqwest::RequestBuilder {
    http.put(format!("{}/v1/namespaces/{NAMESPACE}/config/probe/{host}", cluster.url(host))).body(VALUE)
}

/// Writes through all nodes for a while, and returns the longest time without an acknowledgement.
pub async fn longest_write_gap(cluster: &Cluster, time: Duration) -> Duration {
    let http = cluster.http();
    let began = os::now();
    let write_through = async |host| {
        let mut times = vec![began, began + time];
        while os::now() < began + time {
            if write(cluster, &http, host)
                .timeout(secs(2))
                .send()
                .await
                .is_ok_and(|response| response.status().is_success())
            {
                times.push(os::now());
            }
            sleep(ms(200)).await;
        }
        times
    };
    let mut times = join_all(cluster.hosts().map(write_through)).await.concat();
    times.sort();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// Sends writes through a node during an election. Once the new leader has acknowledged one, none may wait for the old leader.
pub async fn check_waiting_writes_resume(cluster: &Cluster, host: HostId) {
    let http = cluster.http();
    let began = os::now();
    let write_after = async |delay| {
        sleep(delay).await;
        let repeatable = write(cluster, &http, host).header("Idempotency-Key", unique_id("probe"));
        repeatable.send().await.ok()?.error_for_status().ok()?;
        Some((began + delay, os::now()))
    };
    let writes = join_all((0..70).map(|step| write_after(step * ms(50)))).await;
    let acknowledged = || writes.iter().flatten();
    let Some(resumed) = acknowledged().map(|(_, ended)| *ended).min() else {
        fail!("liveness", "n{host} has acknowledged no write")
    };
    tracing::info!("writes resumed after {:?}", resumed - began);
    for (sent, ended) in acknowledged() {
        let delay = *ended - resumed.max(*sent);
        check!(
            "liveness",
            delay < cluster.settings.prompt_time(),
            "a write waited {delay:?} under the new leader"
        );
    }
}

/// A node that only cannot be called knows the outcome of every write that it forwards.
pub async fn check_forwarding(cluster: &Cluster, host: HostId) {
    let http = cluster.http();
    let until = os::now() + secs(3);
    while os::now() < until {
        let response = write(cluster, &http, host).send().await.expect("the node is up");
        check!(
            "forwarding",
            response.status() != 504,
            "n{host} lost the response to a write: {:?}",
            response.text().await
        );
        sleep(ms(15)).await;
    }
}

/// Without faults, all members serve and have the same keys. Removed nodes must not serve, and are wiped.
pub async fn converge(cluster: &Cluster) {
    eventually("the recovery of all members", CONVERGENCE_TIME, async || {
        let view = leader_view(cluster).await?;
        ensure!(view.joint.is_none(), "the membership is joint");
        for host in view.members.iter().map(|member| host_of(member.id.0)) {
            ensure!(is_ready(cluster, host).await, "n{host} is not ready");
            serve(cluster, host).await.with_context(|| format!("n{host}"))?;
            let query = ListQuery { values: true, min_revision: Some(view.revision), ..ListQuery::default() };
            for prefix in ["a/", "s/"] {
                let query = ListQuery { prefix: Some(prefix.to_owned()), ..query.clone() };
                let list = cluster.client_of(host).list_config(NAMESPACE, &query).await?.value;
                check_list(prefix, list.revision, list.items);
            }
        }
        let after = leader_view(cluster).await?;
        ensure!(
            (after.term, &after.membership_log_id) == (view.term, &view.membership_log_id),
            "the cluster still changes"
        );
        for host in cluster.hosts() {
            let own = cluster.client_of(host).cluster().await?.value;
            if own.cluster_id.is_some() && view.members.iter().all(|member| member.id != own.node_id) {
                ensure!(own.phase != Phase::Serving, "n{host} serves, but is no member");
                cluster.replace(host);
                bail!("n{host} is starting");
            }
        }
        Ok(())
    })
    .await;
    tracing::info!("all members serve");
}

/// After the clients have gone, their sessions expire and free all locks.
pub async fn check_all_expires() {
    eventually("the expiry of all sessions", CONVERGENCE_TIME, async || {
        let remaining = model().locks.remaining();
        ensure!(remaining.is_empty(), "{remaining:?} remain");
        Ok(())
    })
    .await;
}
