//! The destination of a backup: standard output, a file or a bucket.

use std::io::{self, ErrorKind, IsTerminal};
use std::path::{Path, PathBuf};

use holdfast_api::draft::Draft;
use holdfast_backup::{Checksum, ChecksumReader, Location, Upload};
use holdfast_cli::output;
use holdfast_runtime::exit::{ExitReason, Fatal};

/// The destination of a backup. Only standard output ever shows a partial one.
pub(super) enum BackupSink {
    Output,
    File(Draft, PathBuf),
    Bucket(Box<Upload>),
}

impl BackupSink {
    /// Opens a file, or standard output for `-`.
    pub(super) fn local(file: &Path, force: bool) -> Result<Self, Fatal> {
        if !super::is_standard(file) {
            let draft = Draft::begin(file, force).map_err(|error| not_written(file, &error))?;
            return Ok(Self::File(draft, file.to_owned()));
        }
        if io::stdout().is_terminal() {
            let why = "cannot write a backup to a terminal; give a file name or redirect standard output";
            return Err(Fatal::new(ExitReason::Usage, why));
        }
        Ok(Self::Output)
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), Fatal> {
        match self {
            Self::Output => output::bytes(bytes).map_err(|fatal| {
                if fatal.exit != ExitReason::OutputClosed {
                    return fatal;
                }
                // A closed pipe is normal for other output, but a partial backup is useless.
                Fatal::new(ExitReason::Refused, "standard output was closed; the backup is incomplete")
            }),
            Self::File(draft, file) => draft.write(bytes).map_err(|error| not_written(file, &error)),
            Self::Bucket(upload) => {
                upload.write(bytes).await.map_err(|error| failed("write", upload.location(), &error))
            }
        }
    }

    /// Stores the backup under its name, and checks that it reads back as `written`. Returns the URL of an object.
    pub(super) async fn keep(self, written: &Checksum) -> Result<Option<String>, Fatal> {
        match self {
            Self::Output => Ok(None),
            Self::File(draft, file) => {
                keep_file(draft, written).map(|()| None).map_err(|error| not_written(&file, &error))
            }
            Self::Bucket(mut upload) => {
                if let Err(error) = upload.finish(written).await {
                    upload.abort().await;
                    return Err(failed("write", upload.location(), &error));
                }
                upload.verify(written).await.map_err(|error| failed("verify", upload.location(), &error))?;
                Ok(Some(upload.location().to_string()))
            }
        }
    }

    /// Discards what was written.
    pub(super) async fn abort(self) {
        if let Self::Bucket(mut upload) = self {
            upload.abort().await;
        }
    }
}

/// Reads the file back from disk, and renames it to its target if it matches.
fn keep_file(mut draft: Draft, written: &Checksum) -> io::Result<()> {
    let mut stored = ChecksumReader::new(draft.read_back()?, Some(written.sha256()));
    io::copy(&mut stored, &mut io::sink())
        .map_err(|error| io::Error::other(format!("read-back verification failed: {error}")))?;
    draft.keep()
}

fn not_written(file: &Path, error: &io::Error) -> Fatal {
    let exit_reason =
        if error.kind() == ErrorKind::AlreadyExists { ExitReason::Conflict } else { ExitReason::Refused };
    Fatal::new(exit_reason, format!("cannot write {}: {error}; the destination is unchanged", file.display()))
}

/// Adds the operation and the URL to an error of the object store.
pub(super) fn failed(verb: &str, location: &Location, error: &Fatal) -> Fatal {
    Fatal::new(error.exit, format!("cannot {verb} {location}: {error}"))
}
