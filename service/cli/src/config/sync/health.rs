//! Judges the running program: by the command or URL of `--health`, and by the process of `--process`.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use rustix::process::Signal;

use super::check;
use super::process::Program;

/// The value of `--health`.
#[derive(Debug, Clone)]
pub(super) enum Probe {
    Command(String),
    Url(reqwest::Url),
}

pub(super) fn probe(text: &str) -> Result<Probe, String> {
    let scheme =
        text.split_once("://").map(|(scheme, _)| scheme).filter(|it| it.chars().all(char::is_alphanumeric));
    match scheme {
        None if text.trim().is_empty() => Err("expected a command or an http:// URL".to_owned()),
        None => Ok(Probe::Command(text.to_owned())),
        Some("http") => text.parse().map(Probe::Url).map_err(|error| format!("invalid URL: {error}")),
        Some(_) => {
            Err("a URL must start with http://; for other protocols, give a command such as `curl -f URL`"
                .to_owned())
        }
    }
}

pub(super) struct Health {
    pub(super) probe: Option<Probe>,
    /// The value of `{}` in a command.
    pub(super) path: PathBuf,
    pub(super) program: Option<Arc<Program>>,
}

impl Health {
    pub(super) async fn check(&self) -> Result<(), String> {
        self.program.as_deref().map_or(Ok(()), Program::check)?;
        match &self.probe {
            None => Ok(()),
            Some(Probe::Command(text)) => {
                check::run(check::command(text, &self.path).stdin(Stdio::null()), || Signal::KILL).await
            }
            Some(Probe::Url(url)) => get(url.clone()).await,
        }
    }
}

/// Each check has a new connection, so that it fails when the program no longer listens.
async fn get(url: reqwest::Url) -> Result<(), String> {
    let path = url.path().to_owned();
    match holdfast_runtime::plain_http::client()?.get(url).send().await {
        Ok(response) if response.status().as_u16() < 400 => Ok(()),
        Ok(response) => Err(format!("GET {path}: {}", response.status())),
        Err(error) => {
            Err(format!("GET {path}: {}", holdfast_runtime::error::root_cause(&error.without_url())))
        }
    }
}
