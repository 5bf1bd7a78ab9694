//! Faults of one node's host: a disk that is slow or hangs, and wrong clocks. A preloaded library injects them, which needs the C compiler
//! that the build needs too.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::harness::{Node, NodeOptions, Scratch, deadline};

const LIBRARY: &str = "host_faults.so";

/// The compiled library, and the files that control it. A restart of a node ends its faults.
#[derive(Debug)]
pub struct HostFaults {
    scratch: Scratch,
}

impl HostFaults {
    /// Compiles the library.
    pub fn compile() -> Result<Self> {
        let scratch = Scratch::new()?;
        let source = scratch.path().join("host_faults.c");
        std::fs::write(&source, include_str!("host_faults.c"))?;
        let mut command = Command::new("cc");
        command.args(["-shared", "-fPIC"]).arg(source).arg("-o").arg(scratch.path().join(LIBRARY));
        let output = deadline::output(&mut command).context("run cc")?;
        ensure!(output.status.success(), "cc failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(Self { scratch })
    }

    /// Returns the options of a node that loads the library.
    pub fn options(&self) -> NodeOptions {
        let dir = self.scratch.path();
        let env = [("LD_PRELOAD", dir.join(LIBRARY)), ("HOST_FAULTS_DIR", dir.to_owned())];
        let env = env.map(|(name, path)| (name.to_owned(), path.display().to_string())).to_vec();
        NodeOptions { args: Vec::new(), env }
    }

    /// Makes the node's syncs hang, or lets them continue.
    pub fn hang_syncs(&self, node: &Node, hang: bool) -> Result<()> {
        self.set(node, 0, hang.into())
    }

    /// Makes each of the node's syncs take a random time between two numbers of milliseconds.
    pub fn delay_syncs(&self, node: &Node, (min_ms, max_ms): (u16, u16)) -> Result<()> {
        self.set(node, 3, min_ms.into())?;
        self.set(node, 4, max_ms.into())
    }

    /// Makes the node's writes to files hang, as on a frozen file system, or lets them continue.
    pub fn hang_writes(&self, node: &Node, hang: bool) -> Result<()> {
        self.set(node, 5, hang.into())
    }

    /// Sets the node's wall clock ahead of the real one.
    pub fn offset_wall_clock(&self, node: &Node, seconds: i64) -> Result<()> {
        self.set(node, 1, seconds)
    }

    /// Makes the node's monotonic clock run faster from now on. Call this once for a process.
    pub fn speed_up_monotonic_clock(&self, node: &Node, percent: u8) -> Result<()> {
        self.set(node, 2, percent.into())
    }

    fn set(&self, node: &Node, field: u64, value: i64) -> Result<()> {
        let path = self.scratch.path().join(node.process_id().context("the node does not run")?.to_string());
        Ok(File::options().write(true).open(path)?.write_all_at(&value.to_ne_bytes(), 8 * field)?)
    }
}
