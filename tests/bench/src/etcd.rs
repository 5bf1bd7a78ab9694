//! A three-member etcd cluster on loopback, with etcd's default settings.

use std::fs::OpenOptions;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{
    Access, Polled, PortReservation, Scratch, Security, add_delayed_relay, http_builder, poll,
};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::task::JoinSet;

use crate::etcd_client::EtcdClient;
use crate::options::AccessControl;

/// The timeout for bootstrap and recovery, far above their usual duration.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The largest storage quota that etcd supports. A million keys exceed its default.
const QUOTA_BYTES: u64 = 8 << 30;

/// A running cluster. Dropping it kills all processes and removes their data.
pub(super) struct EtcdCluster {
    // Before `scratch`, so that the processes are gone when their data is removed.
    members: Vec<EtcdMember>,
    /// The access of the measured clients.
    pub(super) access: Access,
    /// The access of the probes.
    root: Access,
    http: reqwest::Client,
    _relays: JoinSet<()>,
    _security: Security,
    _scratch: Scratch,
}

#[derive(Debug)]
struct EtcdMember {
    binary: PathBuf,
    dir: PathBuf,
    log: PathBuf,
    client: SocketAddr,
    metrics_url: String,
    args: Vec<String>,
    child: Option<Child>,
}

impl EtcdCluster {
    /// Starts three members and waits until they have a leader. `network_delay` is added to each direction between them.
    pub(super) async fn start(
        binary: &Path,
        control: AccessControl,
        network_delay: Duration,
    ) -> Result<Self> {
        let scratch = Scratch::durable()?;
        let ports = PortReservation::take(6).and_then(PortReservation::release).context("pick free ports")?;
        let (clients, peers) = ports.split_at(3);
        let security = Security::generate()?;
        let is_secure = control == AccessControl::Enforced;
        let url = |address: &SocketAddr| format!("{}://{address}", if is_secure { "https" } else { "http" });
        let file = |path: PathBuf| path.display().to_string();
        let tls = [
            ("cert-file", file(security.cert_file())),
            ("key-file", file(security.key_file())),
            ("peer-cert-file", file(security.cert_file())),
            ("peer-key-file", file(security.key_file())),
            ("peer-trusted-ca-file", file(security.ca_file())),
            ("peer-client-cert-auth", "true".to_owned()),
        ];
        let mut relays = JoinSet::new();
        let mut advertised = peers.to_vec();
        if !network_delay.is_zero() {
            for peer in &mut advertised {
                *peer = add_delayed_relay(&mut relays, *peer, network_delay).await?;
            }
        }
        let initial: Vec<String> =
            advertised.iter().enumerate().map(|(index, peer)| format!("e{index}={}", url(peer))).collect();
        let mut members = Vec::new();
        for (index, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let name = format!("e{index}");
            let dir = scratch.path().join(&name);
            let settings = [
                ("name", name.clone()),
                ("data-dir", dir.display().to_string()),
                ("listen-client-urls", url(client)),
                ("advertise-client-urls", url(client)),
                ("listen-peer-urls", url(peer)),
                ("initial-advertise-peer-urls", url(&advertised[index])),
                ("initial-cluster", initial.join(",")),
                ("initial-cluster-state", "new".to_owned()),
                ("quota-backend-bytes", QUOTA_BYTES.to_string()),
                ("log-level", "warn".to_owned()),
            ];
            let settings = settings.iter().chain(tls.iter().filter(|_| is_secure));
            let args = settings.map(|(flag, value)| format!("--{flag}={value}")).collect();
            let log = scratch.path().join(format!("{name}.log"));
            let mut member = EtcdMember {
                binary: binary.to_owned(),
                dir,
                log,
                client: *client,
                metrics_url: url(client) + "/metrics",
                args,
                child: None,
            };
            member.start()?;
            members.push(member);
        }
        let http = if is_secure { security.http_builder(None)? } else { http_builder() };
        let http = http.timeout(Duration::from_secs(5)).build()?;
        let access = if is_secure { Access::tls(&security, "h2")? } else { Access::default() };
        let root = access.clone();
        let mut cluster =
            Self { members, access, root, http, _relays: relays, _security: security, _scratch: scratch };
        let leader = cluster.wait_leader().await?;
        if is_secure {
            let password = format!("{:032x}", rand::random::<u128>());
            let mut client = EtcdClient::new(cluster.root.to(cluster.client(leader)))?;
            client.enable_authentication(&password).await?;
            cluster.root = cluster.root.with_token(client.authenticate("root", &password).await?);
            cluster.access = cluster.access.with_token(client.authenticate("bench", &password).await?);
        }
        Ok(cluster)
    }

    /// Waits for a leader that accepts writes.
    pub(super) async fn wait_leader(&self) -> Result<usize> {
        let found = poll("an etcd leader", SETTLE_TIMEOUT, async || {
            for (index, member) in self.members.iter().enumerate() {
                let probe = async { EtcdClient::new(self.root.to(member.client))?.is_leader().await };
                if member.child.is_some() && matches!(probe.await, Ok(true)) {
                    return Polled::Ready(index);
                }
            }
            Polled::NotYet("no member leads".to_owned())
        });
        let leader = found.await?;
        let writes = poll("etcd to accept a write", SETTLE_TIMEOUT, async || {
            let write =
                async { EtcdClient::new(self.root.to(self.client(leader)))?.put("ready", "".into()).await };
            match tokio::time::timeout(Duration::from_secs(2), write).await {
                Ok(Ok(())) => Polled::Ready(()),
                Ok(Err(error)) => Polled::NotYet(format!("{error:#}")),
                Err(elapsed) => Polled::NotYet(elapsed.to_string()),
            }
        });
        writes.await?;
        Ok(leader)
    }

    /// Waits until every member serves a linearizable read.
    pub(super) async fn wait_serving(&self) -> Result<()> {
        self.wait_leader().await?;
        for member in &self.members {
            let serves = poll("every member to serve", SETTLE_TIMEOUT, async || {
                let read = async { EtcdClient::new(self.root.to(member.client))?.get("ready").await };
                match tokio::time::timeout(Duration::from_secs(2), read).await {
                    Ok(Ok(_)) => Polled::Ready(()),
                    Ok(Err(error)) => Polled::NotYet(format!("{error:#}")),
                    Err(elapsed) => Polled::NotYet(elapsed.to_string()),
                }
            });
            serves.await?;
        }
        Ok(())
    }

    pub(super) fn client(&self, index: usize) -> SocketAddr {
        self.members[index].client
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.members.iter().filter_map(|member| member.child.as_ref().map(Child::id)).collect()
    }

    pub(super) fn data_dirs(&self) -> Vec<PathBuf> {
        self.members.iter().map(|member| member.dir.clone()).collect()
    }

    pub(super) fn kill(&mut self, index: usize) -> Result<()> {
        self.members[index].kill()
    }

    pub(super) fn start_member(&mut self, index: usize) -> Result<()> {
        self.members[index].start()
    }

    /// Stops a member (SIGSTOP), and waits until all its threads have stopped.
    pub(super) fn pause(&self, index: usize) -> Result<()> {
        let pid = self.members[index].pid()?;
        kill_process(pid, Signal::STOP)?;
        waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)?;
        Ok(())
    }

    pub(super) fn resume(&self, index: usize) -> Result<()> {
        Ok(kill_process(self.members[index].pid()?, Signal::CONT)?)
    }

    /// Sums each of these metrics without labels over all running members.
    pub(super) async fn metrics<const N: usize>(&self, names: [&str; N]) -> Result<[f64; N]> {
        let mut sums = [0.0; N];
        for member in self.members.iter().filter(|member| member.child.is_some()) {
            let url = &member.metrics_url;
            let text = self.http.get(url).send().await?.error_for_status()?.text().await?;
            for (sum, name) in sums.iter_mut().zip(names) {
                let value = text
                    .lines()
                    .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
                *sum += value.with_context(|| format!("{url} has no {name}"))?;
            }
        }
        Ok(sums)
    }
}

impl EtcdMember {
    fn pid(&self) -> Result<Pid> {
        self.child.as_ref().map(Pid::from_child).context("the member is not running")
    }

    fn start(&mut self) -> Result<()> {
        ensure!(self.child.is_none(), "{} is already running", self.dir.display());
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let mut command = Command::new(&self.binary);
        command.args(&self.args).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.child = Some(command.spawn().with_context(|| format!("start {}", self.binary.display()))?);
        Ok(())
    }

    fn kill(&mut self) -> Result<()> {
        let mut child = self.child.take().context("the member is not running")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }
}

impl Drop for EtcdMember {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Both fail only when the process is gone already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
