//! Reads layered prefixes or their releases, for `export`, `exec` and `sync`.

use std::path::PathBuf;

use clap::Args;
use holdfast_api::client::{ConfigError, ConfigFollower, ConfigSnapshot, ConfigSource};
use holdfast_api::config::ConfigItem;
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::limits;

use crate::target::ClientTarget;
use crate::{names, output};
use holdfast_formats::directory::Files;
use holdfast_formats::leaf;

/// The flags of a consumer.
#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// Use the release that is rolled out for the last PREFIX, instead of the keys
    #[arg(long)]
    pub(super) released: bool,
    /// Name in `config release status`. It also decides which steps of a rollout include this consumer [default: the host, and the
    /// directory or the command]
    #[arg(long, value_name = "NAME", value_parser = short)]
    pub(super) name: Option<String>,
    /// Label by which a rollout can select this consumer. Can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// Use the local state of a node, which works without a quorum and on a standby. Releases only start from it
    #[arg(long)]
    stale: bool,
    /// Keep the last good config in this file, and start from it if the cluster does not respond within 2s, or refuses with another
    /// error than `forbidden`
    #[arg(long, value_name = "FILE")]
    pub(super) cache: Option<PathBuf>,
    /// Accept a prefix that has no keys
    #[arg(long)]
    allow_empty: bool,
}

fn short(text: &str) -> Result<String, String> {
    let is_valid = text.len() <= limits::LABEL_BYTES_MAX && !text.contains(char::is_control);
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| format!("expected one line of at most {} bytes", limits::LABEL_BYTES_MAX))
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")?;
    Ok((short(key)?, short(value)?))
}

impl SourceArgs {
    /// Describes a consumer. `what` tells it from others on this host.
    pub(super) fn consumer(
        &self,
        target: &ClientTarget,
        prefixes: &[String],
        what: &str,
        once: bool,
    ) -> ConfigSource {
        let own = format!("{}:{what}", rustix::system::uname().nodename().to_string_lossy());
        let own = own
            .char_indices()
            .filter(|(at, c)| at + c.len_utf8() <= limits::LABEL_BYTES_MAX && !c.is_control())
            .map(|(_, c)| c);
        let source = target
            .client()
            .config(&target.namespace, prefixes)
            .name(self.name.clone().unwrap_or_else(|| own.collect()));
        let source =
            source.released(self.released).stale(self.stale).allow_empty(self.allow_empty).once(once);
        let source = self.label.iter().fold(source, |source, (key, value)| source.label(key, value));
        self.cache.iter().fold(source, |source, path| source.cache(path))
    }
}

pub(super) fn warn_if_cached(follower: &ConfigFollower, snapshot: &ConfigSnapshot) {
    if follower.is_cached() {
        let why = follower.follow_error().unwrap_or_else(|| "the cluster does not respond".to_owned());
        output::warning(&format!("{}; using the last good copy, of {}", printable(&why), version(snapshot)));
    }
}

/// Returns the reasons why a config may not mean what its layers seem to say.
pub(super) fn warnings(prefixes: &[String], snapshot: &ConfigSnapshot) -> Vec<String> {
    let mut warnings = snapshot.conflicts();
    if let (Some(release), [bases @ .., last]) = (&snapshot.release, prefixes) {
        let unused =
            bases.iter().filter(|base| !snapshot.items.values().any(|item| item.key.starts_with(*base)));
        warnings.extend(unused.map(|base| {
            format!(
                "nothing comes from {base:?}: release {release} of {last:?} has only the layers that `holdfast config release \
                 create` was given"
            )
        }));
    }
    warnings
}

/// Names the release or the revision, for messages.
pub(super) fn version(snapshot: &ConfigSnapshot) -> String {
    snapshot
        .release
        .as_ref()
        .map_or_else(|| format!("revision {}", snapshot.revision), |name| format!("release {name}"))
}

pub(super) fn failed(target: &ClientTarget, error: &ConfigError) -> Fatal {
    if let ConfigError::Request(error) = error {
        target.failed(&format!("read keys in namespace {}", target.namespace), error)
    } else if let ConfigError::Empty(_) = error {
        Fatal::new(
            ExitReason::NotFound,
            format!("{error}\n  next:  check the prefix and the namespace, or add --allow-empty"),
        )
    } else {
        Fatal::new(
            if let ConfigError::NoRelease(_) = error { ExitReason::NotFound } else { ExitReason::Refused },
            error.to_string(),
        )
    }
}

pub(super) fn folders(prefixes: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Vec<String>, Fatal> {
    prefixes
        .into_iter()
        .map(|prefix| names::folder(prefix.as_ref()).map_err(|cause| Fatal::new(ExitReason::Usage, cause)))
        .collect()
}

/// Reads prefixes at one revision, and warns of those without keys.
pub(super) async fn read(
    target: &ClientTarget,
    prefixes: &[String],
    at: Option<u64>,
) -> Result<ConfigSnapshot, Fatal> {
    let snapshot = read_at(target, prefixes, at).await?;
    snapshot
        .empty_prefixes
        .iter()
        .for_each(|prefix| output::warning(&format!("no key starts with {prefix:?}")));
    Ok(snapshot)
}

/// Reads prefixes at a revision, or at the newest.
pub(super) async fn read_at(
    target: &ClientTarget,
    prefixes: &[String],
    at: Option<u64>,
) -> Result<ConfigSnapshot, Fatal> {
    let snapshot = target.client().config(&target.namespace, prefixes).read(at).await;
    snapshot.map_err(|error| failed(target, &error.into()))
}

/// Returns the items with their names as keys.
pub(super) fn items(snapshot: &ConfigSnapshot) -> Vec<ConfigItem> {
    snapshot.items.iter().map(|(name, item)| ConfigItem { key: name.clone(), ..item.clone() }).collect()
}

/// Returns the values that are files or variables.
pub(super) fn files(snapshot: &ConfigSnapshot) -> Files {
    snapshot
        .items
        .iter()
        .filter(|(_, item)| !leaf::is_empty_map(item))
        .map(|(name, item)| (name.clone(), item.value.clone().unwrap_or_default()))
        .collect()
}
