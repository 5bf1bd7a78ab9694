//! Reloads files with secrets when they change. Files that belong together, such as a certificate
//! and its key, are replaced together or not at all.
//!
//! ```text
//!   files ──(each second)──► changed, and the same twice? ──► valid? ──► Secret::current
//!                                                               └──► no: a warning; the previous secret stays
//! ```

use std::fmt;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_text as text;
use sha2::{Digest, Sha256};
use tokio::sync::watch;

use crate::exit::{ExitReason, Fatal};

/// Interval at which files are checked for changes.
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// The last valid contents of secret files. Clones share them.
pub struct Secret<T> {
    current: watch::Receiver<Arc<T>>,
    is_outdated: Arc<AtomicBool>,
}

impl<T> Secret<T> {
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&self.current.borrow())
    }

    /// Creates a secret that has no file and never changes.
    pub fn fixed(secret: T) -> Self {
        Self { current: watch::channel(Arc::new(secret)).1, is_outdated: Arc::default() }
    }

    /// Waits until the secret fails the check `is_valid`.
    pub async fn invalidated(mut self, is_valid: impl Fn(&Arc<T>) -> bool) {
        loop {
            let current = Arc::clone(&self.current.borrow_and_update());
            if !is_valid(&current) {
                return;
            }
            drop(current);
            if self.current.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns whether the files are unusable, so that the secret comes from earlier contents.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }
}

impl<T> Clone for Secret<T> {
    fn clone(&self) -> Self {
        Self { current: self.current.clone(), is_outdated: Arc::clone(&self.is_outdated) }
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// The reason why one file of a set is unusable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileError {
    index: usize,
    reason: String,
}

impl FileError {
    /// Creates the error for the file at `index`.
    pub(crate) fn new(index: usize, reason: impl ToString) -> Self {
        Self { index, reason: reason.to_string() }
    }
}

/// A flag, and the file that it names.
type Source = (&'static str, PathBuf);

type Loader<T, const N: usize> = dyn Fn(&[String; N]) -> Result<T, FileError> + Send + Sync;

/// The digests of a set of files, or the error from reading them. Digests avoid keeping a copy of
/// the secret.
type Digests<const N: usize> = Result<[[u8; 32]; N], FileError>;

/// A set of files that is polled for the life of the node.
pub(crate) struct SecretFiles<T, const N: usize> {
    sources: [Source; N],
    bytes_max: u64,
    load: Box<Loader<T, N>>,
    sender: watch::Sender<Arc<T>>,
    is_outdated: Arc<AtomicBool>,
    /// The result of the last poll.
    last_polled: Digests<N>,
    /// The contents that were last loaded or rejected.
    last_handled: Digests<N>,
}

impl<T, const N: usize> SecretFiles<T, N> {
    /// Reads the files, each of at most `bytes_max` bytes, and makes a secret of them with `load`.
    pub(crate) async fn open(
        sources: [Source; N],
        bytes_max: u64,
        load: impl Fn(&[String; N]) -> Result<T, FileError> + Send + Sync + 'static,
    ) -> Result<(Self, Secret<T>), Fatal> {
        let texts = read(&sources, bytes_max).await;
        let last_polled = digests(&texts);
        let loaded = texts.and_then(|texts| load(&texts)).map_err(|FileError { index, reason }| {
            let (flag, path) = &sources[index];
            Fatal::new(ExitReason::Usage, format!("--{flag} {}: {reason}", path.display()))
        })?;
        let (sender, current) = watch::channel(Arc::new(loaded));
        let is_outdated = Arc::<AtomicBool>::default();
        let secret = Secret { current, is_outdated: Arc::clone(&is_outdated) };
        let load = Box::new(load);
        let last_handled = last_polled.clone();
        Ok((Self { sources, bytes_max, load, sender, is_outdated, last_polled, last_handled }, secret))
    }

    /// Polls the files forever. A pipe has its contents only once, so those stay.
    pub(crate) async fn follow(mut self) {
        if self.sources.iter().any(|(_, path)| path.metadata().is_ok_and(|found| !found.is_file())) {
            return;
        }
        loop {
            tokio::time::sleep(POLL_PERIOD).await;
            self.poll().await;
        }
    }

    /// Reloads changed files once two consecutive polls agree. Before that they may be partly
    /// written. Rejected contents are retried, because a certificate may become valid with time.
    pub(crate) async fn poll(&mut self) {
        let texts = read(&self.sources, self.bytes_max).await;
        let polled = digests(&texts);
        if polled != self.last_polled {
            self.last_polled = polled;
            return;
        }
        let is_new = polled != self.last_handled;
        if !is_new && !self.is_outdated.load(Ordering::Relaxed) {
            return;
        }
        self.last_handled = polled;
        let loaded = texts.and_then(|texts| (self.load)(&texts));
        self.is_outdated.store(loaded.is_err(), Ordering::Relaxed);
        match loaded {
            Ok(secret) => {
                self.sender.send_replace(Arc::new(secret));
                let (flag, path) = &self.sources[0];
                tracing::info!(flag, path = %path.display(), "reloaded secret file");
            }
            Err(FileError { index, reason }) if is_new => {
                let (flag, path) = &self.sources[index];
                tracing::warn!(
                    flag,
                    path = %path.display(),
                    error = %reason,
                    "failed to reload secret file; keeping the previous contents"
                );
            }
            Err(_) => {}
        }
    }
}

async fn read<const N: usize>(sources: &[Source; N], bytes_max: u64) -> Result<[String; N], FileError> {
    let sources = sources.clone();
    let read_all = move || {
        let mut texts = [const { String::new() }; N];
        for (index, (_, path)) in sources.iter().enumerate() {
            let read = File::open(path).map_err(Into::into).and_then(|file| text::read(file, bytes_max));
            texts[index] = read.map_err(|error| FileError::new(index, error))?;
        }
        Ok(texts)
    };
    tokio::task::spawn_blocking(read_all).await.unwrap_or_else(|error| Err(FileError::new(0, error)))
}

fn digests<const N: usize>(texts: &Result<[String; N], FileError>) -> Digests<N> {
    let texts = texts.as_ref().map_err(Clone::clone)?;
    Ok(texts.each_ref().map(|text| Sha256::digest(text).into()))
}
