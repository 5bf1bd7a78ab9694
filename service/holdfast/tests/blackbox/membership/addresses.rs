//! Members that were added by IP address move to another one: one of them, all of them, and the only one.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::client::Client;
use holdfast_api::cluster::{ClusterView, NodeId, SetAddressRequest};
use holdfast_tests::harness::{Cluster, Node, NodeOptions, Polled, Scratch, Shell, poll};

use crate::membership::admin::{MembershipAdmin, address_request};

/// Timeout for a node to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The exit code for a node that is not a member.
const NOT_FOUND: i32 = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_follows_its_only_member_one_of_three_and_all_three_to_new_addresses() -> Result<()> {
    let mut cluster = Cluster::launch(3, &NodeOptions::default()).await?;
    let result = move_members(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn move_members(cluster: &mut Cluster) -> Result<()> {
    cluster.bootstrap().await?;
    let error = Shell::at(&cluster.endpoints())?
        .refusal(NOT_FOUND, &["cluster", "set-address", &cluster.endpoints()[1]])?;
    ensure!(error.contains("not a member"), "{error}");
    move_to(cluster, &[0], 2).await?;

    cluster.add_voter(1).await?;
    cluster.add_voter(2).await?;
    cluster.wait_serving().await?;
    let follower = (cluster.wait_leader().await? + 1) % 3;
    move_to(cluster, &[follower], 3).await?;
    move_to(cluster, &[0, 1, 2], 4).await?;

    // The addresses are in the membership, not only in the memory of the nodes.
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.wait_serving().await?;
    for index in 0..3 {
        MembershipAdmin::of(cluster).write(index).await?;
    }
    Ok(())
}

/// Restarts nodes on 127.0.0.`host`, and runs the command that their logs recommend.
async fn move_to(cluster: &mut Cluster, moved: &[usize], host: u8) -> Result<()> {
    for index in moved {
        let node = cluster.node_mut(*index);
        node.move_to(Ipv4Addr::new(127, 0, 0, host).into());
        node.restart()?;
    }
    let mut args = vec!["cluster".to_owned(), "set-address".to_owned()];
    for index in moved {
        let node = &cluster.nodes()[*index];
        let api = node.addresses().api.to_string();
        let remedy = format!("`holdfast cluster set-address {api}`");
        poll("the node to log the remedy", START_TIMEOUT, async || {
            match std::fs::read_to_string(node.log()) {
                Ok(log) if log.contains(&remedy) => Polled::Ready(()),
                Ok(_) | Err(_) => Polled::NotYet(node.log_tail()),
            }
        })
        .await?;
        args.push(api);
    }
    let shell = Shell::at(&args[2..3])?;
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let changed = shell.text(&args)?;
    ensure!(changed.matches(&format!("is now at 127.0.0.{host}:")).count() == moved.len(), "{changed}");
    let again = shell.text(&args)?;
    ensure!(again.matches("was already at").count() == moved.len(), "{again}");
    for index in moved {
        cluster.wait_node_serving(*index).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_is_rejected_unless_the_member_runs_only_there() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = reject(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn reject(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let member = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let scratch = Scratch::durable()?;
    let (copy, of_copy) = start_copy(cluster, member, scratch.path()).await?;
    let admin = MembershipAdmin::of(cluster);
    let before = admin.view(leader).await?;
    let id = of_copy.node_id;
    let to_copy = address_request(&of_copy, before.membership_log_id.clone());
    let at = |peer: &str| SetAddressRequest { peer: peer.to_owned(), ..to_copy.clone() };
    let stale = SetAddressRequest { expected_membership_log_id: "0-0-0".to_owned(), ..to_copy.clone() };
    for (id, request, status, why) in [
        (id, to_copy.clone(), 400, "still running at its old address"),
        (id, at(&admin.view(other).await?.this_node.peer), 400, "belongs to a different node"),
        (id, at(&format!("127.0.0.2:{}", copy.addresses().peer.port())), 400, "cannot connect"),
        (id, at("nowhere"), 400, "not a valid host:port"),
        (id, stale, 412, "membership-changed"),
        (NodeId(0xab), to_copy.clone(), 404, "member-not-found"),
    ] {
        for local in [false, true] {
            let response =
                admin.set_address(other, id, &SetAddressRequest { local, ..request.clone() }).await?;
            ensure!(response.status == status && response.text().contains(why), "{why}: {}", response.text());
        }
    }
    ensure!(admin.view(leader).await?.membership_log_id == before.membership_log_id);
    let shown = Shell::at(&[copy.api_url()])?.text(&["cluster", "status"])?;
    ensure!(shown.contains(&format!("cluster set-address http://{}", to_copy.api)), "{shown}");
    Ok(())
}

/// Starts a second process on a copy of a member's data directory in `dir`, and returns it with its view.
async fn start_copy(cluster: &mut Cluster, member: usize, dir: &Path) -> Result<(Node, ClusterView)> {
    cluster.node_mut(member).kill()?;
    let original = &cluster.nodes()[member];
    let mut copy = Node::new(original.binary(), dir, original.name(), NodeOptions::default())?;
    ensure!(Command::new("cp").arg("-aT").args([original.data_dir(), copy.data_dir()]).status()?.success());
    copy.start()?;
    cluster.node_mut(member).start()?;
    cluster.wait_node_serving(member).await?;
    let view = Client::builder([copy.api_url()]).deadline(START_TIMEOUT).build()?.cluster().await?.value;
    Ok((copy, view))
}
