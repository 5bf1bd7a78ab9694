//! A private network for one test: every node has its own host, and each direction between two hosts can be cut.
//!
//! ```text
//!   n0 ──┐
//!   n1 ──┼── switch ── the test, which always reaches every node
//!   n2 ──┘     └────── drops the packets of each direction that is cut
//! ```
//!
//! Hosts are anonymous network namespaces with no route to the outside. Concurrent runs therefore cannot interfere, and
//! the kernel removes everything when the last process in it exits, even after a crash.
//!
//! It needs root, `unshare` and `nsenter` (util-linux), `ip` (iproute2) and `nft` (nftables).

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::harness::deadline;
use crate::harness::node::Addresses;

/// The API, peer, gossip and ops ports. They are fixed because each host runs one node.
const PORTS: [u16; 4] = [7700, 7701, 7702, 7703];
/// The last octet of the test's own address; those of the nodes count from 1.
const TEST_HOST: u8 = 254;
/// The switch's nftables rules. The set `cut` holds the (sender, receiver) pairs to drop.
const FILTER: &str = "
table bridge holdfast {
    set cut { type ipv4_addr . ipv4_addr; }
    chain forward {
        type filter hook forward priority 0;
        ip saddr . ip daddr @cut drop
    }
}
";
/// Worker threads of a scenario's runtime.
const WORKERS: usize = 2;

/// A network namespace, which lasts as long as this value or a process in it.
#[derive(Debug)]
struct NetNamespace {
    file: File,
}

impl NetNamespace {
    /// Creates a namespace with no connectivity.
    fn new() -> Result<Self> {
        let mut command = Command::new("unshare");
        command.args(["--net", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("run unshare, which is part of util-linux")?;
        let entered = namespace_of(&mut child);
        // The child exits when its input is closed.
        let output = deadline::finish(child).context("wait for unshare")?;
        let message = String::from_utf8_lossy(&output.stderr);
        let file = entered.with_context(|| format!("make a network namespace: {}", message.trim()))?;
        Ok(Self { file })
    }

    /// A path through which other processes can open the namespace while this value exists.
    fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd())
    }

    /// Moves this thread into the namespace. Threads and processes that it starts later inherit it.
    fn enter(&self) -> Result<()> {
        let entered = move_into_link_name_space(self.file.as_fd(), Some(LinkNameSpaceType::Network));
        entered.context("enter a network namespace")
    }

    /// Builds a command that runs `program` in the namespace. `nsenter` execs it, so it keeps the process id.
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path())).arg(program);
        command
    }

    /// Runs `program` in the namespace with `script` on its standard input.
    fn configure(&self, program: &str, args: &[&str], script: &str) -> Result<()> {
        let mut command = self.command(Path::new(program));
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().context("run nsenter, which is part of util-linux")?;
        let mut input = child.stdin.take().context("a program has an input")?;
        let written = input.write_all(script.as_bytes());
        drop(input);
        let output = deadline::finish(child).with_context(|| format!("wait for {program}"))?;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{program}: {}: {}\n{script}", output.status, message.trim());
        written.with_context(|| format!("write to the input of {program}"))
    }
}

/// Opens the namespace of a child that echoes its input. The echo proves that it has entered the namespace.
fn namespace_of(child: &mut Child) -> io::Result<File> {
    let (Some(input), Some(output)) = (&mut child.stdin, &mut child.stdout) else {
        return Err(io::Error::other("the child has no input and output"));
    };
    input.write_all(b"\n")?;
    output.read_exact(&mut [0])?;
    File::open(format!("/proc/{}/ns/net", child.id()))
}

/// A host for one node.
#[derive(Clone, Debug)]
pub struct Host {
    namespace: Arc<NetNamespace>,
    address: Ipv4Addr,
}

impl Host {
    fn new(number: u8) -> Result<Self> {
        Ok(Self { namespace: Arc::new(NetNamespace::new()?), address: Ipv4Addr::new(10, 77, 0, number) })
    }

    /// Assigns the host's address. Its link must exist.
    fn assign_address(&self) -> Result<()> {
        let script = format!("link set lo up\naddress add {}/24 dev eth0\nlink set eth0 up\n", self.address);
        self.namespace.configure("ip", &["-batch", "-"], &script)
    }

    /// The listen addresses of a node on this host.
    pub fn addresses(&self) -> Addresses {
        let [api, peer, gossip, ops] = PORTS.map(|port| SocketAddr::from((self.address, port)));
        Addresses { api, peer, gossip, ops }
    }

    /// Builds a command that runs `program` on this host.
    pub fn command(&self, program: &Path) -> Command {
        self.namespace.command(program)
    }
}

/// The hosts and the switch that connects them.
#[derive(Debug)]
pub struct Network {
    switch: NetNamespace,
    test: Host,
    hosts: Vec<Host>,
}

impl Network {
    /// Connects `nodes` hosts with each other and with the test, without partitions.
    pub fn new(nodes: usize) -> Result<Self> {
        ensure!(rustix::process::geteuid().is_root(), "this test needs root, to create a network");
        let numbers = (1..TEST_HOST).take(nodes);
        let hosts = numbers.map(Host::new).collect::<Result<Vec<_>>>()?;
        ensure!(hosts.len() == nodes, "a network cannot hold {nodes} nodes");
        let network = Self { switch: NetNamespace::new()?, test: Host::new(TEST_HOST)?, hosts };
        let mut wiring = "link add switch type bridge\nlink set switch up\n".to_owned();
        for (port, host) in network.all().enumerate() {
            let path = host.namespace.path();
            wiring += &format!("link add port{port} type veth peer name eth0 netns {path}\n");
            wiring += &format!("link set port{port} master switch up\n");
        }
        network.switch.configure("ip", &["-batch", "-"], &wiring)?;
        network.all().try_for_each(Host::assign_address)?;
        network.switch.configure("nft", &["-f", "-"], FILTER)?;
        Ok(network)
    }

    fn all(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().chain([&self.test])
    }

    /// The hosts for nodes.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Atomically cuts the directions for which `is_cut(from, to)` is true, by host index, and restores all others.
    pub fn cut(&self, is_cut: impl Fn(usize, usize) -> bool) -> Result<()> {
        let mut directions = Vec::new();
        for (from, sender) in self.hosts.iter().enumerate() {
            for (to, receiver) in self.hosts.iter().enumerate() {
                if from != to && is_cut(from, to) {
                    directions.push(format!("{} . {}", sender.address, receiver.address));
                }
            }
        }
        let mut script = "flush set bridge holdfast cut\n".to_owned();
        if !directions.is_empty() {
            script += &format!("add element bridge holdfast cut {{ {} }}\n", directions.join(", "));
        }
        self.switch.configure("nft", &["-f", "-"], &script)
    }

    /// Removes all partitions.
    pub fn heal(&self) -> Result<()> {
        self.cut(|_, _| false)
    }

    /// Runs a scenario on the test's own host, in a separate runtime that reaches only this network.
    pub fn run(self, scenario: impl AsyncFnOnce(Self) -> Result<()> + Send + 'static) -> Result<()> {
        let name = std::thread::current().name().unwrap_or_default().to_owned();
        let thread_handle = std::thread::Builder::new().name(name).spawn(move || -> Result<()> {
            self.test.namespace.enter()?;
            // The runtime's threads inherit this thread's namespace.
            let mut runtime = tokio::runtime::Builder::new_multi_thread();
            let runtime = runtime.worker_threads(WORKERS).enable_all().build().context("make a runtime")?;
            runtime.block_on(scenario(self))
        })?;
        thread_handle.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};
    use std::time::Duration;

    use super::*;

    /// Runs `make` in the host's namespace. A socket stays in that namespace whichever thread uses it.
    fn on<T: Send>(host: &Host, make: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let made = scope.spawn(|| {
                host.namespace.enter().unwrap();
                make()
            });
            made.join().unwrap()
        })
    }

    fn socket(host: &Host) -> UdpSocket {
        let socket = on(host, || UdpSocket::bind((host.address, 0)).unwrap());
        socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        socket
    }

    fn pass(from: &UdpSocket, to: &UdpSocket, text: &str) {
        from.send_to(text.as_bytes(), to.local_addr().unwrap()).unwrap();
    }

    fn received(socket: &UdpSocket) -> String {
        let mut bytes = [0; 16];
        let (length, _) = socket.recv_from(&mut bytes).unwrap();
        String::from_utf8(bytes[..length].to_vec()).unwrap()
    }

    #[test]
    #[ignore = "needs root: make test-all"]
    fn a_partition_drops_packets_in_one_direction_only() {
        let network = Network::new(2).unwrap();
        let [one, other] = [0, 1].map(|index| socket(&network.hosts()[index]));
        pass(&one, &other, "whole");
        assert_eq!(received(&other), "whole");
        network.cut(|from, to| (from, to) == (0, 1)).unwrap();
        pass(&one, &other, "lost");
        pass(&other, &one, "back");
        assert_eq!(received(&one), "back");
        network.heal().unwrap();
        pass(&one, &other, "healed");
        assert_eq!(received(&other), "healed");
    }

    #[test]
    #[ignore = "needs root: make test-all"]
    fn a_scenario_reaches_every_host_despite_partitions() {
        let network = Network::new(2).unwrap();
        network.cut(|_, _| true).unwrap();
        let listeners: Vec<_> = network
            .hosts()
            .iter()
            .map(|host| on(host, || TcpListener::bind(host.addresses().api).unwrap()))
            .collect();
        let reached = network.run(async |network: Network| -> Result<()> {
            for host in network.hosts() {
                tokio::net::TcpStream::connect(host.addresses().api).await?;
            }
            Ok(())
        });
        reached.unwrap();
        assert_eq!(listeners.len(), 2);
    }
}
