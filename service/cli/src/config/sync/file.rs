//! The formats of `--file`.

use clap::{Args, ValueEnum};
use holdfast_api::client::ConfigSnapshot;
use holdfast_api::config::ConfigItem;
use holdfast_runtime::document::Syntax;

use crate::config::variables::AllowArg;
use crate::config::{source, value};
use crate::output;
use holdfast_formats::{EnvReader, write};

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

/// The flags of a `.env` file.
#[derive(Debug, Args)]
pub(super) struct EnvArgs {
    /// Programs that must read a .env --file correctly. The file stays as it is if one of them would misread a key [default: all of them]
    #[arg(long, value_enum, value_name = "READER[,READER]", value_delimiter = ',')]
    env_reader: Vec<EnvReader>,
    #[command(flatten)]
    allow: AllowArg,
}

impl FileFormat {
    pub(super) fn write(self, snapshot: &ConfigSnapshot, env: &EnvArgs) -> Result<String, String> {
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
            Self::Env => env.write(snapshot),
        }
    }
}

impl EnvArgs {
    pub(super) const fn is_given(&self) -> bool {
        !self.env_reader.is_empty() || self.allow.is_given()
    }

    fn write(&self, snapshot: &ConfigSnapshot) -> Result<String, String> {
        // Names that came from a `.env` file keep their case.
        let variables = self.allow.variables(source::files(snapshot), |name| !name.contains('/'))?;
        let items: Vec<_> =
            variables.into_iter().map(|(name, value)| value::new_item(name, value, None)).collect();
        write::env(&items, &self.env_reader)
    }
}
