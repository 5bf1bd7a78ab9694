//! Libraries that are preloaded into the nodes. They need the C compiler that the build needs too.

use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::Scratch;

const LIBRARY: &str = "preload.so";
const CLOCK_FILE: &str = "clock";

/// A compiled library. Dropping it removes its files.
pub(super) struct Preload {
    scratch: Scratch,
}

impl Preload {
    /// Returns a library that delays every sync.
    pub(super) fn slow_disk(delay: Duration) -> Result<Self> {
        let definition = format!("-DDELAY_NS={}", delay.as_nanos());
        Self::compile(Scratch::new()?, include_str!("slow_disk.c"), &definition)
    }

    /// Returns a library with which [`Self::set_clock_ahead`] moves the monotonic clock.
    pub(super) fn movable_clock() -> Result<Self> {
        let scratch = Scratch::new()?;
        let file = scratch.path().join(CLOCK_FILE);
        std::fs::write(&file, 0_u64.to_ne_bytes())?;
        Self::compile(scratch, include_str!("movable_clock.c"), &format!("-DCLOCK_FILE={file:?}"))
    }

    fn compile(scratch: Scratch, source: &str, definition: &str) -> Result<Self> {
        let file = scratch.path().join("preload.c");
        std::fs::write(&file, source)?;
        let mut command = Command::new("cc");
        command.args(["-shared", "-fPIC", "-O2", definition]).arg(file).arg("-ldl");
        let output = command.arg("-o").arg(scratch.path().join(LIBRARY)).output().context("run cc")?;
        ensure!(output.status.success(), "cc failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(Self { scratch })
    }

    /// Returns the environment variable that loads the library into a process.
    pub(super) fn variable(&self) -> (String, String) {
        ("LD_PRELOAD".to_owned(), self.scratch.path().join(LIBRARY).display().to_string())
    }

    /// Sets how far the clock of the processes is ahead of the real one, in whole seconds.
    pub(super) fn set_clock_ahead(&self, ahead: Duration) -> Result<()> {
        // The processes have mapped the file, so it must not be truncated.
        let file = std::fs::OpenOptions::new().write(true).open(self.scratch.path().join(CLOCK_FILE))?;
        Ok(file.write_all_at(&ahead.as_secs().to_ne_bytes(), 0)?)
    }
}
