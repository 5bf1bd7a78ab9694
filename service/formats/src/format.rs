//! The formats of an input, and the rule that chooses one: `--format`, else the header of an export, else the name of the file.

use clap::ValueEnum;
use holdfast_api::text;

use crate::{InputError, archive, json, value};

/// The part of a file that is searched for an export header.
const HEAD_BYTES: usize = 64 << 10;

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

impl InputFormat {
    /// Returns the format of a file that starts with these bytes. Standard input has no name, and may have no format.
    pub(crate) fn of(bytes: &[u8], name: Option<&str>) -> Result<Option<Self>, InputError> {
        let mut lines =
            text::Lines::new(&bytes[..bytes.len().min(HEAD_BYTES)], u64::MAX).map_while(Result::ok);
        if lines.find(|(_, line)| !text::is_ignored(line)).is_some_and(|(_, line)| archive::is_header(&line))
        {
            return Ok(Some(Self::Ndjson));
        }
        let cause = "its name has no known extension; name its format with --format, or store the file as one value with \
                     `holdfast config put KEY -f FILE`";
        name.map(|name| Self::by_name(name).ok_or_else(|| InputError::Other(cause.to_owned()))).transpose()
    }

    fn by_name(name: &str) -> Option<Self> {
        Some(match value::extension(name).unwrap_or_default().to_ascii_lowercase().as_str() {
            "ndjson" | "jsonl" => Self::Ndjson,
            "json" | "jsonc" => Self::Json,
            "yaml" | "yml" => Self::Yaml,
            "toml" => Self::Toml,
            "ini" => Self::Ini,
            "properties" => Self::Properties,
            "env" => Self::Env,
            _ if name == ".env" || name.starts_with(".env.") => Self::Env,
            _ => return None,
        })
    }

    /// The rule for standard input and for ConfigMaps: JSON starts with `{` or `[`, after any comments.
    pub(crate) fn json_or_yaml(text: &str) -> Self {
        if json::without_comments(text).trim_start().starts_with(['{', '[']) {
            Self::Json
        } else {
            Self::Yaml
        }
    }
}
