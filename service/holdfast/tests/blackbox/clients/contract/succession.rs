//! The rules for a cluster that replaces another.
//!
//! The tap gives the responses of one node the ids of several clusters. The node is not the cluster that a client lists as replaced,
//! so it executes every request.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use holdfast_api::{ErrorCode, header};
use holdfast_tests::harness::{Binary, Scratch};
use reqwest::Method;
use serde_json::json;
use tokio::process::Command;

use super::case::soon;
use super::watches::{expect_next, watch};
use super::{Action, ContractCase, TappedRequest, at, for_each, for_each_client, for_each_holder};
use crate::clients::driver::LOCK_RUN;
use crate::clients::{run, without_settings};

const WATCHES: &str = "GET /watch";
const WRITES: &str = "PUT /config/";
const OLD: Action = cluster("old", "");
const NEW: Action = cluster("new", "old");

const fn cluster(id: &'static str, replaces: &'static str) -> Action {
    Action::AsCluster { id, replaces }
}

/// Lets the client write a key while all endpoints lead to one cluster, and returns the list that it has sent.
async fn write_to(case: &ContractCase, cluster: Action) -> Result<Option<String>> {
    case.tap.reset();
    case.tap.on("", cluster);
    case.driver.call(case.put_command()).await?;
    Ok(case.tap.wait_request(WRITES).await?.header(header::REPLACED).map(ToOwned::to_owned))
}

/// Waits for a watch request that lists the old cluster as replaced.
async fn wait_for_new_watch(case: &ContractCase) -> Result<()> {
    let is_informed = |request: &TappedRequest| request.header(header::REPLACED) == Some("old");
    case.tap.wait_for("a watch in the new cluster", 1, WATCHES, is_informed).await.map(drop)
}

async fn cluster_id(case: &ContractCase) -> Result<String> {
    let response = case.request(Method::GET, "locks", &json!(null)).await?;
    Ok(response.headers().get(header::CLUSTER_ID).context("a node names its cluster")?.to_str()?.to_owned())
}

fn cli(case: &ContractCase) -> Result<Command> {
    let mut command = without_settings(Binary::locate()?.path());
    command.env("HOLDFAST_ENDPOINT", format!("{},{}", case.tap.url(0), case.tap.url(1)));
    Ok(command)
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c1_a_client_lists_the_newest_sixteen_replaced_clusters() -> Result<()> {
    const INVALID: &str = "a1, not an id,,b,a.2_-\t, a1, a/3, 12345678901234567890123456789012345678901234567890123456789012345";
    for_each_client(async |case| {
        for (responder, expected) in [
            (OLD, None),
            (cluster("b", INVALID), None),
            (cluster("unrelated", ""), Some("a1, a.2_-")),
            (cluster("c", "1, 2, 3, 4, 5, 6, 7, 8"), Some("a1, a.2_-")),
            (cluster("d", "c, 1, 11, 12, 13, 14, 15, 16"), Some("1, 2, 3, 4, 5, 6, 7, 8, a1, a.2_-")),
            (cluster("d", ""), Some("c, 1, 11, 12, 13, 14, 15, 16, 2, 3, 4, 5, 6, 7, 8, a1")),
        ] {
            let sent = write_to(case, responder).await?;
            ensure!(sent.as_deref() == expected, "it has listed {sent:?}, not {expected:?}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c1_a_response_of_a_replaced_cluster_counts_as_none() -> Result<()> {
    for_each_client(async |case| {
        write_to(case, NEW).await?;
        let rejection = Action::problem_with(ErrorCode::RevisionMismatch, &["Cluster-Id: old"], |_| {});
        let refusal = Action::problem_with(ErrorCode::NoLeader, &["Cluster-Id: old"], |problem| {
            problem["cause"] = json!("cluster-replaced");
        });
        for response in [OLD, cluster("old", "new"), rejection, refusal] {
            let returned = case.tap.current();
            case.tap.reset();
            case.tap.on(at(returned, ""), response);
            case.tap.on("", cluster("new", ""));
            case.driver.call(case.put_command()).await?;
            let requests = case.tap.requests(WRITES);
            let sent: Vec<_> = requests.iter().map(|it| (it.endpoint, it.header(header::REPLACED))).collect();
            ensure!(sent == [(returned, Some("old")), (1 - returned, Some("old"))], "it has sent {sent:?}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c1_a_holder_does_not_release_in_a_replaced_cluster() -> Result<()> {
    for_each_holder(async |case| {
        case.tap.on("", NEW);
        case.call("lock", json!({})).await?;
        case.tap.reset();
        case.tap.on_next(1, "DELETE", OLD);
        case.tap.on("", NEW);
        case.call("release", json!({})).await?;
        let requests = case.tap.requests("DELETE");
        ensure!(requests.len() >= 2, "it has accepted the response of the replaced cluster");
        ensure!(requests.iter().all(|request| request.header(header::REPLACED) == Some("old")));
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c1_a_watch_leaves_a_cluster_that_turns_out_to_be_replaced() -> Result<()> {
    for_each_client(async |case| {
        case.put("key", "before").await?;
        case.tap.on("", OLD);
        watch(case, &case.driver).await?;
        expect_next(&case.driver, &["before"]).await?;

        case.tap.reset();
        case.tap.on_next(1, WATCHES, OLD);
        case.tap.on(WATCHES, Action::problem(ErrorCode::HistoryChanged));
        case.tap.on("", NEW);
        case.driver.call(case.put_command()).await?;
        case.put("key", "only in the old cluster").await?;
        soon(case.driver.expect_error(json!({ "op": "next" }), "history-changed")).await?;
        wait_for_new_watch(case).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c1_live_config_leaves_a_cluster_that_turns_out_to_be_replaced() -> Result<()> {
    for_each_client(async |case| {
        case.put("key", "before").await?;
        case.tap.on("", OLD);
        case.driver.call(json!({ "op": "live", "prefixes": [case.below("")] })).await?;
        write_to(case, NEW).await?;
        wait_for_new_watch(case).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c1_config_sync_learns_from_its_reports_that_its_cluster_is_replaced() -> Result<()> {
    for_each(&[LOCK_RUN], async |case| {
        case.put("key", "before").await?;
        case.tap.on("", OLD);
        let scratch = Scratch::new()?;
        let mut sync = cli(case)?;
        sync.args(["config", "sync", &case.below("")]).arg(scratch.path()).stderr(Stdio::null());
        let _sync = sync.spawn()?;
        case.tap.wait_success("POST /consumers").await?;
        case.tap.reset();
        case.tap.on("", NEW);
        case.put("key", "after").await?;
        wait_for_new_watch(case).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c20_a_guard_names_the_cluster_that_granted_it() -> Result<()> {
    for_each_client(async |case| {
        let granter = cluster_id(case).await?;
        for (lock, also) in [("single", vec![]), ("set", vec![case.below("further")])] {
            let lock = case.below(lock);
            case.tap.reset();
            let token = case.call("lock", json!({ "lock": lock, "also": also })).await?["token"].take();
            write_to(case, cluster("unrelated", "")).await?;
            for op in ["put", "txn"] {
                let write = json!({
                    "op": op, "key": lock, "value": "v", "lock": lock, "token": token, "from_handle": true,
                    "if_revision": (op == "txn").then_some(1),
                });
                case.driver.call(write).await?;
            }
            let writes = case.tap.requests("token=");
            let named: Vec<_> = writes.iter().map(|write| write.header(header::GUARD_CLUSTER)).collect();
            ensure!(named == [Some(granter.as_str()); 2], "the writes under {lock} name {named:?}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c20_a_guard_for_the_token_of_another_client_names_no_cluster() -> Result<()> {
    for_each_client(async |case| {
        let rival = case.take_over().await?;
        case.driver.call(case.put_command()).await?;
        let token = rival.fencing_token();
        case.driver
            .call(json!({ "op": "put", "key": case.name, "value": "v", "lock": case.name, "token": token }))
            .await?;
        ensure!(case.tap.wait_request("token=").await?.header(header::GUARD_CLUSTER).is_none());
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c20_a_command_names_the_cluster_of_the_run_that_encloses_it() -> Result<()> {
    for_each(&[LOCK_RUN], async |case| {
        let granter = cluster_id(case).await?;
        let other = case.take_over().await?;
        let foreign = format!("config put key v --guard lock={},token={}", case.name, other.fencing_token());
        for (kind, write, expected) in [
            (
                "lock",
                "config put key v --guard lock=job,token=$HOLDFAST_FENCING_TOKEN",
                Some(granter.as_str()),
            ),
            ("elect", "config rm key --guard election=job,token=$HOLDFAST_FENCING_TOKEN", Some(&granter)),
            ("elect", "elect publish job address", Some(&granter)),
            ("lock", &foreign, None),
        ] {
            case.tap.reset();
            let script = format!("\"$0\" {write} >&2 && echo $HOLDFAST_GUARD_CLUSTER");
            let arguments = [kind, "run", "job", "--", "sh", "-c", &script];
            let printed = run(cli(case)?.args(arguments).arg(Binary::locate()?.path())).await?;
            let request = case.tap.wait_request("token=").await?;
            let named = request.header(header::GUARD_CLUSTER);
            ensure!(named == expected, "{write} names {named:?}");
            ensure!(printed.trim() == granter, "the variable is {printed:?}");
        }
        Ok(())
    })
    .await
}
