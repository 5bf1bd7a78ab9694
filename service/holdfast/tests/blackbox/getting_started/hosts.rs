//! On a host, a node follows the conventions of other servers.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdfast_runtime::pki::CertificateSpec;
use holdfast_tests::harness::{
    AccessMode, Cluster, Node, NodeOptions, Polled, Scratch, Security, Shell, poll,
};
use jiff::Timestamp;
use rustix::process::{Signal, geteuid};
use tokio::net::UnixDatagram;

const TIMEOUT: Duration = Duration::from_secs(30);

async fn wait_logged(node: &Node, text: &str) -> Result<()> {
    let check = async || match fs::read_to_string(node.log()) {
        Ok(log) if log.contains(text) => Polled::Ready(()),
        _ => Polled::NotYet(node.log_tail()),
    };
    poll(text, TIMEOUT, check).await
}

#[tokio::test]
async fn a_node_reports_readiness_to_systemd_and_survives_sighup() -> Result<()> {
    let scratch = Scratch::new()?;
    let mut cluster = Cluster::start(1).await?;
    let path = scratch.path().join("notify");
    let socket = UnixDatagram::bind(&path)?;
    let mut message = Vec::with_capacity(64);
    cluster.node_mut(0).set_env("NOTIFY_SOCKET", &path.to_string_lossy());
    cluster.node_mut(0).restart()?;
    tokio::time::timeout(TIMEOUT, socket.recv_buf(&mut message)).await??;
    ensure!(message == b"READY=1" && cluster.status(0).await?.phase == "serving");

    cluster.node_mut(0).signal(Signal::HUP)?;
    wait_logged(&cluster.nodes()[0], "ignoring SIGHUP").await?;
    ensure!(cluster.status(0).await?.phase == "serving");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_node_warns_before_and_after_its_certificate_expires() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let security = cluster.security();
    let hour = Duration::from_secs(3_600);
    let spec =
        CertificateSpec::node(&[Security::TLS_NAME], Timestamp::now() - hour, hour + Duration::from_secs(8));
    let issued = security.ca().issue_spec(&spec)?;
    security.replace_file(&security.key_file(), &issued.key_pem)?;
    security.replace_file(&security.cert_file(), &issued.cert_pem)?;
    wait_logged(&cluster.nodes()[0], "--tls-cert-file expires at").await?;
    let admin = cluster.shell()?.with_env("HOLDFAST_TOKEN", security.admin_token());
    let health = admin.text(&["cluster", "health", "--tls-server-name", Security::TLS_NAME])?;
    ensure!(health.contains("--tls-cert-file expires at"), "{health}");
    wait_logged(&cluster.nodes()[0], "--tls-cert-file expired at").await
}

#[tokio::test]
async fn data_is_private_and_a_restore_from_a_pipe_keeps_the_mode_and_owner() -> Result<()> {
    let scratch = Scratch::new()?;
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    for name in ["log", "state", "snapshots"] {
        ensure!(fs::metadata(cluster.nodes()[0].data_dir().join(name))?.mode() & 0o777 == 0o700, "{name}");
    }
    let dir = scratch.path().join("data");
    let restore = |source| -> Result<_> {
        let mut backup =
            shell.command(&["backup", "-"]).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let pipe = backup.stdout.take().context("no pipe")?;
        let restored = shell
            .command(&["restore", source, "--force", "--ignore=primary", "--data-dir"])
            .arg(&dir)
            .stdin(pipe)
            .output()?;
        ensure!(backup.wait()?.success() && restored.status.success(), "{restored:?}");
        Ok((fs::metadata(&dir)?.mode() & 0o777, fs::metadata(dir.join("log/CURRENT"))?.uid()))
    };
    ensure!(restore("-")? == (0o700, geteuid().as_raw()));
    let owner = if geteuid().is_root() { 65_534 } else { geteuid().as_raw() };
    fs::set_permissions(&dir, Permissions::from_mode(0o750))?;
    chown(&dir, Some(owner), None)?;
    ensure!(restore("/dev/stdin")? == (0o750, owner));
    Ok(())
}

#[tokio::test]
async fn cluster_commands_skip_an_endpoint_that_is_no_member() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let empty = cluster.start_another(&NodeOptions::default()).await?;
    let shell = Shell::at(&cluster.endpoints().into_iter().rev().collect::<Vec<_>>())?;
    ensure!(shell.json(&["cluster", "status"])?["phase"] == "serving");
    shell.text(&["cluster", "add", "--wait", &cluster.nodes()[empty].addresses().api.to_string()])?;
    cluster.wait_node_serving(empty).await
}
