//! The keys under a prefix as one document that a person edits.
//!
//! An edited text is compared with what the unedited one reads as, and not with the keys. So a key is written only if its own
//! lines have changed, whatever the format cannot express about it.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use holdfast_api::client::ConfigSnapshot;
use holdfast_api::config::ConfigItem;
use holdfast_api::text::TextError;
use holdfast_runtime::document::parameter;
use holdfast_types::limits::{BATCH_BYTES_MAX, BATCH_KEYS_MAX};

use crate::limits::Budget;
use crate::read::{decode, parse};
use crate::{Input, InputError, InputFormat, ReadOptions, env, json, layout, leaf, value, write, yaml};

/// The text that stands for a secret value.
pub const MASK: &str = "(secret)";
/// The same for a new one, in a diff.
const CHANGED_MASK: &str = "(new secret)";

/// A format in which a prefix can be edited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum DocumentFormat {
    #[value(alias = "yml")]
    Yaml,
    Json,
    Toml,
    Properties,
    #[value(alias = "dotenv")]
    Env,
    Ini,
}

impl DocumentFormat {
    /// All formats.
    pub const ALL: [Self; 6] = [Self::Yaml, Self::Json, Self::Toml, Self::Properties, Self::Env, Self::Ini];

    /// Returns its name, which is also the extension of its files.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Yaml => "yaml",
            Self::Json => "json",
            Self::Toml => "toml",
            Self::Properties => "properties",
            Self::Env => "env",
            Self::Ini => "ini",
        }
    }

    /// Returns the format that items came in where they show it, and otherwise YAML. Their keys are without the prefix.
    #[must_use]
    pub fn of(items: &[ConfigItem]) -> Self {
        let is_flat = |item: &ConfigItem| {
            let names = holdfast_runtime::document::names(&item.key, &item.content_type);
            names.len() == 1 && item.content_type.starts_with("text/plain") && !leaf::is_typed(item)
        };
        let is_variable = |item: &ConfigItem| env::is_name(&item.key) && !item.key.contains(['.', '-']);
        let is_upper = |item: &ConfigItem| !item.key.contains(char::is_lowercase);
        // Keys such as nginx.conf are files.
        let is_file = |item: &ConfigItem| item.value.as_ref().is_some_and(|value| value.ends_with(b"\n"));
        if items.iter().any(|item| parameter(&item.content_type, "scalar") == Some("toml")) {
            Self::Toml
        } else if !items.iter().all(is_flat) || items.iter().any(is_file) {
            Self::Yaml
        } else if items.iter().all(is_variable) && items.iter().any(is_upper) {
            Self::Env
        } else if items.iter().any(|item| item.key.contains('.')) {
            Self::Properties
        } else {
            Self::Yaml
        }
    }

    const fn has_types(self) -> bool {
        matches!(self, Self::Yaml | Self::Json | Self::Toml)
    }

    fn write(self, items: &[ConfigItem]) -> Option<String> {
        Some(match self {
            Self::Yaml => {
                layout::yaml(yaml::parse(&write::yaml(items).ok()?, Budget::UNLIMITED).ok()?.first()?)
            }
            Self::Json => {
                layout::json(&json::parse(&write::json(items).ok()?, Budget::UNLIMITED).ok()?, "\n") + "\n"
            }
            Self::Toml => write::toml(items).ok()?,
            Self::Properties => write::properties(items).ok()?,
            Self::Env => write::env_document(items).ok()?,
            Self::Ini => write::ini(items).ok()?,
        })
    }

    const fn input(self) -> InputFormat {
        match self {
            Self::Yaml => InputFormat::Yaml,
            Self::Json => InputFormat::Json,
            Self::Toml => InputFormat::Toml,
            Self::Properties => InputFormat::Properties,
            Self::Env => InputFormat::Env,
            Self::Ini => InputFormat::Ini,
        }
    }

    fn read(self, bytes: &[u8], budget: Budget) -> Result<Input, InputError> {
        if budget.bytes_max < bytes.len() as u64 {
            return Err(TextError::TooLarge(budget.bytes_max).into());
        }
        let options = ReadOptions { format: Some(self.input()), ..ReadOptions::default() };
        parse(&decode(bytes, options.format)?, self.input(), options, budget)
    }

    /// Returns the name that an item has in a document, if it is read as one item there.
    fn name_of(self, item: &ConfigItem) -> Option<String> {
        let [only] = self
            .read(self.write(std::slice::from_ref(item))?.as_bytes(), Budget::UNLIMITED)
            .ok()?
            .items
            .try_into()
            .ok()?;
        let ConfigItem { key, .. } = only;
        (key == item.key || self == Self::Properties && key == write::property(&item.key, item))
            .then_some(key)
    }
}

/// One key of a document.
#[derive(Debug)]
struct Shown {
    stored: ConfigItem,
    /// The same as the unedited text is read.
    read: ConfigItem,
    is_masked: bool,
}

/// The keys under a prefix as text.
#[derive(Debug)]
pub struct Document {
    pub format: DocumentFormat,
    pub text: String,
    /// The keys that are not in the text, and stay as they are: binary and ephemeral ones, and those that the format cannot hold.
    pub left_out: BTreeSet<String>,
    /// By their names in the text.
    shown: BTreeMap<String, Shown>,
}

/// The change of one key, which is without the prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub key: String,
    pub old: Option<ConfigItem>,
    /// `None` deletes the key.
    pub new: Option<ConfigItem>,
    /// The line of the new value.
    pub line: Option<usize>,
}

/// The meaning of an edited text.
#[derive(Debug)]
pub struct Edit {
    pub changes: Vec<Change>,
    pub notices: Vec<String>,
}

impl Document {
    /// Writes items whose keys are without the prefix.
    pub fn new(items: &[ConfigItem], format: DocumentFormat, is_secret: impl Fn(&str) -> bool) -> Self {
        let visible =
            |item: &ConfigItem| if is_secret(&item.key) { masked(item, MASK) } else { item.clone() };
        let is_editable = |item: &&ConfigItem| {
            item.session.is_none() && std::str::from_utf8(item.value.as_deref().unwrap_or_default()).is_ok()
        };
        let mut named = BTreeMap::new();
        for item in items.iter().filter(is_editable) {
            let visible = visible(item);
            if let Some(name) = format.name_of(&visible) {
                named.entry(name).or_insert((item, visible));
            }
        }

        // Beside others, a key can get another name, and is then left out too.
        let (text, mut read) = loop {
            let text = format
                .write(&Vec::from_iter(named.values().map(|(_, visible)| visible.clone())))
                .unwrap_or_default();
            let read =
                format.read(text.as_bytes(), Budget::UNLIMITED).map(|input| input.items).unwrap_or_default();
            let read = BTreeMap::from_iter(read.into_iter().map(|item| (item.key.clone(), item)));
            let count = named.len();
            named.retain(|name, _| read.contains_key(name));
            if named.len() == count {
                break (text, read);
            }
        };
        let shown = BTreeMap::from_iter(named.into_iter().filter_map(|(name, (stored, _))| {
            let shown = Shown {
                stored: stored.clone(),
                read: read.remove(&name)?,
                is_masked: is_secret(&stored.key),
            };
            Some((name, shown))
        }));
        let mut left_out = BTreeSet::from_iter(items.iter().map(|item| item.key.clone()));
        for it in shown.values() {
            left_out.remove(&it.stored.key);
        }
        Self { format, text, left_out, shown }
    }

    /// Returns whether the text has a mask.
    #[must_use]
    pub fn has_secrets(&self) -> bool {
        self.shown.values().any(|it| it.is_masked)
    }

    /// Reads the text after an edit.
    ///
    /// # Errors
    /// The mistake, with its line.
    pub fn edit(&self, text: &[u8]) -> Result<Edit, InputError> {
        let budget = Budget::of_edit(&self.text, self.shown.keys());
        let Input { items, lines, notices, skipped_profile, .. } = self.format.read(text, budget)?;
        if items.len() > self.shown.len() + BATCH_KEYS_MAX {
            return Err(InputError::TooMany(BATCH_KEYS_MAX, "new keys, which one revision cannot hold"));
        }
        if let Some(line) = skipped_profile {
            return Err(InputError::at(
                line,
                "a Spring profile is a layer of its own; edit it under another prefix",
            ));
        }
        // A failed paste or script is more likely than the wish to delete everything.
        if items.is_empty() && !self.shown.is_empty() {
            return Err(InputError::at(
                1,
                "the document has no keys; to delete all, use `holdfast config rm --prefix`",
            ));
        }
        let source = decode(text, Some(self.format.input()))?;
        let source = Vec::from_iter(source.lines());
        let mut missing = BTreeMap::from_iter(&self.shown);
        let mut changes = Vec::new();
        let has_secrets = self.has_secrets();
        let folders = self.dotted_folders();
        for (mut item, line) in items.into_iter().zip(lines) {
            let old = missing.remove(&item.key);
            if old.is_none() && self.format == DocumentFormat::Properties {
                if source.get(line.saturating_sub(1)).is_some_and(|text| is_foreign(text, &item)) {
                    return Err(InputError::at(
                        line,
                        "expected name=value, because the document has the format properties",
                    ));
                }
                item.key = nested(&item.key, &folders).unwrap_or(item.key);
            }
            if old.is_some_and(|old| {
                (&old.read.value, &old.read.content_type) == (&item.value, &item.content_type)
            }) {
                continue;
            }
            // A mark may have been removed since the text was written.
            let value = String::from_utf8_lossy(item.value.as_deref().unwrap_or_default());
            if [MASK, CHANGED_MASK].contains(&&*value) || (has_secrets && value.contains(MASK)) {
                let cause = format!(
                    "{:?} would get the text {MASK}; a masked value cannot be moved or changed in part",
                    item.key
                );
                return Err(InputError::at(line, cause));
            }
            if old.is_none() && self.left_out.contains(&item.key) {
                return Err(InputError::at(
                    line,
                    format!("{:?} exists, but cannot be edited in this document", item.key),
                ));
            }
            let new = old.map_or_else(|| item.clone(), |old| self.updated(old, &item));
            let old = old.map(|old| old.stored.clone());
            changes.push(Change { key: new.key.clone(), old, new: Some(new), line: Some(line) });
        }
        let deleted = |old: &Shown| Change {
            key: old.stored.key.clone(),
            old: Some(old.stored.clone()),
            new: None,
            line: None,
        };
        changes.extend(missing.into_values().map(deleted));
        changes.retain(|change| change.old != change.new);
        let written = changes.iter().filter_map(|change| change.new.as_ref()?.value.as_ref());
        if written.map(Vec::len).sum::<usize>() > BATCH_BYTES_MAX {
            return Err(InputError::TooMany(
                BATCH_BYTES_MAX,
                "bytes of new values, which one revision cannot hold",
            ));
        }
        Ok(Edit { changes, notices })
    }

    /// Returns the folders that the text shows with dots, by that spelling.
    fn dotted_folders(&self) -> BTreeMap<String, &str> {
        let keys =
            self.shown.iter().filter(|(shown, it)| **shown != it.stored.key).map(|(_, it)| &it.stored.key);
        let folders = keys.flat_map(|key| key.match_indices('/').map(|(slash, _)| &key[..=slash]));
        folders.map(|folder| (folder.replace('/', "."), folder)).collect()
    }

    /// Returns a key with its edited value. It keeps what the text does not show.
    fn updated(&self, old: &Shown, edited: &ConfigItem) -> ConfigItem {
        if !self.format.has_types() {
            return leaf::edited(&old.stored, edited.value.clone().unwrap_or_default());
        }
        let stays_string = !leaf::is_typed(&old.stored)
            && !leaf::is_typed(edited)
            && edited.content_type == old.read.content_type;
        let stored = ConfigItem { value: edited.value.clone(), ..old.stored.clone() };
        if stays_string && !leaf::is_typed(&stored) {
            return stored;
        }
        ConfigItem { content_type: edited.content_type.clone(), ..stored }
    }

    /// Returns the text that the keys have after an edit, for a diff that shows only what is stored.
    #[must_use]
    pub fn text_after(&self, changes: &[Change], is_secret: impl Fn(&str) -> bool) -> String {
        let visible = |it: &Shown| if it.is_masked { masked(&it.stored, MASK) } else { it.stored.clone() };
        let mut items = BTreeMap::from_iter(self.shown.values().map(|it| (&it.stored.key, visible(it))));
        for Change { key, new, .. } in changes {
            match new {
                Some(new) if is_secret(key) => items.insert(key, masked(new, CHANGED_MASK)),
                Some(new) => items.insert(key, new.clone()),
                None => items.remove(key),
            };
        }
        Self::new(&Vec::from_iter(items.into_values()), self.format, |_| false).text
    }
}

/// Returns the key of a new property in the deepest of the folders that it starts with.
fn nested(name: &str, folders: &BTreeMap<String, &str>) -> Option<String> {
    let folder = name.rmatch_indices('.').find_map(|(dot, _)| folders.get(&name[..=dot]))?;
    let rest = &name[folder.len()..];
    (!rest.is_empty())
        .then(|| format!("{folder}{}", rest.replace('.', "/")))
        .filter(|key| crate::names::key(key).is_ok())
}

/// Returns whether a line is a property only because Java takes nearly any text for one, as those of YAML, JSON and INI are.
fn is_foreign(line: &str, item: &ConfigItem) -> bool {
    let is_empty = item.value.as_ref().is_none_or(Vec::is_empty);
    !line.contains('=') && (is_empty || line.starts_with([' ', '\t', '-', '{', '[', '"']))
}

fn masked(item: &ConfigItem, mask: &str) -> ConfigItem {
    value::new_item(item.key.clone(), mask.into(), Some(&leaf::with_names("text/plain", item)))
}

/// Returns the line on which a key was changed.
#[must_use]
pub fn line_of(changes: &[Change], key: &str) -> Option<usize> {
    changes.iter().find(|change| change.key == key)?.line
}

/// Two states of some layers, as documents that can be compared line by line.
#[derive(Debug)]
pub struct DocumentDiff {
    pub texts: [String; 2],
    /// The names whose change the texts show.
    pub shown: BTreeSet<String>,
}

impl DocumentDiff {
    /// Writes both. A name is masked in both if any key that it has its value from, or replaces, is secret.
    pub fn new(
        from: &ConfigSnapshot,
        to: &ConfigSnapshot,
        format: Option<DocumentFormat>,
        is_secret: impl Fn(&str) -> bool,
    ) -> Self {
        let is_masked = |name: &str| from.origins(name).chain(to.origins(name)).any(&is_secret);
        let named = |(name, item): (&String, &ConfigItem)| ConfigItem { key: name.clone(), ..item.clone() };
        let items = [from, to].map(|side| Vec::from_iter(side.items.iter().map(named)));
        let format = format.unwrap_or_else(|| DocumentFormat::of(&items.concat()));
        let [old, new] = items.map(|items| Document::new(&items, format, is_masked));
        let [before, after] = [&old, &new].map(|side| {
            BTreeMap::from_iter(
                side.shown.values().map(|it| (&it.stored.key, (&it.read.value, &it.read.content_type))),
            )
        });
        let is_shown = |name: &&&String| {
            before.get(**name) != after.get(**name)
                && !old.left_out.contains(**name)
                && !new.left_out.contains(**name)
        };
        let shown = before.keys().chain(after.keys()).filter(is_shown).map(|name| (*name).clone()).collect();
        Self { texts: [old.text, new.text], shown }
    }
}
