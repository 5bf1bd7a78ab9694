//! The node of a scenario.
//!
//! It is one of `holdfast dev`. A `Cluster` first compiles the schemas of the API, which takes more CPU time than most scenarios.

use std::fs::File;
use std::net::SocketAddr;
use std::process::Stdio;

use anyhow::{Context, Result};
use holdfast_tests::harness::{Binary, Scratch};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;
use tokio::time::timeout;

use crate::clients::driver::TIMEOUT;
use crate::clients::without_settings;

pub(super) struct DevNode {
    pub(super) address: SocketAddr,
    process: Child,
    _scratch: Scratch,
}

impl DevNode {
    pub(super) async fn start() -> Result<Self> {
        let scratch = Scratch::new()?;
        let log = scratch.path().join("log");
        let mut command = without_settings(Binary::locate()?.path());
        command.args(["dev", "--nodes=1", "--base-port=0", "--output=json", "--stop-with-stdin"]);
        // After a panic, its closed input ends it together with its node.
        command.kill_on_drop(false).env("TMPDIR", scratch.path());
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&log)?).spawn()?;
        let mut output = BufReader::new(process.stdout.as_mut().context("the output is piped")?).lines();
        let line = timeout(TIMEOUT, output.next_line()).await.context("the node does not serve")??;
        let line =
            line.with_context(|| format!("the node has exited: {:?}", std::fs::read_to_string(&log)))?;
        let started: Value = serde_json::from_str(&line)?;
        let address =
            started["endpoint"].as_str().context("no endpoint")?.trim_start_matches("http://").parse()?;
        Ok(Self { address, process, _scratch: scratch })
    }

    pub(super) async fn stop(mut self) -> Result<()> {
        drop(self.process.stdin.take());
        timeout(TIMEOUT, self.process.wait()).await.context("the node does not stop")??;
        Ok(())
    }
}
