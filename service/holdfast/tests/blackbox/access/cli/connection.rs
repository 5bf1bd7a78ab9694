//! TLS settings, the pod directory, and the messages for mistakes in them.

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::client::{Client, ClientError, TlsFault, TlsOptions};
use holdfast_api::query::{SnapshotQuery, WatchQuery};
use holdfast_tests::harness::{AccessMode, Binary, Cluster, NodeOptions, Security, Shell, TestCa};

use super::{DENIED, NEGATIVE, UNAVAILABLE, USAGE, contains, shell_with, text_of, words};

/// The number of attempts after which a TLS fault ends a call, long before its deadline.
const AT_ONCE: &str = "after 3 attempts";

#[tokio::test]
async fn tls_mistakes_fail_at_once_and_name_the_fix() -> Result<()> {
    let mut cluster = Cluster::start_secure(1, AccessMode::Open).await?;
    let security = cluster.security().clone();
    let plain = cluster.nodes()[0].plain_url();
    let tls = cluster.nodes()[0].tls_url();
    let shell = shell_with(&cluster, security.admin_token())?;
    let list = |code, flags: &[&str]| shell.refusal(code, &[&["lock", "list"], flags].concat());
    contains(&list(UNAVAILABLE, &["--endpoint", &tls])?, &[AT_ONCE, "does not speak TLS", "use http://"])?;
    shell.text(&["lock", "list", "--endpoint", &format!("{tls},{plain}")])?;
    // The token alone selects TLS, also for the address in an argument.
    let address = cluster.nodes()[0].addresses().api.to_string();
    let without_ca = shell.clone().with_env("HOLDFAST_CA_FILE", "").with_env("HOLDFAST_ENDPOINT", &plain);
    for command in ["lock list --endpoint", "cluster set-address", "standby switchover"] {
        let message = without_ca.refusal(UNAVAILABLE, &words(&format!("{command} {address}")))?;
        contains(&message, &[AT_ONCE, "does not speak TLS", "use http://"])?;
    }
    without_ca.text(&["cluster", "set-address", &plain])?;
    contains(&shell.refusal(NEGATIVE, &["whoami"])?, &["mode open", "--access enforced"])?;

    cluster.restart_in(0, AccessMode::Enforced).await?;
    contains(&list(DENIED, &[])?, &["https://", "--ca-file"])?;
    let foreign = Security::generate()?;
    let unknown_ca = list(UNAVAILABLE, &["--endpoint", &tls, "--ca-file", text_of(&foreign.ca_file())?])?;
    contains(&unknown_ca, &[AT_ONCE, "not signed by a trusted CA", "--ca-file"])?;
    let wrong_name = list(UNAVAILABLE, &["--endpoint", &tls, "--tls-server-name", "other.test"])?;
    contains(&wrong_name, &[AT_ONCE, "other.test", Security::TLS_NAME, "--tls-server-name"])?;
    contains(
        &list(USAGE, &["--ca-file", text_of(&security.key_file())?])?,
        &["tls.key", "BEGIN CERTIFICATE"],
    )?;
    let cert = security.cert_file();
    let other_key = foreign.key_file();
    let mismatch = list(USAGE, &["--cert-file", text_of(&cert)?, "--key-file", text_of(&other_key)?])?;
    contains(&mismatch, &["does not match", "tls.crt"])?;

    // Without --ca-file, the system's CAs apply. SSL_CERT_FILE replaces those.
    let system = |ca: &Security| -> Result<Shell> {
        let shell = shell.clone().with_env("HOLDFAST_CA_FILE", "").with_env("HOLDFAST_ENDPOINT", &tls);
        Ok(shell.with_env("SSL_CERT_FILE", text_of(&ca.ca_file())?).with_env("SSL_CERT_DIR", ""))
    };
    system(&security)?.text(&["lock", "list"])?;
    contains(&system(&foreign)?.refusal(UNAVAILABLE, &["lock", "list"])?, &["--ca-file"])
}

#[tokio::test]
async fn a_pod_directory_or_flags_connect_a_command_and_its_children() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let security = cluster.security();
    let node = &cluster.nodes()[0];
    let binary = Binary::locate()?;
    let holdfast = std::path::absolute(binary.path())?;
    let child =
        ["run", "job", "--", "sh", "-c", "cd / && \"$0\" whoami && \"$0\" lock list", text_of(&holdfast)?];
    cluster.admin()?.put_namespace("billing").await?;

    let token = cluster.token_with_role("pod", "user", Some("billing")).await?;
    let dir = security.pod_dir("pod", &node.tls_url(), &token)?;
    std::fs::write(dir.join("namespace"), "billing")?;
    let pod = Shell::without_endpoint()?.with_env("HOLDFAST_POD_DIR", text_of(&dir)?);
    contains(&pod.text(&[&["lock"], &child[..]].concat())?, &["token:pod", "job"])?;
    let other_name = format!("localhost:{}", node.addresses().api.port());
    contains(&pod.refusal(DENIED, &["whoami", "--endpoint", &other_name])?, &["unauthenticated"])?;

    // As an editor on Windows saves it, with the key and the certificate in one file.
    let issued = security.client_ca().issue("worker", &[])?;
    let pem = format!("\u{feff}# worker\n{}\n{}", issued.key_pem, issued.cert_pem).replace('\n', " \r\n");
    std::fs::write(security.dir().join("worker.pem"), pem)?;
    cluster.bind("cn:worker", "user", Some("default")).await?;
    let address = node.addresses().api.to_string();
    let flags = ["--endpoint", &address, "--ca-file", "ca.crt", "--cert-file", "worker.pem", "elect"];
    let mut command = Shell::without_endpoint()?.command(&[&flags[..], &child[..]].concat());
    let output = command.current_dir(security.dir()).output()?;
    ensure!(output.status.success(), "{output:?}");
    contains(&String::from_utf8(output.stdout)?, &["cn:worker"])?;

    let file = security.dir().join("all.backup");
    contains(&pod.refusal(DENIED, &["backup", text_of(&file)?])?, &["backup"])?;
    cluster.bind("token:pod", "backup", None).await?;
    pod.text(&["backup", text_of(&file)?])?;
    pod.text(&["backup", "verify", text_of(&file)?])?;

    files_are_read_again(&cluster).await
}

/// One client gets past a wrong CA and a wrong certificate once their files are replaced.
async fn files_are_read_again(cluster: &Cluster) -> Result<()> {
    let security = cluster.security();
    let ca = security.dir().join("own-ca.crt");
    let identity = security.dir().join("own.pem");
    let foreign = TestCa::generate("foreign")?;
    let install = |ca: &TestCa| {
        let issued = ca.issue("worker", &[])?;
        security.replace_file(&identity, &(issued.cert_pem + &issued.key_pem))
    };
    security.replace_file(&ca, foreign.pem())?;
    install(&foreign)?;
    let tls = TlsOptions::default().ca_file(&ca)?.identity_files(&identity, &identity)?;
    let client = Client::builder(cluster.endpoints()).tls(tls).build()?;

    let error = client.back_up(&SnapshotQuery::default()).await.err().context("the CA is unknown")?;
    let ClientError::Unreachable { last, attempts: 3 } = &error else { bail!("{error}") };
    ensure!(last.tls_fault() == Some(TlsFault::UnknownCa), "{error}");
    let error =
        client.watch_config("default", &WatchQuery::default()).next().await.err().context("no watch")?;
    contains(&error.to_string(), &[AT_ONCE, "not signed by a trusted CA"])?;

    security.replace_file(&ca, security.ca().pem())?;
    let error = client.whoami().await.err().context("the certificate is foreign")?;
    ensure!(error.code() == Some(holdfast_api::ErrorCode::Unauthenticated), "{error}");
    install(security.client_ca())?;
    security.replace_file(&ca, "half a fi")?;
    ensure!(client.whoami().await?.value.subject == "cn:worker");
    Ok(())
}

#[tokio::test]
async fn a_secure_cluster_is_formed_and_monitored_from_the_command_line() -> Result<()> {
    let binary = Binary::locate()?;
    let security = Security::generate()?;
    let options = NodeOptions::default();
    let cluster = Cluster::launch_secured(&binary, 2, AccessMode::Enforced, &security, &options).await?;
    let urls = cluster.endpoints();
    let admin = shell_with(&cluster, security.admin_token())?.with_env("HOLDFAST_ENDPOINT", &urls[0]);
    admin.text(&words("cluster bootstrap"))?;
    admin.text(&["cluster", "add", "--wait", &cluster.nodes()[1].addresses().api.to_string()])?;
    cluster.wait_policy_ready().await?;

    let token = cluster.token_with_role("probe", "monitor", None).await?;
    let follower = &urls[1 - cluster.wait_leader().await?];
    let monitor = shell_with(&cluster, &token)?.with_env("HOLDFAST_ENDPOINT", follower);
    let status = monitor.json(&words("cluster status"))?;
    ensure!(status["access"]["mode"] == "enforced", "{status}");
    ensure!(status["members"][0]["health"].is_string(), "the leader was asked over TLS too: {status}");
    contains(&monitor.text(&words("cluster status"))?, &["access    enforced\n", "certificate expires"])?;
    ensure!(monitor.text(&words("cluster health"))? == "healthy\n");
    monitor.refusal(DENIED, &words("cluster transfer")).map(drop)
}
