//! The formats of `--file`.

use clap::ValueEnum;
use holdfast_api::client::ConfigSnapshot;
use holdfast_api::config::ConfigItem;
use holdfast_runtime::document::Syntax;

use crate::config::{exec, source, value};
use crate::output;
use holdfast_formats::write;

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum FileFormat {
    #[value(alias = "yml")]
    Yaml,
    Json,
    Toml,
    #[value(alias = "dotenv")]
    Env,
    Properties,
    Ini,
}

impl FileFormat {
    pub(super) fn write(self, snapshot: &ConfigSnapshot) -> Result<String, String> {
        let items = source::items(snapshot);
        let typed = |syntax, write: fn(&[ConfigItem]) -> Result<String, String>| {
            write::lost_types(&items, syntax).iter().for_each(|warning| output::warning(warning));
            write(&items)
        };
        match self {
            Self::Yaml => typed(Syntax::Yaml, write::yaml),
            Self::Json => typed(Syntax::Json, write::json),
            Self::Toml => typed(Syntax::Toml, write::toml),
            Self::Properties => write::properties(&items),
            Self::Ini => write::ini(&items),
            Self::Env => env(snapshot),
        }
    }

    /// Returns a warning if the file has variables that it would lose with its last nested key.
    pub(super) fn deprecation(self, snapshot: &ConfigSnapshot) -> Option<String> {
        let has_aliases = matches!(self, Self::Env) && snapshot.items.keys().any(|name| name.contains('/'));
        let name = snapshot
            .items
            .keys()
            .find(|name| has_aliases && !name.contains('/') && name.to_uppercase() != **name)?;
        Some(format!(
            "keys such as {name:?} are also written in upper case, but only while another key has a `/`; this is deprecated, so \
             name them as the program reads them"
        ))
    }
}

fn env(snapshot: &ConfigSnapshot) -> Result<String, String> {
    // Names that came from a `.env` file keep their case.
    let is_flat = |name: &str| !name.contains('/');
    let mut variables = exec::variables(source::files(snapshot), is_flat)?;
    if !snapshot.items.keys().all(|name| is_flat(name)) {
        // Programs that were written for version 0.2.0 expect all names of such a file in upper case.
        for (name, value) in variables.clone() {
            variables.entry(name.to_uppercase()).or_insert(value);
        }
    }
    let items: Vec<_> =
        variables.into_iter().map(|(name, value)| value::new_item(name, value, None)).collect();
    let mut warnings = Vec::new();
    let written = write::env(&items, &[], &mut warnings);
    warnings.iter().for_each(|warning| output::warning(warning));
    written
}
