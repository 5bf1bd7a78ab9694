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
}

fn env(snapshot: &ConfigSnapshot) -> Result<String, String> {
    // Names that came from a `.env` file keep their case.
    let variables = exec::variables(source::files(snapshot), |name| !name.contains('/'))?;
    let items: Vec<_> =
        variables.into_iter().map(|(name, value)| value::new_item(name, value, None)).collect();
    let mut warnings = Vec::new();
    let written = write::env(&items, &[], &mut warnings);
    warnings.iter().for_each(|warning| output::warning(warning));
    written
}
