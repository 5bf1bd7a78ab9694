//! The destination of the audit log: a file or standard output.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

pub(super) struct Output {
    /// `None` for standard output.
    file: Option<(PathBuf, File)>,
    /// Whether the last write failed, which may have left part of a line.
    is_failing: bool,
}

impl Output {
    pub(super) fn open(path: Option<&Path>) -> io::Result<Self> {
        let file = path.map(|path| open(path).map(|file| (path.to_owned(), file))).transpose()?;
        Ok(Self { file, is_failing: false })
    }

    /// Writes whole lines, and returns whether it succeeded. Blocks.
    pub(super) fn write(&mut self, lines: &str) -> bool {
        let result = self.try_write(lines);
        match (&result, self.is_failing) {
            (Err(error), false) => {
                tracing::warn!(%error, "cannot write the audit log; its lines are dropped")
            }
            (Ok(()), true) => tracing::info!("the audit log is being written again"),
            (Err(_), true) | (Ok(()), false) => {}
        }
        self.is_failing = result.is_err();
        result.is_ok()
    }

    fn try_write(&mut self, lines: &str) -> io::Result<()> {
        let output: &mut dyn Write = match &mut self.file {
            None => &mut io::stdout(),
            Some((path, file)) => {
                let opened = file.metadata()?;
                // Log rotation moves or deletes the file.
                if !path.metadata().is_ok_and(|now| (now.dev(), now.ino()) == (opened.dev(), opened.ino())) {
                    *file = open(path)?;
                }
                file
            }
        };
        if self.is_failing {
            output.write_all(b"\n")?;
        }
        output.write_all(lines.as_bytes())?;
        output.flush()
    }
}

/// Opens a file for appending. A named pipe without a reader is an error rather than a wait.
fn open(path: &Path) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let file = rustix::fs::open(path, flags, Mode::RUSR | Mode::WUSR | Mode::RGRP)?;
    rustix::fs::fcntl_setfl(&file, OFlags::APPEND)?;
    Ok(file.into())
}
