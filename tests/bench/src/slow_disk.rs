//! A preloaded library that delays every sync of a process. It needs the C compiler that the build needs too.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::Scratch;

const LIBRARY: &str = "slow_disk.so";

/// The compiled library. Dropping it removes the file.
pub(super) struct SlowDisk {
    scratch: Scratch,
}

impl SlowDisk {
    pub(super) fn compile(delay: Duration) -> Result<Self> {
        let scratch = Scratch::new()?;
        let source = scratch.path().join("slow_disk.c");
        std::fs::write(&source, include_str!("slow_disk.c"))?;
        let mut command = Command::new("cc");
        command.args(["-shared", "-fPIC", "-O2"]).arg(format!("-DDELAY_NS={}", delay.as_nanos()));
        let output =
            command.arg(source).arg("-o").arg(scratch.path().join(LIBRARY)).output().context("run cc")?;
        ensure!(output.status.success(), "cc failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(Self { scratch })
    }

    /// Returns the environment variable that loads the library into a process.
    pub(super) fn variable(&self) -> (String, String) {
        ("LD_PRELOAD".to_owned(), self.scratch.path().join(LIBRARY).display().to_string())
    }
}
