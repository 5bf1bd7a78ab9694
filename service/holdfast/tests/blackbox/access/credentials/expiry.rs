//! The end of a static token that is in use is announced.

use anyhow::{Result, ensure};
use holdfast_api::access::Token;
use holdfast_tests::harness::{AccessMode, Cluster};

use super::{accepted, now, rejected, token_record, whoami};

const METRIC: &str = "holdfast_token_expiry_timestamp_seconds";
const DAY: i64 = 86_400;

#[tokio::test]
async fn health_a_metric_and_the_audit_log_name_a_token_in_use_that_ends() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
    let health = || shell.text(&["cluster", "health"]);
    let began = now();
    for (name, days) in [("idle", 1), ("cron", 13), ("later", 15), ("forgotten", -1)] {
        let expires_at = u64::try_from(began + days * DAY).ok();
        cluster.put_record(&Token { expires_at, ..token_record(name, name) }).await?;
    }
    ensure!(cluster.metric(0, METRIC).await? == 0.0);
    accepted(whoami(&cluster, 0, "later"), "token:later").await?;
    ensure!(health()? == "healthy\n");

    accepted(whoami(&cluster, 0, "cron"), "token:cron").await?;
    let warned = health()?;
    ensure!(
        warned.contains("cron expires at") && !warned.contains("idle") && !warned.contains("later"),
        "{warned}"
    );
    ensure!(cluster.metric(0, METRIC).await? == (began + 13 * DAY) as f64);

    rejected(whoami(&cluster, 0, "forgotten"), "the token forgotten has expired").await?;
    ensure!(health()?.contains("forgotten expired at"));
    for name in ["cron", "forgotten"] {
        shell.text(&["access", "token", "delete", name])?;
    }
    ensure!(health()? == "healthy\n");

    let mut cluster = cluster;
    // A stop writes the last lines.
    cluster.node_mut(0).stop().await?;
    let log = std::fs::read_to_string(cluster.nodes()[0].log())?;
    ensure!(
        log.lines().any(|line| line.contains("\"authenticate\"") && line.contains("token:forgotten")),
        "{log}"
    );
    Ok(())
}
