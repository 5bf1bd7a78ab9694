//! Bearer tokens, and values that are read from files again whenever they are needed.

use std::{
    fmt,
    fs::File,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use reqwest::{Url, header::HeaderValue};

use crate::{
    client::{BuildError, SetupError},
    text,
};

type Loader<T> = dyn Fn() -> Result<T, SetupError> + Send + Sync;

/// A value that follows its files. While they are unusable, the last usable value stays in effect.
pub(super) struct Reloadable<T> {
    load: Option<Box<Loader<T>>>,
    last: Mutex<T>,
}

impl<T: Clone> Reloadable<T> {
    pub(super) fn fixed(value: T) -> Arc<Self> {
        Arc::new(Self { load: None, last: Mutex::new(value) })
    }

    /// Loads the value from `files`. A pipe or a terminal is read only this once, because a second read could block.
    pub(super) fn load<const N: usize>(
        files: [PathBuf; N],
        load: fn(&[PathBuf; N]) -> Result<T, SetupError>,
    ) -> Result<Arc<Self>, SetupError>
    where
        T: 'static,
    {
        let value = load(&files)?;
        if !files.iter().all(|file| file.is_file()) {
            return Ok(Self::fixed(value));
        }
        // The process may change its working directory.
        let files = files.map(|file| std::path::absolute(&file).unwrap_or(file));
        Ok(Arc::new(Self { load: Some(Box::new(move || load(&files))), last: Mutex::new(value) }))
    }

    pub(super) fn get(&self) -> T {
        let loaded = self.load.as_ref().and_then(|load| load().ok());
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = loaded {
            *last = value;
        }
        last.clone()
    }

    pub(super) const fn can_change(&self) -> bool {
        self.load.is_some()
    }
}

impl<T> fmt::Debug for Reloadable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.load.is_some() { "FromFile" } else { "Fixed" })
    }
}

/// A bearer token, and the endpoints that may receive it.
#[derive(Debug, Clone)]
pub(super) struct BearerToken {
    header: Arc<Reloadable<HeaderValue>>,
    /// Whether the token is withheld from `http://` endpoints.
    pub(super) needs_tls: bool,
    /// The only endpoint that receives the token.
    pub(super) only_to: Option<Url>,
}

impl BearerToken {
    /// Returns `None` if the token cannot be sent in a header.
    pub(super) fn fixed(token: &str) -> Option<Self> {
        Some(Self { header: Reloadable::fixed(authorization(token)?), needs_tls: false, only_to: None })
    }

    pub(super) fn from_file(path: PathBuf) -> Result<Self, SetupError> {
        let header = Reloadable::load([path], |[path]| {
            let token = first_entry("token file", path)?;
            authorization(&token).ok_or_else(|| SetupError::file("token file", path, BuildError::Token))
        })?;
        Ok(Self { header, needs_tls: false, only_to: None })
    }

    /// Returns the `Authorization` header for a request to `endpoint`.
    pub(super) fn header_for(&self, endpoint: &Url) -> Option<HeaderValue> {
        let is_allowed = (!self.needs_tls || endpoint.scheme() == "https")
            && self.only_to.as_ref().is_none_or(|only| only == endpoint);
        is_allowed.then(|| self.header.get())
    }

    pub(super) fn can_change(&self) -> bool {
        self.header.can_change()
    }
}

fn authorization(token: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Reads the first [entry](text::entries) of a file. `kind` names the file in errors.
pub(super) fn first_entry(kind: &str, path: &Path) -> Result<String, SetupError> {
    let file = File::open(path).map_err(|error| SetupError::file(kind, path, error))?;
    let entry = text::first_entry(file).map_err(|error| SetupError::file(kind, path, error))?;
    entry.ok_or_else(|| {
        SetupError::file(kind, path, "the file is empty, apart from blank lines and # comments")
    })
}
