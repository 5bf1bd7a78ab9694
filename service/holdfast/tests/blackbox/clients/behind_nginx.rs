//! All holders behind a real nginx with its default settings, in front of three nodes.
//!
//! nginx counts a node as failed when a request is silent for `proxy_read_timeout`. A few long waits would take all nodes out at once.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_api::client::Client;
use holdfast_api::query::ReadQuery;
use holdfast_tests::harness::{Cluster, Polled, PortReservation, Scratch, http_client, poll, soak};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use super::EVENT_TIMEOUT;
use super::driver::{CLIENTS, Connection, Driver, HOLDERS, run_all, selected};

/// The default of all clients.
const TTL_MS: u64 = 15_000;

struct Nginx {
    endpoint: String,
    _process: Child,
    scratch: Scratch,
}

impl Nginx {
    /// `settings` are directives of the `http` block.
    async fn start(cluster: &Cluster, settings: &str) -> Result<Self> {
        let scratch = Scratch::new()?;
        let address = PortReservation::take(1)?.release()?[0];
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|module| format!("{module}_temp_path {module};"))
            .concat();
        let servers: Vec<_> =
            cluster.nodes().iter().map(|it| format!("server {};", it.addresses().api)).collect();
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
            http {{
                access_log off; {temporary} {settings}
                upstream holdfast {{ {} }}
                server {{ listen {address}; location / {{ proxy_pass http://holdfast; }} }}
            }}",
            servers.concat()
        );
        std::fs::write(scratch.path().join("nginx.conf"), config)?;
        let path =
            format!("{}:/usr/sbin:{}/.cache/holdfast/nginx", std::env::var("PATH")?, std::env::var("HOME")?);
        let mut command = Command::new("nginx");
        command.env("PATH", path).args(["-c", "nginx.conf", "-p"]).arg(scratch.path()).kill_on_drop(true);
        command.stdin(Stdio::null()).stderr(File::create(scratch.path().join("log"))?);
        let process = command.spawn().context("run nginx, which .ci/tools/get-nginx provides")?;
        let nginx = Self { endpoint: format!("http://{address}"), _process: process, scratch };
        poll("nginx to listen", EVENT_TIMEOUT, async || match TcpStream::connect(address).await {
            Ok(_) => Polled::Ready(()),
            Err(_) => Polled::NotYet(nginx.log()),
        })
        .await?;
        Ok(nginx)
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.scratch.path().join("log")).unwrap_or_default()
    }
}

/// Holds one lock, and waits for another for this long.
async fn hold_and_wait(driver: &Driver, admin: &Client, duration: Duration) -> Result<()> {
    let own = format!("https://example.org/{}", driver.name);
    driver.call(json!({ "op": "lock", "lock": own, "ttl_ms": TTL_MS })).await?;
    let rival = Box::pin(admin.lock("default", driver.name).acquire()).await?;
    let waiter = async || {
        poll("the wait to be queued", EVENT_TIMEOUT, async || {
            let status = admin.get_lock_status("default", driver.name, &ReadQuery::default()).await;
            match status.map(|status| status.value.lock.queue.into_iter().next()) {
                Ok(Some(waiter)) => Polled::Ready(waiter.claim),
                other => Polled::NotYet(format!("{other:?}")),
            }
        })
        .await
    };
    let release_later = async {
        let claim = waiter().await?;
        sleep(duration).await;
        ensure!(waiter().await? == claim, "the wait has lost its place");
        Ok(rival.release().await?)
    };
    let wait = json!({ "op": "lock", "lock": driver.name, "ttl_ms": TTL_MS, "forever": true });
    tokio::try_join!(driver.call(wait), Box::pin(release_later))?;
    ensure!(driver.holding().await? == 2, "it has lost a lock");
    Ok(())
}

/// The short form shortens the timeout of nginx, whose default is 60 s.
#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn waiters_keep_their_places_and_holders_their_locks() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let admin = Client::new(cluster.endpoints())?;
    let nginx = Nginx::start(&cluster, soak::amount("proxy_read_timeout 12s;", "")).await?;
    let duration = Duration::from_secs(soak::amount(16, 75));
    let connection = Connection::Endpoints(std::slice::from_ref(&nginx.endpoint));
    let drivers =
        try_join_all(selected(&HOLDERS)?.into_iter().map(|name| Driver::start(name, connection))).await?;
    run_all(drivers.iter().map(|driver| (driver.name, hold_and_wait(driver, &admin, duration)))).await?;
    let log = nginx.log();
    ensure!(!log.contains("upstream timed out") && !log.contains("no live upstreams"), "{log}");
    Ok(())
}

/// nginx avoids each node for 10 s after its restart, and so has none for some seconds.
#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn holders_keep_their_locks_through_a_rolling_restart() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let nginx = Nginx::start(&cluster, "").await?;
    let connection = Connection::Endpoints(std::slice::from_ref(&nginx.endpoint));
    let drivers =
        try_join_all(selected(&HOLDERS)?.into_iter().map(|name| Driver::start(name, connection))).await?;
    for driver in &drivers {
        driver.call(json!({ "op": "lock", "lock": driver.name, "ttl_ms": TTL_MS })).await?;
    }
    let http = http_client();
    let url = format!("{}/v1/namespaces/default", nginx.endpoint);
    let is_served = async || http.get(&url).send().await.is_ok_and(|response| response.status().is_success());
    // Other programs make nginx notice each restart at once.
    let traffic = async {
        loop {
            is_served().await;
            sleep(Duration::from_millis(50)).await;
        }
    };
    let restart = async {
        for index in 0..3 {
            cluster.node_mut(index).stop().await?;
            cluster.node_mut(index).start()?;
            cluster.wait_serving().await?;
        }
        poll("nginx to use the nodes again", EVENT_TIMEOUT, async || {
            if is_served().await { Polled::Ready(()) } else { Polled::NotYet(nginx.log()) }
        })
        .await
    };
    tokio::select! {
        restarted = Box::pin(restart) => restarted?,
        () = traffic => {}
    }
    for driver in &drivers {
        ensure!(driver.holding().await? == 1, "{} has lost its lock", driver.name);
    }
    Ok(())
}

/// The worst case: a holder's own keepalive is the first request that fails, and nginx then avoids all nodes for up to 11 s.
#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn clients_keep_their_locks_through_a_crash_of_all_nodes() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let mut holders = Vec::new();
    for name in selected(&CLIENTS)? {
        let nginx = Nginx::start(&cluster, "").await?;
        let driver =
            Driver::start(name, Connection::Endpoints(std::slice::from_ref(&nginx.endpoint))).await?;
        holders.push((driver, nginx));
    }
    let lock = async |driver: &Driver| {
        driver.call(json!({ "op": "lock", "lock": driver.name, "ttl_ms": TTL_MS })).await
    };
    try_join_all(holders.iter().map(|(driver, _)| lock(driver))).await?;
    let first_leases = sleep(Duration::from_millis(TTL_MS));
    (0..3).try_for_each(|index| cluster.node_mut(index).kill())?;
    for (_, nginx) in &holders {
        poll("nginx to avoid all nodes", EVENT_TIMEOUT, async || {
            let log = nginx.log();
            if log.contains("no live upstreams") { Polled::Ready(()) } else { Polled::NotYet(log) }
        })
        .await?;
    }
    (0..3).try_for_each(|index| cluster.node_mut(index).start())?;
    first_leases.await;
    for (driver, _) in &holders {
        ensure!(driver.holding().await? == 1, "{} has lost its lock", driver.name);
    }
    Ok(())
}
