//! Locates the `holdfast` binary under test.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::harness::deadline;

/// Overrides the binary under test. The default is the one from the same build as the test.
const BINARY_ENV: &str = "HOLDFAST_BIN";

/// The `holdfast` binary under test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binary {
    path: PathBuf,
}

impl Binary {
    /// Returns `HOLDFAST_BIN`, or the `holdfast` that Cargo has built for the running test.
    pub fn locate() -> Result<Self> {
        if let Some(path) = std::env::var_os(BINARY_ENV) {
            return Self::at(PathBuf::from(path))
                .with_context(|| format!("use the binary named by {BINARY_ENV}"));
        }
        Self::built("holdfast")
    }

    /// Returns `holdfast-seeded` of the same build, in which `HOLDFAST_SEEDED_BUG` enables a known bug.
    pub fn locate_seeded() -> Result<Self> {
        Self::at(Self::locate()?.path.with_file_name("holdfast-seeded"))
    }

    /// Returns a program of the same build as the running test. Cargo builds those of the test's own package first.
    pub fn built(name: &str) -> Result<Self> {
        // Older versions of Cargo name the programs only to the compiler.
        if let Some(server) = std::env::var_os("CARGO_BIN_EXE_holdfast") {
            return Self::at(Path::new(&server).with_file_name(name));
        }
        Self::beside(&std::env::current_exe().context("find the running test")?, name)
    }

    /// Returns a program of the build that produced `test`, a file in `<profile>/deps`.
    fn beside(test: &Path, name: &str) -> Result<Self> {
        let profile = test.parent().and_then(Path::parent).context("find the profile's directory")?;
        Self::at(profile.join(name)).context("build it with `cargo build --workspace`")
    }

    /// The binary at `path`, which must exist.
    pub fn at(path: PathBuf) -> Result<Self> {
        if !path.is_file() {
            bail!("no holdfast binary at {}", path.display());
        }
        Ok(Self { path })
    }

    /// Wraps the binary in a script, stored in `dir`, that first runs the shell `commands`.
    pub fn prepared(&self, dir: &Path, commands: &str) -> Result<Self> {
        let script = dir.join("holdfast");
        // The commands may change the working directory.
        let program = self.path.canonicalize().context("find the binary")?;
        write_program(&script, &format!("{commands}\nexec '{}' \"$@\"", program.display()))?;
        Self::at(script)
    }

    /// Returns the highest cluster level that it supports.
    pub fn supported_level(&self) -> Result<u32> {
        let output =
            deadline::output(Command::new(&self.path).arg("--version")).context("get the version")?;
        let text = String::from_utf8(output.stdout)?;
        let level = text.lines().find_map(|line| line.strip_prefix("highest supported cluster level: "));
        Ok(level.context("it prints no level")?.parse()?)
    }

    /// The path of the binary.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Writes an executable shell script.
///
/// A child process does the writing. A file that is open for writing cannot be executed, and a child that another test
/// forks briefly inherits every descriptor of this process.
pub fn write_program(path: &Path, text: &str) -> Result<()> {
    let write = "printf '#!/bin/sh\\n%s\\n' \"$1\" >\"$0\" && chmod +x \"$0\"";
    let written = deadline::output(Command::new("sh").args(["-c", write]).arg(path).arg(text));
    if !written.context("run a shell")?.status.success() {
        bail!("{} cannot be written", path.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binary_is_beside_the_directory_of_the_test() {
        let target = tempfile::tempdir().unwrap();
        let deps = target.path().join("debug/deps");
        std::fs::create_dir_all(&deps).unwrap();
        let error = Binary::beside(&deps.join("blackbox-1"), "holdfast").unwrap_err();
        assert!(format!("{error:#}").contains("cargo build --workspace"), "{error:#}");
        std::fs::write(target.path().join("debug/holdfast"), b"").unwrap();
        let binary = Binary::beside(&deps.join("blackbox-1"), "holdfast").unwrap();
        assert_eq!(binary.path(), target.path().join("debug/holdfast"));
    }
}
