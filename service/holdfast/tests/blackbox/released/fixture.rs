//! The folders of `tests/fixtures`, and nodes on the data directories in them.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_storage::data_dir::record_access_mode;
use holdfast_tests::harness::{
    AccessMode, Addresses, Binary, Cluster, Node, NodeOptions, Polled, Scratch, in_checkout, poll,
};

use super::VOTERS;
use super::exchanges::RecordedExchange;

/// The test that listens here may use the recorded addresses.
const TURN: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 70, 91, 1), 9699);
const TURN_TIMEOUT: Duration = Duration::from_secs(900);

/// A folder of `tests/fixtures`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fixture(pub(crate) &'static str);

impl Fixture {
    pub(crate) fn file(self, name: &str) -> Result<PathBuf> {
        Ok(in_checkout("tests/fixtures").join(self.0).join(name).canonicalize()?)
    }

    pub(super) fn exchanges(self) -> Result<Vec<RecordedExchange>> {
        let lines = std::fs::read_to_string(self.file("exchanges.ndjson")?)?;
        lines.lines().map(|line| Ok(serde_json::from_str::<RecordedExchange>(line)?.corrected())).collect()
    }

    /// The options of every node that has its data: its key, if it is encrypted.
    pub(super) fn options(self) -> NodeOptions {
        let key =
            self.file("encryption.keys").map(|file| format!("--encryption-key-file={}", file.display()));
        NodeOptions { args: key.into_iter().collect(), env: Vec::new() }
    }

    /// Unpacks its data directories into `dir`, and opens them as an administrator would: most have bindings.
    pub(crate) fn unpack_into(self, dir: &Path) -> Result<()> {
        self.unpack_unchanged(dir)?;
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            if path.join("identity").exists() {
                record_access_mode(&path, AccessMode::Open)?;
            }
        }
        Ok(())
    }

    pub(super) fn unpack_unchanged(self, dir: &Path) -> Result<()> {
        let mut tar = Command::new("tar");
        tar.args(["--no-same-owner", "-xzf"]).arg(self.file("nodes.tar.gz")?).current_dir(dir);
        ensure!(tar.status().context("run tar")?.success(), "the nodes cannot be unpacked");
        Ok(())
    }

    /// Unpacks clusters of one voter, which can have any address.
    pub(crate) fn unpack(self) -> Result<Store> {
        let scratch = Scratch::durable()?;
        self.unpack_into(scratch.path())?;
        Ok(Store { fixture: self, scratch, turn: None })
    }

    /// Unpacks voters that find each other only at the addresses in their membership. Waits until no other test uses those.
    pub(crate) async fn unpack_at_recorded_addresses(self) -> Result<Store> {
        let turn = poll("the recorded addresses", TURN_TIMEOUT, async || {
            TcpListener::bind(TURN).map_or_else(|error| Polled::NotYet(error.to_string()), Polled::Ready)
        });
        Ok(Store { turn: Some(turn.await?), ..self.unpack()? })
    }
}

/// The data directories of a fixture. It must outlive their nodes.
pub(crate) struct Store {
    fixture: Fixture,
    scratch: Scratch,
    turn: Option<TcpListener>,
}

impl Store {
    /// Returns the node of a directory, without starting it.
    pub(crate) fn node(&self, name: &str) -> Result<Node> {
        let node = Node::new(&Binary::locate()?, self.scratch.path(), name, self.fixture.options())?;
        let number = self.turn.as_ref().and(VOTERS.iter().position(|voter| *voter == name));
        let Some(number) = number else { return Ok(node) };
        let host = Ipv4Addr::new(127, 70, 91, u8::try_from(number)? + 1);
        let at = |port| SocketAddr::from((host, port));
        Ok(node.at(Addresses { api: at(9700), peer: at(9701), gossip: at(9702), ops: at(9703) }))
    }

    /// Starts these nodes, and waits until they serve. Dropping the cluster kills them, and keeps their data.
    pub(crate) async fn resume(&self, names: &[&str]) -> Result<Cluster> {
        let nodes = names.iter().map(|name| self.node(name)).collect::<Result<_>>()?;
        Cluster::resume(nodes, Scratch::new()?).await
    }
}
