//! A node that comes back at another address, as pods do, while its name still leads to the one before.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Result, ensure};
use holdfast_tests::harness::description::send;
use holdfast_tests::harness::{Cluster, NodeOptions};

use crate::life::admin::Admin;

/// The name of every node. It leads to 127.0.0.1, wherever they are.
const NAME: &str = "localhost";
/// Where one of them goes. All of 127.0.0.0/8 is this machine.
const ELSEWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_left_the_address_of_its_name_is_found_follows_and_leads() -> Result<()> {
    let args = ["--advertise-host", NAME].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start_with(3, &NodeOptions { args, env: vec![] }).await?;
    let result = move_one(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn move_one(cluster: &mut Cluster) -> Result<()> {
    let moved = (cluster.wait_leader().await? + 1) % 3;
    let node = cluster.node_mut(moved);
    node.kill()?;
    node.move_to(ELSEWHERE);
    node.start()?;
    // It serves once it hears its leader, which has to find it for that.
    cluster.wait_serving().await?;

    Admin::of(cluster).make_lead(moved).await?;
    for other in (0..3).filter(|index| *index != moved) {
        let url = format!("{}/v1/namespaces/default/config/moved", cluster.endpoints()[other]);
        let written = send(cluster.http().put(url).header("Content-Type", "text/plain").body("x")).await?;
        ensure!(written.status.is_success(), "through n{other}: {}", written.text());
    }
    Ok(())
}
