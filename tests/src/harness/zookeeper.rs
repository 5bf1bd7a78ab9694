//! Runs ZooKeeper itself, and Java programs with its libraries.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdfast_zookeeper_wire::{Client, ConnectRequest, Op, Request};

use crate::harness::{Polled, PortReservation, Scratch, in_checkout, poll};

/// An ensemble on the loopback address, which ends when this is dropped.
pub struct Zookeeper {
    pub addresses: Vec<SocketAddr>,
    pub processes: Vec<Child>,
    scratch: Scratch,
}

impl Zookeeper {
    /// Installs ZooKeeper and its clients if necessary, and returns their directory.
    pub fn tools() -> Result<PathBuf> {
        let output = Command::new(in_checkout(".ci/tools/get-zookeeper")).output()?;
        ensure!(output.status.success(), "get-zookeeper: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().into())
    }

    /// Returns the command for Java. Unless it `is_measured`, it starts quickly rather than runs fast.
    pub fn java(is_measured: bool) -> Result<Command> {
        let tools = Self::tools()?;
        let mut java = Command::new(tools.join("java"));
        java.args(["-Xmx1g", "-XX:-UsePerfData", "-cp"]).arg(tools.join("jars/*"));
        java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"].iter().filter(|_| !is_measured));
        Ok(java)
    }

    /// Starts servers with default settings, but with TTL nodes, without a limit on connections, and without deleting containers.
    pub async fn start(count: usize, is_measured: bool) -> Result<Self> {
        let ports = PortReservation::take(3 * count)?.release()?;
        let scratch = if is_measured { Scratch::durable()? } else { Scratch::new()? };
        let mut this = Self { addresses: ports[..count].to_vec(), processes: Vec::new(), scratch };
        let members = ports[count..]
            .chunks(2)
            .zip(1..)
            .map(|(own, id)| format!("server.{id}={}:{}\n", own[0], own[1].port()));
        let members: String = members.filter(|_| count > 1).collect();
        for (address, id) in this.addresses.iter().zip(1..) {
            let dir = this.scratch.path().join(format!("{id}"));
            let host = address.ip();
            let port = address.port();
            let settings =
                "initLimit=10\nsyncLimit=5\ndataDir=./.\nadmin.enableServer=false\nmaxClientCnxns=0";
            std::fs::create_dir(&dir)?;
            std::fs::write(dir.join("myid"), format!("{id}"))?;
            std::fs::write(
                dir.join("zoo.cfg"),
                format!("{settings}\nclientPortAddress={host}\nclientPort={port}\n{members}"),
            )?;
            let main = [
                "-Dzookeeper.extendedTypesEnabled=true",
                "-Dznode.container.checkIntervalMs=86400000",
                "org.apache.zookeeper.server.quorum.QuorumPeerMain",
                "./zoo.cfg",
            ];
            this.processes.push(
                Self::java(is_measured)?.args(main).current_dir(dir).spawn().context("start ZooKeeper")?,
            );
        }
        wait_for_sessions(&this.addresses).await.map(|()| this)
    }
}

impl Drop for Zookeeper {
    fn drop(&mut self) {
        // An error means that it has exited.
        self.processes.iter_mut().for_each(|process| drop(process.kill().and_then(|()| process.wait())));
    }
}

/// Waits until each of these servers grants a session.
async fn wait_for_sessions(addresses: &[SocketAddr]) -> Result<()> {
    for address in addresses {
        let attempt = async || {
            Client::connect(address, ConnectRequest::new(10_000))
                .await?
                .run(Request::new(Op::CloseSession, ""))
                .await
        };
        let check = async || match tokio::time::timeout(Duration::from_secs(3), attempt()).await {
            Ok(Ok(_)) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        };
        poll("a ZooKeeper session", Duration::from_secs(60), check).await?;
    }
    Ok(())
}

/// Sends a four-letter word, and returns the response.
pub async fn four_letter_word(address: SocketAddr, word: &str) -> Result<String> {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mut stream = tokio::net::TcpStream::connect(address).await?;
    let mut text = String::new();
    stream.write_all(word.as_bytes()).await?;
    stream.read_to_string(&mut text).await?;
    Ok(text)
}

impl crate::harness::Cluster {
    /// Waits until every node serves the ZooKeeper API, and returns its addresses.
    pub async fn wait_zookeeper(&self) -> Result<Vec<SocketAddr>> {
        let addresses: Vec<_> = self.nodes().iter().map(crate::harness::Node::zookeeper_address).collect();
        for address in &addresses {
            let check = async || match four_letter_word(*address, "isro").await {
                Ok(text) if text == "rw" => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            };
            poll("the ZooKeeper API", Duration::from_secs(60), check).await?;
        }
        Ok(addresses)
    }
}
