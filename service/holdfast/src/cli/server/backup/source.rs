//! Opens a stored backup: a file, standard input or an object, encrypted or not.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_backup::{Identities, Location, Store};
use holdfast_cli::output;
use holdfast_cli::run::runtime;
use holdfast_runtime::exit::Fatal;
use holdfast_storage::encryption::PrivateFile;
use tokio::runtime::Runtime;

/// The flags of the commands that read a backup.
#[derive(Debug, Args)]
pub(in crate::cli::server) struct SourceArgs {
    /// age identity file that decrypts the backup; may be repeated
    #[arg(long, value_name = "PATH")]
    identity_file: Vec<PathBuf>,
    /// Fail unless the stored backup has this SHA-256
    #[arg(long, value_name = "HEX", value_parser = sha256)]
    pub(in crate::cli::server) sha256: Option<String>,
}

fn sha256(text: &str) -> Result<String, &'static str> {
    let is_valid = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_valid.then(|| text.to_owned()).ok_or("expected 64 hexadecimal digits")
}

impl SourceArgs {
    /// Reads the identity files.
    pub(in crate::cli::server) fn identities(&self) -> Result<Identities, Fatal> {
        Identities::read(&self.identity_file)
    }
}

/// Returns the location that an argument names, if it is an `s3://` URL.
pub(in crate::cli::server) fn location(file: &Path) -> Result<Option<Location>, Fatal> {
    file.to_str().filter(|text| text.starts_with("s3://")).map(Location::parse).transpose()
}

/// The origin of a stored backup.
pub(in crate::cli::server) enum Source {
    Input,
    File(File),
    /// The copy of a pipe.
    Copy(PrivateFile),
    Object(Box<(Runtime, Store)>),
}

impl Source {
    /// Opens the object at `location`, or else `file`.
    pub(in crate::cli::server) fn open(file: &Path, location: Option<Location>) -> io::Result<Self> {
        let Some(location) = location else { return File::open(file).map(Self::File) };
        let runtime = runtime().map_err(io::Error::other)?;
        let store = runtime.block_on(Box::pin(Store::open(location))).map_err(io::Error::other)?;
        Ok(Self::Object(Box::new((runtime, store))))
    }

    /// Like [`Self::open`] for a backup that is read twice. A pipe, or `-`, is copied to an encrypted temporary file.
    pub(in crate::cli::server) fn open_rereadable(
        file: &Path,
        location: Option<Location>,
    ) -> io::Result<Self> {
        let mut source = if file == Path::new("-") { Self::Input } else { Self::open(file, location)? };
        let is_pipe = match &mut source {
            Self::Input => true,
            Self::File(file) => file.stream_position().is_err(),
            Self::Copy(_) | Self::Object(_) => false,
        };
        if !is_pipe {
            return Ok(source);
        }
        let copied = tempfile::tempfile()
            .map(PrivateFile::new)
            .and_then(|mut copy| io::copy(&mut source.read()?.0, &mut copy).map(|_| copy));
        copied
            .map(Self::Copy)
            .map_err(|error| io::Error::other(format!("cannot copy the pipe to TMPDIR: {error}")))
    }

    /// Returns the stored bytes from their start, and their number if it is known.
    pub(in crate::cli::server) fn read(&self) -> io::Result<(Box<dyn Read>, Option<u64>)> {
        match self {
            Self::Input => Ok((Box::new(output::stdin()), None)),
            Self::File(file) => {
                let mut file = file.try_clone()?;
                // A pipe has no position, and can be read once.
                if file.stream_position().is_ok() {
                    file.rewind()?;
                }
                let size = file.metadata().map(|file| file.len()).ok();
                Ok((Box::new(file), size))
            }
            Self::Copy(copy) => Ok((Box::new(copy.reader()), Some(copy.written()))),
            Self::Object(object) => {
                let (runtime, store) = &**object;
                let (reader, size) = runtime.block_on(Box::pin(store.read())).map_err(io::Error::other)?;
                Ok((Box::new(reader), Some(size)))
            }
        }
    }
}
