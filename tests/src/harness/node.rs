//! One `holdfast serve` process with its data directory, addresses and log.

use std::fs::OpenOptions;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_runtime::tls::AccessMode;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::harness::binary::Binary;
use crate::harness::log_tail::log_tail;
use crate::harness::loop_disk::{DiskSpec, LoopDisk};
use crate::harness::network::Host;
use crate::harness::poll::{Polled, poll};
use crate::harness::ports::PortReservation;
use crate::harness::security::Security;

/// Lines of a node's log that an error shows.
const LOG_LINES_SHOWN: usize = 40;
/// The service promises to exit within 25 s of SIGTERM; after this it is stuck.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// A small disk reserve, because all nodes share one disk. Tests of full disks override it.
const DISK_RESERVE: [&str; 2] = ["--disk-reserve-bytes", "1048576"];

/// The arguments that each node replaces by the addresses of its optional APIs.
const OPTIONAL_ADDRESSES: [&str; 2] = ["{etcd}", "{zookeeper}"];

/// Start options of a node, in addition to its name, directory and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeOptions {
    /// Extra arguments of `holdfast serve`.
    pub args: Vec<String>,
    /// Environment variables.
    pub env: Vec<(String, String)>,
}

impl NodeOptions {
    /// Turns the ZooKeeper API on, at [`Node::zookeeper_address`].
    #[must_use]
    pub fn with_zookeeper(mut self) -> Self {
        self.args.extend(["--zookeeper-listen", OPTIONAL_ADDRESSES[1]].map(str::to_owned));
        self
    }

    /// Turns the etcd API on, at [`Node::etcd_address`].
    #[must_use]
    pub fn with_etcd(mut self) -> Self {
        self.args.extend(["--etcd-listen", OPTIONAL_ADDRESSES[0]].map(str::to_owned));
        self
    }

    /// Starts a new cluster at a level below that of its build.
    #[must_use]
    pub fn with_level_max(mut self, level: u32) -> Self {
        self.env.push(("HOLDFAST_MAX_CLUSTER_LEVEL".to_owned(), level.to_string()));
        self
    }

    /// Gives the node several Tokio workers, as on a large host. With two CPUs it has one, and its tasks never run in parallel.
    #[must_use]
    pub fn with_workers(mut self) -> Self {
        self.env.push(("TOKIO_WORKER_THREADS".to_owned(), "4".to_owned()));
        self
    }
}

/// The listen addresses of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The REST API.
    pub api: SocketAddr,
    /// Raft.
    pub peer: SocketAddr,
    /// Gossip, UDP and TCP.
    pub gossip: SocketAddr,
    /// Probes and metrics.
    pub ops: SocketAddr,
}

/// A node. Dropping it kills and reaps its process; its data stays until the scratch directory is removed.
#[derive(Debug)]
pub struct Node {
    name: String,
    binary: Binary,
    options: NodeOptions,
    data_dir: PathBuf,
    log: PathBuf,
    addresses: Addresses,
    /// Picked at the first start with each optional API.
    optional_ports: [Option<u16>; 2],
    child: Option<Child>,
    // Unmounted after the process has exited.
    disk: Option<LoopDisk>,
    /// Its host in a private network, if it has one.
    host: Option<Host>,
    security: Option<Security>,
    mode: AccessMode,
}

impl Node {
    /// Picks addresses for a node called `name` that keeps its data and log below `dir`. Starts nothing.
    pub fn new(binary: &Binary, dir: &Path, name: &str, options: NodeOptions) -> Result<Self> {
        let data_dir = dir.join(name);
        std::fs::create_dir_all(&data_dir).with_context(|| format!("create {}", data_dir.display()))?;
        let log = dir.join(format!("{name}.log"));
        let name = name.to_owned();
        let binary = binary.clone();
        let addresses = pick_addresses()?;
        Ok(Self {
            name,
            binary,
            options,
            data_dir,
            log,
            addresses,
            optional_ports: [None; 2],
            child: None,
            disk: None,
            host: None,
            security: None,
            mode: AccessMode::Open,
        })
    }

    /// Places the node on its own host. Call this before the first start.
    #[must_use]
    pub fn on(mut self, host: &Host) -> Self {
        self.addresses = host.addresses();
        self.host = Some(host.clone());
        self
    }

    /// Sets the node's addresses. Call this before the first start.
    #[must_use]
    pub const fn at(mut self, addresses: Addresses) -> Self {
        self.addresses = addresses;
        self
    }

    /// Spawns the process. This does not wait until the node responds.
    pub fn start(&mut self) -> Result<()> {
        if self.is_running()? {
            bail!("node {} is running already", self.name);
        }
        for (port, name) in self.optional_ports.iter_mut().zip(OPTIONAL_ADDRESSES) {
            if port.is_none() && self.options.args.iter().any(|arg| arg == name) {
                *port = PortReservation::take(1)
                    .and_then(PortReservation::release)?
                    .first()
                    .map(SocketAddr::port);
            }
        }
        let log = OpenOptions::new().create(true).append(true).open(&self.log);
        let log = log.with_context(|| format!("open {}", self.log.display()))?;
        let program = self.binary.path();
        let mut command =
            self.host.as_ref().map_or_else(|| Command::new(program), |host| host.command(program));
        command.arg("serve").args(["--name", &self.name]).arg("--data-dir").arg(&self.data_dir);
        command.args(["--api-addr", &self.addresses.api.to_string()]);
        command.args(["--peer-addr", &self.addresses.peer.to_string()]);
        command.args(["--gossip-addr", &self.addresses.gossip.to_string()]);
        command.args(["--ops-addr", &self.addresses.ops.to_string()]);
        command.args(["--log-format", "json"]);
        let has_flag = |flag: &str| self.options.args.iter().any(|arg| arg == flag);
        if !has_flag(DISK_RESERVE[0]) {
            command.args(DISK_RESERVE);
        }
        for (flag, value) in self.security.iter().flat_map(|security| security.flags(self.mode)) {
            if !has_flag(flag) {
                command.arg(flag).arg(value);
            }
        }
        if !self.addresses.api.ip().is_loopback() {
            command.env("HOLDFAST_ACCESS", "open");
        }
        let optional = [self.etcd_address(), self.zookeeper_address()].map(|address| address.to_string());
        command.args(self.options.args.iter().map(|arg| {
            OPTIONAL_ADDRESSES.iter().position(|name| name == arg).map_or(arg, |at| &optional[at])
        }));
        if !has_flag("--advertise-host") {
            command.args(["--advertise-host", &self.addresses.api.ip().to_string()]);
        }
        command.envs(self.options.env.iter().map(|(key, value)| (key, value)));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().with_context(|| format!("start {}", self.binary.path().display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Gives the node a private disk. Call this before the first start.
    pub fn mount_disk(&mut self, spec: impl Into<DiskSpec>) -> Result<()> {
        self.disk = Some(LoopDisk::mount_on(&self.data_dir, spec)?);
        Ok(())
    }

    /// Its private disk.
    pub fn disk(&self) -> Result<&LoopDisk> {
        self.disk.as_ref().with_context(|| format!("node {} has no disk of its own", self.name))
    }

    /// Gives the files of its databases a second name in the folder `kept`, so that the node frees no space by deleting them.
    pub fn keep_files(&self) -> Result<()> {
        let dir = self.data_dir();
        std::fs::create_dir(dir.join("kept"))?;
        let status = Command::new("cp").args(["-al", "state", "log", "kept"]).current_dir(dir).status()?;
        ensure!(status.success(), "cannot link the files of node {}", self.name);
        Ok(())
    }

    /// Replaces the binary. Takes effect at the next start.
    pub fn set_binary(&mut self, binary: &Binary) {
        self.binary = binary.clone();
    }

    /// Sets the access mode, and the files that it needs. Takes effect at the next start.
    pub fn secure(&mut self, security: &Security, mode: AccessMode) {
        self.security = Some(security.clone());
        self.mode = mode;
    }

    /// Replaces the extra arguments, which override the flags of [`Self::secure`]. Takes effect at the next start.
    pub fn set_args(&mut self, args: Vec<String>) {
        self.options.args = args;
    }

    /// Sets an environment variable. Takes effect at the next start.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.options.env.push((name.to_owned(), value.to_owned()));
    }

    /// Picks new addresses after a first start found one in use. No other node may know the old ones. Does nothing on a
    /// private host, where no port can be in use.
    pub fn pick_other_addresses(&mut self) -> Result<()> {
        if self.host.is_none() {
            self.addresses = pick_addresses()?;
            self.optional_ports = [None; 2];
        }
        Ok(())
    }

    /// Empties the data directory, so that the next start creates a new node id. The process must not be running.
    pub fn wipe(&mut self) -> Result<()> {
        if self.is_running()? {
            bail!("node {} is running", self.name);
        }
        let dir = &self.data_dir;
        std::fs::remove_dir_all(dir).with_context(|| format!("wipe {}", dir.display()))?;
        std::fs::create_dir(dir).with_context(|| format!("make {}", dir.display()))
    }

    /// Moves the node to another local IP address, with the same ports, from its next start. Its peers are not
    /// informed.
    pub fn move_to(&mut self, host: IpAddr) {
        let Addresses { api, peer, gossip, ops } = &mut self.addresses;
        for address in [api, peer, gossip, ops] {
            address.set_ip(host);
        }
    }

    /// Moves only the gossip listener to another IP address, from the next start.
    pub fn gossip_at(&mut self, host: IpAddr) {
        self.addresses.gossip.set_ip(host);
    }

    /// Whether the process is running. A paused one counts as running.
    pub fn is_running(&mut self) -> Result<bool> {
        let Some(child) = &mut self.child else { return Ok(false) };
        if child.try_wait().context("check whether the process runs")?.is_none() {
            return Ok(true);
        }
        self.child = None;
        Ok(false)
    }

    /// Kills the process at once (SIGKILL) and waits until it is gone.
    pub fn kill(&mut self) -> Result<()> {
        let Some(mut child) = self.child.take() else { bail!("node {} is not running", self.name) };
        child.kill().context("kill the process")?;
        child.wait().context("wait for the killed process")?;
        Ok(())
    }

    /// Sends SIGKILL without waiting; [`kill`](Self::kill) still has to reap the process.
    pub fn send_kill(&mut self) -> Result<()> {
        self.signal(Signal::KILL)
    }

    /// Sends SIGTERM and waits for the exit status.
    pub async fn stop(&mut self) -> Result<ExitStatus> {
        self.terminate()?;
        self.wait_exit(STOP_TIMEOUT).await
    }

    /// Sends SIGTERM without waiting, so that a test can observe the shutdown.
    pub fn terminate(&mut self) -> Result<()> {
        self.signal(Signal::TERM)
    }

    /// Waits until the process exits by itself.
    pub async fn wait_exit(&mut self, limit: Duration) -> Result<ExitStatus> {
        let Some(child) = &mut self.child else { bail!("node {} is not running", self.name) };
        let status = poll("the process to end", limit, async || match child.try_wait() {
            Ok(Some(status)) => Polled::Ready(status),
            Ok(None) => Polled::NotYet("it runs".to_owned()),
            Err(error) => Polled::NotYet(error.to_string()),
        });
        let status = status.await.with_context(|| self.describe())?;
        self.child = None;
        Ok(status)
    }

    /// Pauses the process (SIGSTOP). When this returns, none of its threads runs.
    pub fn pause(&mut self) -> Result<()> {
        self.signal(Signal::STOP)?;
        // One thread handles the signal and stops the others, which keep running until it is scheduled. An exit also
        // ends the wait, and `NOWAIT` leaves its status to be collected.
        let change = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        let child = self.child.as_ref().context("it was there a moment ago")?;
        waitid(WaitId::Pid(Pid::from_child(child)), change).context("wait for the process to stop")?;
        Ok(())
    }

    /// Resumes a paused process (SIGCONT).
    pub fn resume(&mut self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Kills the process if it runs, and starts it on the same data and addresses.
    pub fn restart(&mut self) -> Result<()> {
        if self.is_running()? {
            self.kill()?;
        }
        self.start()
    }

    /// Sends any signal.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        // This check prevents a signal to a reused process id: a child that exits afterwards stays a zombie until it is
        // reaped.
        if !self.is_running()? {
            bail!("node {} is not running; its log ends:\n{}", self.name, self.log_tail());
        }
        let Some(child) = &self.child else { bail!("node {} is not running", self.name) };
        kill_process(Pid::from_child(child), signal).context("signal the process")
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its binary.
    pub fn binary(&self) -> &Binary {
        &self.binary
    }

    /// Its listen addresses.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// The address of its etcd API, once it was started with [`NodeOptions::with_etcd`].
    pub fn etcd_address(&self) -> SocketAddr {
        SocketAddr::new(self.addresses.api.ip(), self.optional_ports[0].unwrap_or(0))
    }

    /// The address of its ZooKeeper API, once it was started with [`NodeOptions::with_zookeeper`].
    pub fn zookeeper_address(&self) -> SocketAddr {
        SocketAddr::new(self.addresses.api.ip(), self.optional_ports[1].unwrap_or(0))
    }

    /// Its process id, if it was started and has not been reaped.
    pub fn process_id(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Its data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The file that its output goes to.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// The access mode that [`Self::secure`] has set.
    pub const fn mode(&self) -> AccessMode {
        self.mode
    }

    /// The base URL of its REST API: `https` in a secure mode.
    pub fn api_url(&self) -> String {
        if self.mode.is_secure() { self.tls_url() } else { self.plain_url() }
    }

    /// The `https` URL of its API port.
    pub fn tls_url(&self) -> String {
        format!("https://{}", self.addresses.api)
    }

    /// The `http` URL of its API port.
    pub fn plain_url(&self) -> String {
        format!("http://{}", self.addresses.api)
    }

    /// The base URL of its probes and metrics.
    pub fn ops_url(&self) -> String {
        format!("http://{}", self.addresses.ops)
    }

    /// The last lines of its output.
    pub fn log_tail(&self) -> String {
        log_tail(&self.log, LOG_LINES_SHOWN)
    }

    /// Its name and log tail, for an error message.
    pub fn describe(&self) -> String {
        format!("node {}, whose log ends:\n{}", self.name, self.log_tail())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Both fail only when the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn pick_addresses() -> Result<Addresses> {
    let ports = PortReservation::take(4).and_then(PortReservation::release).context("pick free ports")?;
    match ports.as_slice() {
        [api, peer, gossip, ops] => Ok(Addresses { api: *api, peer: *peer, gossip: *gossip, ops: *ops }),
        other => bail!("asked for 4 ports, got {}", other.len()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;
    use crate::harness::binary::write_program;

    /// A stand-in for the service that logs its arguments and keeps running.
    const SCRIPT: &str = "echo \"$@\"\nexec sleep 1000";

    fn state_of(pid: u32) -> String {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit(") ").next().unwrap_or_default().chars().take(1).collect()
    }

    async fn wait_state(pid: u32, wanted: &str) {
        let what = format!("process state {wanted:?}");
        let reached = poll(&what, Duration::from_secs(10), async || {
            let state = state_of(pid);
            if state == wanted { Polled::Ready(()) } else { Polled::NotYet(state) }
        });
        reached.await.unwrap();
    }

    #[tokio::test]
    async fn a_process_is_started_paused_stopped_killed_and_never_left_behind() {
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("holdfast");
        write_program(&script, SCRIPT).unwrap();
        let binary = Binary::at(script).unwrap();
        let options = NodeOptions { args: vec!["--extra".to_owned()], env: vec![] };
        let mut node = Node::new(&binary, dir.path(), "n0", options).unwrap();
        assert!(node.stop().await.is_err(), "stopped what does not run");

        node.start().unwrap();
        assert!(node.start().is_err(), "started twice");
        let expected = format!("--api-addr {}", node.addresses().api);
        let logged = poll("the arguments in the log", Duration::from_secs(10), async || {
            let tail = node.log_tail();
            if tail.ends_with("--extra --advertise-host 127.0.0.1") {
                Polled::Ready(tail)
            } else {
                Polled::NotYet(tail)
            }
        });
        let logged = logged.await.unwrap();
        assert!(logged.starts_with("serve --name n0") && logged.contains(&expected), "{logged}");

        let pid = node.child.as_ref().unwrap().id();
        node.pause().unwrap();
        assert_eq!(state_of(pid), "T", "it stands still at once");
        assert!(node.is_running().unwrap());
        node.resume().unwrap();
        wait_state(pid, "S").await;
        assert_eq!(node.stop().await.unwrap().signal(), Some(15));
        assert!(!node.is_running().unwrap());

        node.start().unwrap();
        let pid = node.child.as_ref().unwrap().id();
        node.pause().unwrap();
        node.restart().unwrap();
        assert_eq!(state_of(pid), "", "the killed process is reaped");
        let pid = node.child.as_ref().unwrap().id();
        node.pause().unwrap();
        drop(node);
        assert_eq!(state_of(pid), "", "the dropped node's process is reaped");
    }
}
