//! The probes and metrics of the etcd port, compared with those of etcd.

use anyhow::{Result, ensure};
use holdfast_etcd_wire::{Empty, HealthCheckRequest, HealthCheckResponse};
use holdfast_tests::harness::{GrpcClient, Metrics, Polled, Scratch, poll};
use tonic::Code;

use super::differential::start_etcd;
use super::{TIMEOUT, client, expect_error, put, start};

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn probes_and_metrics_are_those_of_etcd_and_a_node_without_a_quorum_is_alive() -> Result<()> {
    let mut cluster = start(2).await?;
    let scratch = Scratch::new()?;
    let (_process, etcd) = start_etcd(&scratch).await?;
    let holdfast = cluster.nodes()[0].etcd_address();
    let http = cluster.http().clone();
    let fetch = async |address, path: &str| {
        let response = http.get(format!("http://{address}{path}")).send().await?;
        anyhow::Ok((response.status().as_u16(), response.text().await?))
    };
    let alive = [
        "/health?exclude=NOSPACE&serializable=true",
        "/livez",
        "/livez?verbose",
        "/readyz?exclude=linearizable_read",
        "/readyz/data_corruption",
    ];
    for path in alive.iter().chain(&["/health", "/readyz"]) {
        let own = fetch(holdfast, path).await?;
        let expected = fetch(etcd, path).await?;
        ensure!(own == expected, "{path}: {own:?}, and etcd has {expected:?}");
    }
    put(&client(&cluster, 0)?, "a", "1", 0).await?;
    let (_, own) = fetch(holdfast, "/metrics").await?;
    let (_, known) = fetch(etcd, "/metrics").await?;
    // A single member of etcd has no series for peers.
    for name in own
        .lines()
        .filter(|line| line.starts_with("etcd_") && !line.contains("_peer_"))
        .filter_map(|line| line.split([' ', '{']).next())
    {
        ensure!([' ', '{'].iter().any(|end| known.contains(&format!("\n{name}{end}"))), "etcd has no {name}");
    }
    ensure!(
        Metrics::parse(&own)?
            .sum("grpc_server_handled_total", &[("grpc_method", "Put"), ("grpc_code", "OK")])
            == Some(1.0),
        "{own}"
    );

    cluster.node_mut(1).kill()?;
    let alerts = poll("the alerts", TIMEOUT, async || {
        match Metrics::scrape(&http, &format!("http://{holdfast}")).await {
            Ok(now)
                if now.value("etcd_server_has_leader", &[]) == Some(0.0)
                    && Some(0.0) < now.sum("etcd_network_peer_sent_failures_total", &[]) =>
            {
                Polled::Ready(())
            }
            _ => Polled::NotYet("it has a leader or no failures".to_owned()),
        }
    });
    alerts.await?;
    for (path, status) in
        alive.map(|path| (path, 200)).into_iter().chain([("/health", 503), ("/readyz", 503)])
    {
        ensure!(fetch(holdfast, path).await?.0 == status, "{path}");
    }
    for address in [holdfast, etcd] {
        let grpc = GrpcClient::plain(address)?;
        let check = "/grpc.health.v1.Health/Check";
        ensure!(grpc.call::<_, HealthCheckResponse>(check, Empty {}).await?.status == 1);
        expect_error(
            grpc.call::<_, Empty>(check, HealthCheckRequest { service: "other".to_owned() }).await,
            Code::NotFound,
            "unknown service",
        )?;
    }
    let mut watch = client(&cluster, 0)?
        .stream::<_, HealthCheckResponse>("/grpc.health.v1.Health/Watch", Empty {})
        .await?;
    ensure!(watch.next().await?.status == 1);
    Ok(())
}
