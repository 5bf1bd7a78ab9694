//! The file formats of `config import` and `config export`, and of the editors of a whole prefix.
//!
//! ```text
//!   json, yaml, toml ──▶ tree ──▶ flattened, or read by `dumps` ──┐
//!   env, properties, directory ───────────────────────────────────┴─▶ Entries      write: keys ──▶ text
//! ```

pub mod archive;
mod detect;
pub mod directory;
pub mod document;
#[cfg(test)]
mod document_test;
mod dumps;
mod env;
mod ini;
pub mod json;
mod layout;
pub mod leaf;
pub mod names;
mod profiles;
mod properties;
#[cfg(test)]
mod tests;
mod toml;
mod tree;
pub mod value;
pub mod write;
mod yaml;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Cursor, Read};
use std::path::Path;

use clap::ValueEnum;
use holdfast_api::config::ConfigItem;
use holdfast_api::terminal::printable;
use holdfast_api::text::{self, TextError};
use holdfast_runtime::document::{Syntax, names as names_of};
use holdfast_types::limits;

pub use self::env::EnvReader;
pub use self::profiles::Profile;
use crate::archive::{Archive, ArchiveError};

/// The largest export archive by default. It is held in memory, to be checked before anything is written.
const ARCHIVE_BYTES_MAX_DEFAULT: u64 = 1 << 30;
/// The largest input in another format by default. A parsed document takes many times its size in memory.
const INPUT_BYTES_MAX_DEFAULT: u64 = 64 << 20;
/// The keys of one input, unless it is NDJSON.
const KEYS_MAX: usize = 1_000_000;

/// The format of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    /// The output of `holdfast config export`, or lines with only a key and a value
    #[value(alias = "jsonl")]
    Ndjson,
    /// One key for each file
    #[value(alias = "dir")]
    Directory,
    /// JSON, with or without comments
    Json,
    /// YAML
    #[value(alias = "yml")]
    Yaml,
    /// TOML
    Toml,
    /// NAME=VALUE lines of a .env file
    #[value(alias = "dotenv")]
    Env,
    /// Java properties
    Properties,
    /// INI, with a folder for each section
    Ini,
    /// Kubernetes ConfigMap manifests, in YAML or JSON
    Configmap,
    /// The output of `consul kv export`
    Consul,
    /// The output of `etcdctl get -w json`
    Etcd,
}

/// The reason why an input cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error("line {0}: {1}")]
    At(usize, String),
    #[error("{0}")]
    Other(String),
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

impl From<ArchiveError> for InputError {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::Text(error) => Self::Text(error),
            ArchiveError::Line(line, cause) => Self::at(line, cause.to_string()),
        }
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

/// Reads a file, a directory, or standard input for `-`.
pub fn read(path: &Path, stdin: impl Read, options: ReadOptions<'_>) -> Result<Input, InputError> {
    if path == Path::new("-") {
        return read_file(stdin, "", options);
    }
    if path.is_dir()
        && options.profiles.is_empty()
        && options.format.is_none_or(|format| format == InputFormat::Directory)
    {
        let mut entries = Entries::new(options);
        directory::read(path, options.bytes_max.unwrap_or(INPUT_BYTES_MAX_DEFAULT), &mut entries)?;
        return Ok(entries.finish(Fidelity::Values));
    }
    let file = File::open(path).map_err(TextError::Io)?;
    let bytes_max = options.bytes_max.unwrap_or(ARCHIVE_BYTES_MAX_DEFAULT);
    let is_too_large = file.metadata().is_ok_and(|file| bytes_max < file.len());
    if is_too_large {
        return Err(TextError::TooLarge(bytes_max).into());
    }
    read_file(file, &path.file_name().unwrap_or_default().to_string_lossy(), options)
}

fn read_file(mut source: impl Read, name: &str, options: ReadOptions<'_>) -> Result<Input, InputError> {
    let ReadOptions { format, prefix, bytes_max, any_key, profiles } = options;
    let limit = bytes_max.unwrap_or(INPUT_BYTES_MAX_DEFAULT);
    let mut bytes = Vec::new();
    source.by_ref().take(limit.saturating_add(1)).read_to_end(&mut bytes).map_err(TextError::Io)?;
    if limit < bytes.len() as u64 {
        let is_archive = format.map_or_else(|| detect::has_header(&bytes), |it| it == InputFormat::Ndjson);
        if bytes_max.is_some() || !is_archive {
            return Err(TextError::TooLarge(limit).into());
        }
        let source = Cursor::new(bytes).chain(source);
        return Ok(Archive::read(source, ARCHIVE_BYTES_MAX_DEFAULT, prefix, any_key)?.into());
    }
    let named = format.or_else(|| detect::by_name(name));
    let text = decode(&bytes, named == Some(InputFormat::Properties))?;
    drop(bytes);
    let chosen = format.map_or_else(
        || if detect::is_ini(&text, name) { Ok(InputFormat::Ini) } else { detect::by_content(&text, named) },
        Ok,
    )?;
    if !profiles.is_empty() && !matches!(chosen, InputFormat::Yaml | InputFormat::Properties) {
        return Err(InputError::Other("only YAML and properties have profiles".to_owned()));
    }
    let mut entries = Entries::new(options);
    let documents = match chosen {
        InputFormat::Ndjson => return Ok(Archive::read(text.as_bytes(), u64::MAX, prefix, any_key)?.into()),
        InputFormat::Directory => return Err(InputError::Other("it is not a directory".to_owned())),
        InputFormat::Ini | InputFormat::Env | InputFormat::Properties => {
            let (kind, pairs) = if chosen == InputFormat::Env {
                let pairs = env::parse(&text)?;
                let referring = pairs.iter().filter(|pair| {
                    pair.value.contains("${")
                        || pair
                            .value
                            .split('$')
                            .skip(1)
                            .any(|rest| rest.starts_with(|c: char| c.is_ascii_uppercase()))
                });
                entries.notices.extend(referring.map(|pair| {
                    format!(
                        "line {}: the reference in {:?} is stored as written, not expanded",
                        pair.line, pair.name
                    )
                }));
                ("a .env file", pairs)
            } else if chosen == InputFormat::Ini {
                ("INI", ini::parse(&text, &mut entries.notices)?)
            } else {
                ("Java properties", properties::parse(&text)?)
            };
            if named.is_none() {
                entries.notices.push(format!("reading the input as {kind}; --format selects another format"));
            }
            let ends: Vec<_> = (1..)
                .zip(text.lines())
                .filter(|(_, line)| matches!(line.trim_end(), "#---" | "!---"))
                .map(|(at, _)| at)
                .collect();
            let parts: Vec<_> =
                pairs.chunk_by(|a, b| ends.binary_search(&a.line) == ends.binary_search(&b.line)).collect();
            entries.add_documents(&parts, options, |part, entries| entries.assign(part, chosen))?;
            return Ok(Input {
                has_dotted_names: chosen == InputFormat::Properties,
                ..entries.finish(Fidelity::Values)
            });
        }
        InputFormat::Json | InputFormat::Consul | InputFormat::Etcd => vec![json::parse(&text)?],
        InputFormat::Configmap if detect::first_line(&text).1.starts_with('{') => vec![json::parse(&text)?],
        InputFormat::Yaml | InputFormat::Configmap => yaml::parse(&text)?,
        InputFormat::Toml => vec![toml::parse(&text).map_err(|error| {
            if named.is_some() {
                error
            } else {
                InputError::Other(format!("{error}; for an INI file, add --format ini"))
            }
        })?],
    };
    let shape = format.or_else(|| dumps::recognize(&documents));
    if shape == Some(InputFormat::Configmap) {
        dumps::config_maps(&documents, &mut entries)?;
    } else if shape == Some(InputFormat::Consul) {
        documents.iter().try_for_each(|document| dumps::consul(document, &mut entries))?;
    } else if shape == Some(InputFormat::Etcd) {
        documents.iter().try_for_each(|document| dumps::etcd(document, &mut entries))?;
    } else {
        let syntax = if chosen == InputFormat::Toml {
            Syntax::Toml
        } else if chosen == InputFormat::Yaml {
            Syntax::Yaml
        } else {
            Syntax::Json
        };
        entries.add_documents(&documents, options, |document, entries| {
            leaf::flatten(document, syntax, entries)
        })?;
        return Ok(entries.finish(Fidelity::Types));
    }
    Ok(entries.finish(Fidelity::Values))
}

/// Decodes a text file to lines that end with LF. As in Java, properties that are not UTF-8 are ISO-8859-1.
fn decode(bytes: &[u8], allows_latin1: bool) -> Result<String, TextError> {
    let is_wide = bytes.contains(&0);
    // The line reader limits the length of a line, and tools write a whole JSON dump on one.
    let text: String = match std::str::from_utf8(bytes) {
        Ok(text) if !is_wide => text.trim_start_matches('\u{feff}').to_owned(),
        Err(_) if !is_wide && allows_latin1 => bytes.iter().copied().map(char::from).collect(),
        Ok(_) | Err(_) => return text::read(bytes, u64::MAX),
    };
    let text = text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n");
    Ok(if text.ends_with('\n') { text } else { text + "\n" })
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
}

impl<'a> Entries<'a> {
    const fn new(ReadOptions { prefix, any_key, .. }: ReadOptions<'a>) -> Self {
        Self { prefix, any_key, items: BTreeMap::new(), notices: Vec::new(), skipped_profile: None }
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
        if value.len() > limits::BATCH_BYTES_MAX {
            return Err(invalid(format!("the value is larger than {} bytes", limits::BATCH_BYTES_MAX)));
        }
        if let Some((first, _)) = self.items.get(&key) {
            return Err(invalid(format!("it is already set on line {first}")));
        }
        if self.items.len() == KEYS_MAX {
            return Err(InputError::at(line, format!("the input has more than {KEYS_MAX} keys")));
        }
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
            let separate = documents.iter().map(|document| {
                let mut entries = Self::new(options);
                add(document, &mut entries).map(|()| entries)
            });
            if let Some(combined) = profiles::combine(separate.collect::<Result<_, _>>()?, options)? {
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
