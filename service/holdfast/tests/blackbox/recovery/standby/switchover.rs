//! `holdfast standby switchover` makes a running standby the only successor of its primary.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::client::{Client, WatchItem};
use holdfast_api::query::EventsQuery;
use holdfast_etcd_wire::{LeaseGrantRequest, LeaseId, LeaseResponse};
use holdfast_tests::harness::{Cluster, GrpcClient, NodeOptions, Polled, Shell, poll};
use serde_json::{Value, json};

use super::{flags, start, stores, wait_caught_up, wait_cause};
use crate::recovery::{
    NAMESPACE, TIMEOUT, check_value, client, cluster_id, impatient, put, refusal, rejected, run, wait_value,
};
use crate::rest::wire::{RawRequest, RawResponse, exchange, raw_request};

pub(super) fn switchover<'a>(standbys: &'a [String], more: &[&'a str]) -> Vec<&'a str> {
    let urls = standbys.iter().map(String::as_str);
    ["standby", "switchover"].into_iter().chain(urls).chain(more.iter().copied()).collect()
}

async fn sent(cluster: &Cluster, request: RawRequest) -> RawResponse {
    let response = exchange(cluster.nodes()[0].addresses().api, &request.bytes()).await;
    response.unwrap_or_else(|error| panic!("{} {}: {error}", request.method, request.target))
}

async fn post(cluster: &Cluster, route: &str, body: Value) -> RawResponse {
    sent(cluster, raw_request("POST", format!("/v1/cluster/{route}")).json(&body)).await
}

/// Starts a standby, and waits until it has all that its primary has.
pub(super) async fn following(primary: &[String], more: &[&str]) -> Result<Cluster> {
    let standby = start(primary, more).await?;
    wait_caught_up(&client(&standby)?).await?;
    Ok(standby)
}

async fn wait_all_caught_up(standbys: &Cluster) -> Result<()> {
    for endpoint in standbys.endpoints() {
        wait_caught_up(&Client::new([endpoint])?).await.map_err(|error| standbys.explain(error))?;
    }
    Ok(())
}

/// Waits until the node rejects writes because its cluster is retired or replaced.
pub(crate) async fn wait_ended(node: &Cluster, index: usize) -> Result<()> {
    let health = format!("{}/readyz", node.nodes()[index].ops_url());
    let ended =
        poll("the node to end its service", TIMEOUT, async || match node.http().get(&health).send().await {
            Ok(response) if response.status() == 503 => match response.text().await {
                Ok(text) if text.contains("has a successor") => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            },
            other => Polled::NotYet(format!("{other:?}")),
        });
    ended.await.map_err(|error| node.explain(error))
}

/// Starts an old primary, and asks it for a lock from its first moment on, until it says that it is retired.
pub(super) async fn check_returns_retired(primary: &mut Cluster) -> Result<()> {
    primary.node_mut(0).start()?;
    let url = format!("{}/v1/namespaces/{NAMESPACE}/locks/free/claims", primary.nodes()[0].api_url());
    let decided = poll("a grant or the retirement", TIMEOUT, async || {
        let request = primary.http().post(&url).json(&json!({ "ttl_ms": 15_000 }));
        match async { request.send().await?.json::<Value>().await }.await {
            Ok(body) if body["cause"] == "cluster-retired" || body["fencing_token"].is_number() => {
                Polled::Ready(body)
            }
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    let body = decided.await?;
    ensure!(body["cause"] == "cluster-retired", "the old primary has granted a lock: {body}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_holder_a_queue_a_watch_and_an_etcd_lease_survive_a_switch_there_and_back() -> Result<()> {
    let options = NodeOptions::default().with_etcd();
    let mut active = Cluster::start_with(3, &options).await?;
    active.wait_etcd().await?;
    let following = |primary: &Cluster| [options.args.clone(), flags(&primary.endpoints(), &[])].concat();
    let mut passive =
        Cluster::launch(3, &NodeOptions { args: following(&active), ..options.clone() }).await?;
    let application = Client::new([active.endpoints(), passive.endpoints()].concat())?;
    let lock = application.lock(NAMESPACE, "job").acquire().await?;
    let mut waiters = Vec::new();
    for place in 1..=2 {
        let own = application.clone();
        waiters
            .push(tokio::spawn(async move { own.lock(NAMESPACE, "job").wait(10 * TIMEOUT).acquire().await }));
        let url = format!("/v1/namespaces/{NAMESPACE}/locks/job");
        let queued = poll("the waiter", TIMEOUT, async || {
            let view = sent(&active, raw_request("GET", &url)).await.value();
            if view["queue"][place - 1].is_object() {
                Polled::Ready(())
            } else {
                Polled::NotYet(view.to_string())
            }
        });
        queued.await?;
    }
    let etcd = |cluster: &Cluster| GrpcClient::plain(cluster.nodes()[1].etcd_address());
    let grant = LeaseGrantRequest { ttl: 120, id: 0 };
    let lease = etcd(&active)?.call::<_, LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", grant).await?.id;
    let mut watch = application.watch_key(NAMESPACE, "key", &EventsQuery::default());
    watch.next().await?;
    let first_id = cluster_id(&client(&active)?).await?;

    for way in ["there", "back"] {
        wait_all_caught_up(&passive).await?;
        let before = put(&application, "key", "before").await?;
        let text = run(&Shell::without_endpoint()?, &switchover(&passive.endpoints(), &[])).await?;
        ensure!(text.contains("loses     nothing") && text.matches("is a voter").count() == 2, "{text}");
        std::mem::swap(&mut active, &mut passive);
        let after = put(&application, "key", "after").await?;
        for expected in [before, after] {
            let revision = loop {
                if let WatchItem::Change(event) = tokio::time::timeout(TIMEOUT, watch.next()).await?? {
                    break event.revision;
                }
            };
            ensure!(revision == expected, "the watch has {revision} in place of {expected}");
        }
        let guarded = raw_request("PUT", format!("/v1/namespaces/{NAMESPACE}/config/guarded"))
            .header("Holdfast-Guard", format!("lock=job; token={}", lock.fencing_token()))
            .header("Guard-Cluster", &first_id);
        let response = sent(&active, guarded.body("yes")).await;
        ensure!(response.status < 300, "{}", response.shown());
        active.wait_etcd().await?;
        let mut renewals = etcd(&active)?
            .stream::<_, LeaseResponse>("/etcdserverpb.Lease/LeaseKeepAlive", LeaseId { id: lease })
            .await?;
        ensure!(renewals.next().await?.ttl == 120);

        // On the way back, the nodes have that flag already, and become standbys by themselves.
        for index in (0..3).filter(|_| way == "there") {
            wait_ended(&passive, index).await?;
            passive.node_mut(index).set_args(following(&active));
            passive.node_mut(index).restart()?;
        }
        tokio::time::timeout(TIMEOUT, lock.renewed()).await?;
        ensure!(
            lock.is_held() && waiters.iter().all(|waiter| !waiter.is_finished()),
            "the lock has changed hands"
        );
    }

    wait_all_caught_up(&passive).await?;
    let mut holder = lock;
    for waiter in waiters {
        let token = holder.fencing_token();
        holder.release().await?;
        holder = tokio::time::timeout(TIMEOUT, waiter).await???;
        ensure!(token < holder.fencing_token());
    }
    Ok(())
}

#[tokio::test]
async fn of_two_standbys_only_one_succeeds_and_nothing_makes_a_second_cluster() -> Result<()> {
    let primary = Cluster::start(1).await?;
    let old_id = cluster_id(&client(&primary)?).await?;
    let endpoints = primary.endpoints();
    let (one, two) = tokio::try_join!(following(&endpoints, &[]), following(&endpoints, &[]))?;
    let answers = tokio::join!(post(&one, "switchover", json!({})), post(&two, "switchover", json!({})));
    let (winner, loser, won, lost) = match answers {
        (first, second) if first.status == 200 => (one, two, first, second),
        (first, second) => (two, one, second, first),
    };
    let new_id = won.expect(200).value()["cluster_id"].clone();
    ensure!(lost.status == 409, "{}", lost.shown());
    put(&client(&winner)?, "key", "new").await?;
    // The other standby follows the successor, and so has writes that the old cluster never saw.
    wait_value(&client(&loser)?, "key", "new").await?;

    let named = sent(&primary, raw_request("GET", "/v1/cluster/succession")).await.expect(200).value();
    ensure!(named["successor"]["cluster_id"] == new_id, "{named}");
    ensure!(post(&winner, "switchover", json!({})).await.expect(200).value()["cluster_id"] == new_id);
    let other = json!({ "cluster_id": "other", "node_id": "00000000000000aa", "waiting": false });
    for (route, body) in [
        ("state", json!({ "cluster_id": old_id, "change": "resume" })),
        ("succession", json!({ "cluster_id": old_id, "successor": other })),
        ("switchover", json!({})),
        ("join", json!({ "cluster_id": old_id })),
    ] {
        post(&primary, route, body).await.rejected(412, "membership-changed");
    }
    post(&loser, "switchover", json!({ "force": true })).await.rejected(409, "not-caught-up");
    let shell = Shell::without_endpoint()?;
    rejected(put(&impatient(&client(&primary)?), "key", "old").await, "cluster-retired")?;

    post(&loser, "join", json!({ "cluster_id": new_id })).await.expect(200);
    let text = run(&shell, &switchover(&[winner.endpoints(), loser.endpoints()].concat(), &[])).await?;
    ensure!(text.contains("already") && text.contains("is a voter"), "{text}");
    check_value(&client(&loser)?, "key", "new").await
}

#[tokio::test]
async fn a_failed_check_and_a_dry_run_change_nothing() -> Result<()> {
    let primary = Cluster::start_with(1, &NodeOptions::default().with_etcd()).await?;
    let standby = following(&primary.endpoints(), &[]).await?;
    let urls = standby.endpoints();
    let shell = Shell::at(&primary.endpoints())?;
    let old_id = cluster_id(&client(&primary)?).await?;
    let successor = json!({ "cluster_id": "other", "node_id": "00000000000000aa", "waiting": false });
    let handover = json!({ "cluster_id": old_id, "successor": successor, "retire": true, "dry_run": true });
    post(&primary, "succession", handover).await.expect(200);

    let taken = std::net::TcpListener::bind(standby.nodes()[0].addresses().peer)?;
    let error = refusal(&shell, 4, &switchover(&urls, &[])).await?;
    ensure!(error.contains("--peer-addr") && error.contains("--etcd-listen"), "it hides a check: {error}");
    drop(taken);
    let error = refusal(&shell, 4, &switchover(&urls, &["--force", "--ignore=apis"])).await?;
    ensure!(error.contains("--ignore primary"), "{error}");
    refusal(&shell, 2, &switchover(&[urls.clone(), urls.clone()].concat(), &["--ignore=apis"])).await?;
    post(&standby, "switchover", json!({ "force": true, "quiet_ms": u64::MAX / 2 }))
        .await
        .rejected(422, "out-of-range");
    post(&primary, "join", json!({ "cluster_id": old_id })).await.expect(200);
    let text = run(&shell, &switchover(&urls, &["--dry-run", "--ignore=apis"])).await?;
    ensure!(text.contains("nothing was changed"), "{text}");

    put(&client(&primary)?, "key", "still").await?;
    wait_value(&client(&standby)?, "key", "still").await?;
    run(&shell, &switchover(&urls, &["--ignore=apis"])).await?;
    check_value(&client(&standby)?, "key", "still").await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_standby_joins_only_the_cluster_that_it_follows() -> Result<()> {
    let primary = Cluster::start(1).await?;
    let standby = following(&primary.endpoints(), &[]).await?;
    post(&standby, "join", json!({ "cluster_id": "another" })).await.rejected(409, "not-caught-up");
    put(&client(&primary)?, "key", "later").await?;
    wait_value(&client(&standby)?, "key", "later").await
}

#[tokio::test]
async fn a_forced_successor_retires_the_old_primary_before_that_grants_a_lock() -> Result<()> {
    const LOST: &str = "k3Vq9ZrT7mXw2LpB5nYc";
    let mut primary = Cluster::start(1).await?;
    let old = client(&primary)?;
    let old_id = cluster_id(&old).await?;
    let endpoints = primary.endpoints();
    let (mut standby, mut other) = tokio::try_join!(following(&endpoints, &[]), following(&endpoints, &[]))?;
    let held = old.lock(NAMESPACE, "job").ttl(Duration::from_secs(90)).acquire().await?;
    wait_caught_up(&client(&standby)?).await?;
    wait_caught_up(&client(&other)?).await?;
    standby.node_mut(0).kill()?;
    other.node_mut(0).kill()?;
    put(&old, "lost", LOST).await?;
    primary.node_mut(0).kill()?;
    standby.node_mut(0).start()?;
    other.node_mut(0).start()?;
    wait_cause(&client(&standby)?, "unreachable").await?;

    let shell = Shell::without_endpoint()?;
    ensure!(refusal(&shell, 4, &switchover(&standby.endpoints(), &[])).await?.contains("--force"));
    let text = run(&shell, &switchover(&standby.endpoints(), &["--force"])).await?;
    ensure!(text.contains("acknowledged after 20") && text.contains("granted for 1m"), "{text}");
    let new = client(&standby)?;
    rejected(impatient(&new).lock(NAMESPACE, "job").acquire().await, "quiet-period")?;
    ensure!(held.fencing_token() < put(&new, "next", "yes").await?);
    wait_value(&client(&other)?, "next", "yes").await?;
    refusal(&shell, 4, &switchover(&other.endpoints(), &["--force"])).await?;
    let guarded = raw_request("PUT", format!("/v1/namespaces/{NAMESPACE}/config/guarded"))
        .header("Holdfast-Guard", format!("lock=job; token={}", held.fencing_token()))
        .header("Guard-Cluster", &old_id);
    sent(&standby, guarded.body("yes")).await.rejected(412, "stale-token");

    check_returns_retired(&mut primary).await?;
    wait_ended(&primary, 0).await?;

    primary.node_mut(0).set_args(flags(&standby.endpoints(), &[]));
    primary.node_mut(0).restart()?;
    wait_value(&old, "next", "yes").await?;
    ensure!(stores(&primary, LOST)?, "the lost write was not kept");
    Ok(())
}

#[tokio::test]
async fn a_client_never_returns_to_a_replaced_cluster_that_still_serves() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let mut standby = following(&primary.endpoints(), &[]).await?;
    primary.node_mut(0).kill()?;
    run(&Shell::without_endpoint()?, &switchover(&standby.endpoints(), &["--force"])).await?;
    let both = Client::new([standby.endpoints(), primary.endpoints()].concat())?;
    put(&both, "key", "new").await?;

    standby.node_mut(0).kill()?;
    primary.node_mut(0).start()?;
    put(&client(&primary)?, "other", "old").await?;
    put(&impatient(&both), "key", "wrong").await.err().context("the old primary took the write")?;
    // The write was not applied: this one creates the key.
    let request = raw_request("PUT", format!("/v1/namespaces/{NAMESPACE}/config/key")).body("old");
    sent(&primary, request).await.expect(201);
    Ok(())
}

#[tokio::test]
async fn a_limit_of_ttls_rejects_longer_sessions_and_sets_the_quiet_period() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let old = client(&primary)?;
    let shell = Shell::at(&primary.endpoints())?;
    let too_short = json!({ "cluster_id": cluster_id(&old).await?, "change": "limit-ttl", "max_ttl_ms": 1 });
    post(&primary, "state", too_short).await.rejected(422, "out-of-range");
    run(&shell, &["cluster", "max-ttl", "2m"]).await?;
    let too_long = old.session(Duration::from_secs(110)).lock_delay(Duration::from_secs(11)).start().await;
    ensure!(too_long.is_err_and(|error| error.to_string().contains("at most 120000 ms")));

    let standby = following(&primary.endpoints(), &[]).await?;
    primary.node_mut(0).kill()?;
    let forced =
        post(&standby, "switchover", json!({ "force": true, "dry_run": true })).await.expect(200).value();
    ensure!(forced["quiet_ms"] == 120_000, "{forced}");
    Ok(())
}

#[tokio::test]
async fn a_forced_switch_waits_for_the_longest_recent_lease_although_that_has_ended() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    client(&primary)?
        .lock(NAMESPACE, "nightly")
        .ttl(Duration::from_secs(900))
        .acquire()
        .await?
        .release()
        .await?;
    let standby = following(&primary.endpoints(), &[]).await?;
    primary.node_mut(0).kill()?;
    let forced =
        post(&standby, "switchover", json!({ "force": true, "dry_run": true })).await.expect(200).value();
    ensure!(
        forced["quiet_ms"] == 900_000 && forced["checks"].to_string().contains("default/nightly"),
        "{forced}"
    );
    Ok(())
}
