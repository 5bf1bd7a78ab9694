//! etcd's own tool and client libraries work through a follower.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{
    AccessMode, Binary, Cluster, GrpcClient, NodeOptions, Scratch, Security, in_checkout,
};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::differential::start_etcd;
use super::{
    TIMEOUT, client, follower, get, installed, next, outside_program, put, start, start_enforced, watch,
    watching,
};

/// Returns etcdctl with these arguments, which are separated by spaces.
pub(super) async fn etcdctl(address: SocketAddr, args: &str) -> Result<Command> {
    etcdctl_of(".ci/tools/get-etcd", address, args).await
}

/// Like [`etcdctl`], in the version that a script installs.
pub(super) async fn etcdctl_of(installer: &str, address: SocketAddr, args: &str) -> Result<Command> {
    let mut command = Command::new(installed(installer, &[]).await?.with_file_name("etcdctl"));
    command.env_clear().args([
        "--dial-timeout=60s",
        "--command-timeout=60s",
        &format!("--endpoints={address}"),
    ]);
    command.args(args.split(' '));
    Ok(command)
}

/// Runs a command to its end. Returns its output, or fails with its errors.
pub(super) async fn output(mut command: Command, input: &str) -> Result<String> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    child.stdin.take().context("stdin")?.write_all(input.as_bytes()).await?;
    let output = child.wait_with_output().await?;
    ensure!(output.status.success(), "{:?}: {}", command.as_std(), String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// A command whose output is read while it runs.
struct Running(Child, Lines<BufReader<ChildStdout>>);

impl Running {
    fn start(mut command: Command) -> Result<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let lines = BufReader::new(child.stdout.take().context("stdout")?).lines();
        Ok(Self(child, lines))
    }

    async fn line(&mut self) -> Result<String> {
        tokio::time::timeout(TIMEOUT, self.1.next_line()).await??.context("the output ended")
    }

    async fn interrupt(mut self) -> Result<()> {
        let pid = self
            .0
            .id()
            .and_then(|id| rustix::process::Pid::from_raw(id.cast_signed()))
            .context("it has exited")?;
        rustix::process::kill_process(pid, rustix::process::Signal::INT)?;
        ensure!(self.0.wait().await?.success());
        Ok(())
    }
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn etcdctl_reads_writes_locks_elects_and_moves_the_leader() -> Result<()> {
    use_etcdctl(".ci/tools/get-etcd").await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn so_does_an_older_etcdctl() -> Result<()> {
    use_etcdctl(".ci/tools/get-old-etcd").await
}

async fn use_etcdctl(installer: &str) -> Result<()> {
    let etcdctl = async |address, args: &str| etcdctl_of(installer, address, args).await;
    let cluster = start(3).await?;
    let node = follower(&cluster).await?;
    let address = cluster.nodes()[node].etcd_address();
    let run = async |args: &str| output(etcdctl(address, args).await?, "").await;
    let json = async |args: &str| {
        anyhow::Ok(serde_json::from_str::<Value>(&run(&format!("{args} -w json")).await?)?)
    };
    let granted = run("lease grant 600").await?;
    let lease = granted.split(' ').nth(1).context("a lease")?;
    let first = json(&format!("put /app/a 1 --lease {lease}")).await?["header"]["revision"].clone();
    let txn = "value(\"/app/a\") = \"1\"\n\nput /app/b 2\n\nput /app/b 3\n\n";
    ensure!(output(etcdctl(address, "txn").await?, txn).await? == "SUCCESS\n\nOK\n");
    for (args, expected) in [
        ("get --prefix /app/ --order DESCEND", "/app/b\n2\n/app/a\n1\n"),
        (&format!("lease timetolive --keys {lease}"), "attached keys([/app/a])"),
        (&format!("lease keep-alive --once {lease}"), "TTL(600)"),
        ("lease list", lease),
        (&format!("lease revoke {lease}"), "revoked"),
        ("del --prefix /app/ --prev-kv", "1\n/app/b\n2\n"),
        (&format!("compact {first}"), "compacted revision"),
        ("member list", ", started, n2, "),
        ("endpoint health --cluster -w fields", "\"Health\" : true"),
        ("endpoint status -w table", "3.7.4"),
        ("auth status", "Authentication Status: false"),
        ("lock job -- /bin/echo held", "held\n"),
    ] {
        let printed = run(args).await?;
        ensure!(printed.contains(expected), "{args}: {printed}");
    }
    ensure!(run("alarm list").await?.is_empty());
    run("defrag").await?;
    let error = format!("{:?}", run("user list").await);
    ensure!(error.contains("holdfast access"), "{error}");
    let mut events = Running::start(etcdctl(address, &format!("watch /app/a --rev {first}")).await?)?;
    for expected in ["PUT", "/app/a", "1", "DELETE", "/app/a"] {
        ensure!(events.line().await? == expected);
    }

    for (command, prefix) in [("lock m", "m/"), ("elect e value", "e/")] {
        let etcd = client(&cluster, node)?;
        let end = prefix.replace('/', "0");
        let mut holder = Running::start(etcdctl(address, command).await?)?;
        let key = holder.line().await?;
        let mut queue = watch(&etcd, watching(prefix, end, 0)).await?;
        let mut waiter = Running::start(etcdctl(address, command).await?)?;
        let queued = next(&mut queue).await?.events.remove(0).kv.context("a key")?.key;
        ensure!(get(&etcd, &key).await?.is_some());
        holder.interrupt().await?;
        ensure!(waiter.line().await? == queued && get(&etcd, &key).await?.is_none());
    }

    let revision = json("put /app/c 1").await?["header"]["revision"].clone();
    let hashes = json(&format!("endpoint hashkv --cluster --rev {revision}")).await?;
    ensure!([1, 2].iter().all(|at| hashes[at]["HashKV"]["hash"] == hashes[0]["HashKV"]["hash"]), "{hashes}");
    let id =
        json("endpoint status").await?[0]["Status"]["header"]["member_id"].as_u64().context("a member")?;
    let leader = cluster.nodes()[cluster.wait_leader().await?].etcd_address();
    output(etcdctl(leader, &format!("move-leader {id:x}")).await?, "").await?;
    ensure!(cluster.wait_leader().await? == node);
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn make_mirror_copies_a_running_etcd_into_an_enforced_cluster() -> Result<()> {
    let security = Security::generate()?;
    let options = NodeOptions::default().with_etcd();
    let scratch = Scratch::new()?;
    let cluster =
        Cluster::start_secured(&Binary::locate()?, 3, AccessMode::Enforced, &security, &options).await?;
    cluster.wait_etcd().await?;
    let target = cluster.nodes()[follower(&cluster).await?].etcd_address();
    let (_etcd, source) = start_etcd(&scratch).await?;
    let etcd = GrpcClient::plain(source)?;
    let ca = security.ca_file().display().to_string();
    let user = format!("any:{}", security.admin_token());
    let args = format!("watch --prefix /old/ --rev 1 --cacert {ca} --user {user}");
    let mut copied = Running::start(etcdctl(target, &args).await?)?;
    put(&etcd, "/old/a", "before", 0).await?;
    let args = format!("make-mirror --dest-cacert {ca} --dest-user {user} {target}");
    let _mirror = Running::start(etcdctl(source, &args).await?)?;
    ensure!(
        [copied.line().await?, copied.line().await?, copied.line().await?] == ["PUT", "/old/a", "before"]
    );
    put(&etcd, "/old/b", "during", 0).await?;
    ensure!(
        [copied.line().await?, copied.line().await?, copied.line().await?] == ["PUT", "/old/b", "during"]
    );
    ensure!(
        cluster
            .shell()?
            .with_env("HOLDFAST_TOKEN", security.admin_token())
            .text(&["config", "get", "/old/b"])?
            == "during"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_go_client_keeps_its_mutex_election_and_watch_when_the_leader_dies() -> Result<()> {
    for program in ["client", "client-3.6"] {
        survives_the_leader(outside_program(program).await?).await.context(program)?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_go_client_logs_in_with_a_password_or_a_token() -> Result<()> {
    let cluster = start_enforced(&[]).await?;
    let token = cluster.token_with_role("app", "user", Some("default")).await?;
    for program in ["client", "client-3.6"] {
        let mut command = Command::new(outside_program(program).await?);
        command.env_clear().env("TOKEN", &token).env("CA_FILE", cluster.security().ca_file());
        command.arg(cluster.nodes()[0].etcd_address().to_string());
        output(command, "").await?;
    }
    Ok(())
}

async fn survives_the_leader(program: PathBuf) -> Result<()> {
    let mut cluster = start(3).await?;
    let leader = cluster.wait_leader().await?;
    let mut command = Command::new(program);
    command.env_clear().arg(cluster.nodes()[(leader + 1) % 3].etcd_address().to_string());
    let mut go = Running::start(command)?;
    ensure!(go.line().await? == "ready");
    cluster.node_mut(leader).kill()?;
    cluster.wait_leader().await?;
    // Waiting closes its input.
    ensure!(go.0.wait().await?.success());
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn python_clients_use_leases_locks_and_watches() -> Result<()> {
    let cluster = start(3).await?;
    let address = cluster.nodes()[follower(&cluster).await?].etcd_address();
    let mut command = Command::new(in_checkout(".ci/consumer-python"));
    command.arg(in_checkout("tests/consumers/etcd_clients.py")).env("no_proxy", "127.0.0.1");
    command.args([address.ip().to_string(), address.port().to_string()]);
    output(command, "").await.map(drop)
}
