//! The file formats of `config import` and `config export`, and of the editors of a whole prefix.
//!
//! ```text
//!   json, yaml, toml ──▶ tree ──▶ flattened, or read by `dumps` ──┐
//!   env, properties, directory ───────────────────────────────────┴─▶ Entries      write: keys ──▶ text
//! ```

pub mod archive;
pub mod directory;
pub mod document;
#[cfg(test)]
mod document_test;
mod dumps;
mod env;
mod format;
mod ini;
pub mod json;
mod layout;
pub mod leaf;
mod limits;
pub mod names;
mod profiles;
mod properties;
mod read;
#[cfg(test)]
mod tests;
mod toml;
mod tree;
pub mod value;
pub mod write;
mod yaml;

use std::collections::BTreeMap;

use holdfast_api::config::ConfigItem;
use holdfast_api::terminal::printable;
use holdfast_api::text::TextError;
use holdfast_runtime::document::{Syntax, names as names_of};
use holdfast_types::limits::BATCH_BYTES_MAX;

pub use self::env::EnvReader;
pub use self::format::InputFormat;
use self::limits::Budget;
pub use self::profiles::Profile;
pub use self::read::read;

/// The reason why an input cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error("line {0}: {1}")]
    At(usize, String),
    #[error("{0}")]
    Other(String),
    /// The limit, and the kind of thing that exceeds it.
    #[error("it has more than {0} {1}")]
    TooMany(usize, &'static str),
    #[error(transparent)]
    Text(#[from] TextError),
}

impl InputError {
    /// Returns the line of the mistake.
    #[must_use]
    pub const fn line(&self) -> Option<usize> {
        if let Self::At(line, _) = self { Some(*line) } else { None }
    }

    fn at(line: usize, cause: impl AsRef<str>) -> Self {
        Self::At(line, printable(cause.as_ref()))
    }
}

/// The attributes of an item that a format can express. An import compares only those.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fidelity {
    Values,
    /// Values, and whether each is a string.
    Types,
    /// Values and media types.
    MediaTypes,
    /// Values, media types and managers.
    Metadata,
}

impl Fidelity {
    /// Returns whether an existing item already is what the input says.
    pub fn is_same(self, item: &ConfigItem, existing: &ConfigItem) -> bool {
        let has_same_type = item.content_type == existing.content_type;
        item.value == existing.value
            && item.session == existing.session
            && match self {
                Self::Values => !item.content_type.contains("; names=") || has_same_type,
                Self::Types => {
                    has_same_type || {
                        let meaning = |it: &ConfigItem| {
                            (leaf::write(it, Syntax::Yaml, &mut |_| {}), names_of(&it.key, &it.content_type))
                        };
                        meaning(item) == meaning(existing)
                    }
                }
                Self::MediaTypes => has_same_type,
                Self::Metadata => has_same_type && item.managed_by == existing.managed_by,
            }
    }
}

/// A fully validated input.
#[derive(Debug)]
pub struct Input {
    /// The items, sorted by key.
    pub items: Vec<ConfigItem>,
    /// The prefix that the input covers completely, if it states one.
    pub scope: Option<String>,
    pub fidelity: Fidelity,
    /// Remarks for the user, such as on parts that are skipped.
    pub notices: Vec<String>,
    /// The first line of a document that is left out because of its profile.
    pub skipped_profile: Option<usize>,
    /// The line of each item, if the format has lines.
    pub lines: Vec<usize>,
    /// The prefixes that were marked as secret where the input comes from.
    pub secrets: Vec<String>,
    /// Whether its names are those of Java properties, in which `a.b` also stands for the key `a/b`.
    pub has_dotted_names: bool,
}

impl Input {
    /// Creates an input that is not from a file.
    #[must_use]
    pub const fn of(items: Vec<ConfigItem>, fidelity: Fidelity) -> Self {
        Self {
            items,
            scope: None,
            fidelity,
            notices: Vec::new(),
            skipped_profile: None,
            lines: Vec::new(),
            secrets: Vec::new(),
            has_dotted_names: false,
        }
    }

    /// Returns its items, of which each property has the key and the type of the nested setting that an export writes under its name.
    #[must_use]
    pub fn items_over(&self, prefix: &str, present: &[ConfigItem]) -> Vec<ConfigItem> {
        let keys = std::collections::BTreeSet::from_iter(present.iter().map(|item| item.key.as_str()));
        let dotted = |item: &ConfigItem| {
            Some(format!("{prefix}{}", write::property(item.key.strip_prefix(prefix)?, item)))
        };
        let nested =
            present.iter().filter(|_| self.has_dotted_names).filter_map(|item| Some((dotted(item)?, item)));
        let nested = BTreeMap::from_iter(nested.filter(|(name, _)| !keys.contains(name.as_str())));
        let adopt = |item: &ConfigItem| match nested.get(&item.key) {
            Some(old) => leaf::edited(old, item.value.clone().unwrap_or_default()),
            None => item.clone(),
        };
        self.items.iter().map(adopt).collect()
    }
}

/// The settings of [`read`].
#[derive(Debug, Clone, Copy, Default)]
pub struct ReadOptions<'a> {
    pub format: Option<InputFormat>,
    /// The text to put before every key.
    pub prefix: &'a str,
    pub bytes_max: Option<u64>,
    /// Whether to accept keys that are not paths.
    pub any_key: bool,
    pub profiles: &'a [Profile],
}

/// One `name=value` of a flat format.
#[derive(Debug, Clone)]
struct Assignment {
    line: usize,
    name: String,
    value: String,
}

/// The items of an input so far, each with its line.
#[derive(Debug)]
struct Entries<'a> {
    prefix: &'a str,
    any_key: bool,
    items: BTreeMap<String, (usize, ConfigItem)>,
    notices: Vec<String>,
    skipped_profile: Option<usize>,
    budget: Budget,
}

impl<'a> Entries<'a> {
    const fn new(ReadOptions { prefix, any_key, .. }: ReadOptions<'a>, budget: Budget) -> Self {
        Self { prefix, any_key, items: BTreeMap::new(), notices: Vec::new(), skipped_profile: None, budget }
    }

    /// Validates and adds an item. Without a media type, it gets the one that `config put` would infer.
    fn add(
        &mut self,
        line: usize,
        name: &str,
        value: Vec<u8>,
        media: Option<&str>,
    ) -> Result<(), InputError> {
        let key = format!("{}{name}", self.prefix);
        let invalid = |cause: String| {
            let shown: String = key.chars().take(80).collect();
            InputError::at(line, format!("key {shown:?}: {cause}"))
        };
        let parse = if self.any_key { names::any_key } else { names::key };
        let key = parse(&key).map_err(invalid)?;
        if value.len() > BATCH_BYTES_MAX {
            return Err(invalid(format!("the value is larger than {BATCH_BYTES_MAX} bytes")));
        }
        if let Some((first, _)) = self.items.get(&key) {
            return Err(invalid(format!("it is already set on line {first}")));
        }
        self.budget.spend_on_key(&key)?;
        self.items.insert(key.clone(), (line, value::new_item(key, value, media)));
        Ok(())
    }

    /// Adds the documents of a file, by their profiles if they have any.
    fn add_documents<D>(
        &mut self,
        documents: &[D],
        options: ReadOptions<'a>,
        add: impl Fn(&D, &mut Self) -> Result<(), InputError>,
    ) -> Result<(), InputError> {
        if documents.len() > 1 || !options.profiles.is_empty() {
            let mut budget = self.budget;
            let separate = documents.iter().map(|document| {
                let mut entries = Self::new(options, budget);
                add(document, &mut entries)?;
                budget = entries.budget;
                Ok(entries)
            });
            let separate = separate.collect::<Result<_, InputError>>()?;
            if let Some(combined) = profiles::combine(separate, options, self.budget)? {
                *self = combined;
                return Ok(());
            }
            self.notices.push(format!("the {} documents of the file are merged", documents.len()));
        }
        documents.iter().try_for_each(|document| add(document, self))
    }

    /// Adds assignments. The last one of a name counts, as for the programs that read such files.
    fn assign(&mut self, pairs: &[Assignment], format: InputFormat) -> Result<(), InputError> {
        pairs.iter().cloned().try_for_each(|Assignment { line, name, value }| {
            if let Some((first, _)) = self.items.remove(&format!("{}{name}", self.prefix)) {
                self.notices.push(format!("line {line}: {name:?} replaces the value on line {first}"));
            }
            // A slash in a property is part of its name, and an export must not turn it into a dot.
            let slashes = name.matches('/').count();
            let media = (format == InputFormat::Properties && slashes > 0).then(|| {
                format!(
                    "{}; names={}",
                    value::media_type([name.as_str()], value.as_bytes()),
                    "j".repeat(slashes)
                )
            });
            self.add(line, &name, value.into_bytes(), media.as_deref())
        })
    }

    fn finish(self, fidelity: Fidelity) -> Input {
        let (lines, items) = self.items.into_values().unzip();
        Input {
            notices: self.notices,
            skipped_profile: self.skipped_profile,
            lines,
            ..Input::of(items, fidelity)
        }
    }
}
