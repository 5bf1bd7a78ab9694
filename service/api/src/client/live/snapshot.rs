//! The merged keys of several prefixes, and their copy on disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::config::ConfigItem;
use crate::releases::Release;

/// The keys of one or more prefixes at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConfigSnapshot {
    /// The revision of the keys or of the release.
    pub revision: u64,
    /// The name of the release, if it is one.
    pub release: Option<String>,
    /// The items by their keys without the prefix.
    pub items: BTreeMap<String, ConfigItem>,
    /// The prefixes that have no key.
    pub empty_prefixes: Vec<String>,
    /// See [`ConsumerReport::keys`](crate::releases::ConsumerReport::keys).
    pub(super) keys: u64,
    /// By name, the keys of earlier layers that it has replaced, each with whether that made a string of a typed value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    replaced: BTreeMap<String, BTreeMap<String, bool>>,
}

impl ConfigSnapshot {
    /// Merges items. A key belongs to the longest of its prefixes, and replaces whatever earlier prefixes have at, above or below
    /// its name. An empty map, `{}`, leaves the keys below it.
    #[must_use]
    pub fn merge(prefixes: &[String], revision: u64, items: impl IntoIterator<Item = ConfigItem>) -> Self {
        let mut layers = vec![BTreeMap::new(); prefixes.len()];
        let mut counts = vec![0; prefixes.len()];
        for item in items {
            let matching = (0..prefixes.len())
                .filter(|at| item.key.starts_with(&prefixes[*at]))
                .inspect(|at| counts[*at] += 1);
            if let Some(at) = matching.max_by_key(|at| prefixes[*at].len()) {
                layers[at].insert(item.key[prefixes[at].len()..].to_owned(), item);
            }
        }
        let mut items: BTreeMap<String, ConfigItem> = BTreeMap::new();
        let mut replaced: BTreeMap<String, BTreeMap<String, bool>> = BTreeMap::new();
        for mut layer in layers {
            // Several keys can replace one, so nothing is removed before the whole layer is known.
            let mut gone = Vec::new();
            let mut replaced_now: BTreeMap<String, BTreeMap<String, bool>> = BTreeMap::new();
            layer.retain(|name, item| {
                // `0` is the character after `/`.
                let below: Vec<_> = items
                    .range(format!("{name}/")..format!("{name}0"))
                    .map(|(name, _)| name.clone())
                    .collect();
                if !below.is_empty() && item.value.as_deref() == Some(b"{}") {
                    return false;
                }
                let above = name.match_indices('/').map(|(at, _)| &name[..at]);
                for other in above.chain(below.iter().map(String::as_str)).chain([name.as_str()]) {
                    let Some(old) = items.get(other) else { continue };
                    let mut keys = replaced.get(other).cloned().unwrap_or_default();
                    let was_typed = is_typed(old) || keys.values().any(|is_retyped| *is_retyped);
                    keys.values_mut().for_each(|is_retyped| *is_retyped = false);
                    let is_retyped = other == name && was_typed && is_plain_text(item);
                    keys.insert(old.key.clone(), is_retyped && !adopt_type(item));
                    replaced_now.entry(name.clone()).or_default().append(&mut keys);
                    gone.push(other.to_owned());
                }
                true
            });
            for name in gone {
                items.remove(&name);
                replaced.remove(&name);
            }
            replaced.append(&mut replaced_now);
            items.append(&mut layer);
        }
        let empty_prefixes = prefixes
            .iter()
            .zip(&counts)
            .filter(|(_, count)| **count == 0)
            .map(|(prefix, _)| prefix.clone())
            .collect();
        Self { revision, release: None, items, empty_prefixes, keys: counts.iter().sum(), replaced }
    }

    /// Returns the key that a name has its value from, and those of earlier layers that this has replaced. If one of them is
    /// secret, treat the value as secret.
    pub fn origins<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let own = self.items.get(name).map(|item| &item.key);
        let replaced = self.replaced.get(name).into_iter().flat_map(BTreeMap::keys);
        own.into_iter().chain(replaced).map(String::as_str)
    }

    /// Describes the keys of different layers that programs such as Spring take for one setting, though none replaces the other:
    /// other spellings of one name, and the items of one list. Also describes the strings that replace a number, a boolean or a list.
    #[must_use]
    pub fn conflicts(&self) -> Vec<String> {
        let mut first_of_setting = BTreeMap::new();
        let mut conflicts = BTreeMap::new();
        for (name, item) in &self.items {
            let index = name
                .match_indices('[')
                .find(|(at, _)| name[at + 1..].starts_with(|c: char| c.is_ascii_digit()));
            let setting = name[..index.map_or(name.len(), |(at, _)| at)]
                .replace(['/', '.', '-', '_'], "")
                .to_lowercase();
            let layer = item.key.strip_suffix(name);
            let (first_layer, first) = *first_of_setting.entry(setting).or_insert((layer, &item.key));
            if first_layer != layer {
                conflicts.entry(first).or_insert(&item.key);
            }
        }
        let describe = |(first, other)| {
            format!(
                "{first:?} and {other:?} look like one setting in two layers, but both are delivered; spell them alike, and \
                 store a list as one value"
            )
        };
        let is_retyped = |name: &str| self.replaced.get(name).is_some_and(|keys| keys.values().any(|it| *it));
        let retyped = self.items.iter().filter(|(name, _)| is_retyped(name)).map(|(_, item)| {
            format!(
                "{:?} is a string, but replaces a number, a boolean or a list; to keep the type, write it as JSON",
                item.key
            )
        });
        conflicts.into_iter().map(describe).chain(retyped).collect()
    }

    /// Returns a value by its key without the prefix.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.items.get(name)?.value.as_deref()
    }

    /// Like [`Self::get`], for a value that is UTF-8.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.get(name)?).ok()
    }

    /// Reads a copy, if it is intact and of this source.
    pub(super) fn load(path: &Path, source: &str) -> Option<Self> {
        let (of, snapshot): (String, Self) = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        (of == source).then_some(snapshot)
    }

    /// Replaces the copy atomically. Only its owner can read it.
    pub(super) fn save(&self, path: &Path, source: &str) -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let temporary = path.with_extension(crate::client::random_id());
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options.write(true).create_new(true).open(&temporary)?;
        let written = file.write_all(&serde_json::to_vec(&(source, self))?).and_then(|()| file.sync_all());
        written.and_then(|()| fs::rename(&temporary, path)).inspect_err(|_| drop(fs::remove_file(&temporary)))
    }
}

/// An import gives a setting that is no string the media type of its file. A whole document is a map.
fn is_typed(item: &ConfigItem) -> bool {
    let has_syntax = ["json", "yaml", "toml"]
        .iter()
        .any(|syntax| item.content_type.starts_with(&format!("application/{syntax}")));
    let value = item.value.as_deref().unwrap_or_default();
    has_syntax
        && serde_json::from_slice::<serde_json::Value>(value)
            .is_ok_and(|it| !it.is_string() && !it.is_object() && !it.is_null())
}

/// Makes a string a number, a boolean or a list if it is spelled as one. Returns whether it is.
fn adopt_type(item: &mut ConfigItem) -> bool {
    let names = item.content_type.find("; names=").map_or("", |at| &item.content_type[at..]);
    let typed = ConfigItem { content_type: format!("application/json{names}"), ..item.clone() };
    let has_type = is_typed(&typed);
    if has_type {
        *item = typed;
    }
    has_type
}

fn is_plain_text(item: &ConfigItem) -> bool {
    ["text/plain", "application/octet-stream"].iter().any(|plain| item.content_type.starts_with(plain))
}

impl From<Release> for ConfigSnapshot {
    fn from(Release { name, revision, prefixes, items, .. }: Release) -> Self {
        Self { release: Some(name), ..Self::merge(&prefixes, revision, items.unwrap_or_default()) }
    }
}
