//! Detects the format of a file from its name and content.

use holdfast_api::text;
use serde_json::Value;

use crate::{InputError, InputFormat, env, ini, toml};
use crate::{archive, value};

/// The part of a large file that is searched for an export header.
const HEAD_BYTES: u64 = 64 << 10;

pub(crate) fn by_name(name: &str) -> Option<InputFormat> {
    Some(match value::extension(name).unwrap_or_default().to_ascii_lowercase().as_str() {
        "ndjson" | "jsonl" => InputFormat::Ndjson,
        "json" | "jsonc" => InputFormat::Json,
        "yaml" | "yml" => InputFormat::Yaml,
        "toml" => InputFormat::Toml,
        "properties" => InputFormat::Properties,
        "env" => InputFormat::Env,
        _ if name == ".env" || name.starts_with(".env.") => InputFormat::Env,
        _ => return None,
    })
}

/// Returns whether an undecoded file starts with an export header.
pub(crate) fn has_header(bytes: &[u8]) -> bool {
    let lines = text::Lines::new(bytes, HEAD_BYTES).into_iter().flatten().map_while(Result::ok);
    lines.map(|(_, line)| line).find(|line| !text::is_ignored(line)).is_some_and(|it| archive::is_header(&it))
}

fn significant_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines.filter(|(_, line)| !text::is_ignored(line) && !line.starts_with('!'))
}

/// Returns the first line that is not blank or a comment, with its number.
pub(crate) fn first_line(text: &str) -> (usize, &str) {
    significant_lines(text).next().unwrap_or((1, ""))
}

/// Returns whether a file whose name fits no other format starts like an INI file, has sections, and is not TOML.
pub(crate) fn is_ini(text: &str, name: &str) -> bool {
    let first = first_line(text).1;
    let has_extension = value::extension(name).is_some_and(|it| it.eq_ignore_ascii_case("ini"));
    let is_section =
        |line: &str| ini::section(line).is_some_and(|name| name.starts_with(char::is_alphanumeric));
    let starts_so =
        first.starts_with(';') || is_section(first) || (has_extension && text.lines().any(is_section));
    starts_so && !name.is_empty() && by_name(name).is_none() && toml::parse(text).is_err()
}

/// Chooses the syntax. The file's name decides, except that an export is recognized under any name.
pub(crate) fn by_content(text: &str, named: Option<InputFormat>) -> Result<InputFormat, InputError> {
    let (number, first) = first_line(text);
    let is_item = || {
        let item = serde_json::from_str::<Value>(first).unwrap_or_default();
        item["key"].is_string() && item.get("value").or_else(|| item.get("value_base64")).is_some()
    };
    let has_more_lines = significant_lines(text).nth(1).is_some();
    if archive::is_header(first) || ((named.is_none() || has_more_lines) && is_item()) {
        return Ok(InputFormat::Ndjson);
    }
    if let Some(named) = named {
        return Ok(named);
    }
    let is_table = |line: &str| {
        let name = line.trim_start_matches('[').trim_start();
        line.starts_with('[') && name.starts_with(|c: char| c.is_alphabetic() || c == '_')
    };
    if !is_table(first) && ["{", "[", "//", "/*"].iter().any(|start| first.starts_with(start)) {
        return Ok(InputFormat::Json);
    }
    let is_name = |name: &str| name.chars().all(|c| c.is_alphanumeric() || "_.-/[]\"".contains(c));
    let assignment =
        first.split_once('=').filter(|(name, _)| is_name(name.trim_start_matches("export ").trim()));
    let Some((name, value)) = assignment else {
        return if is_table(first) {
            Ok(InputFormat::Toml)
        } else if first.starts_with("---")
            || first.starts_with("%YAML")
            || first.ends_with(':')
            || first.contains(": ")
        {
            Ok(InputFormat::Yaml)
        } else if first.is_empty() {
            Err(InputError::at(number, "the input is empty"))
        } else {
            let cause = "unknown format; name it with --format, or store the file as one value with \
                         `holdfast config put KEY -f FILE`";
            Err(InputError::at(number, cause))
        };
    };
    let is_spaced = name.ends_with(' ');
    let is_toml = significant_lines(text).any(|(_, line)| is_table(line) && line.ends_with(']'))
        || (is_spaced
            && (value.trim_start().starts_with(['"', '\'', '[', '{']) || toml::parse(text).is_ok()));
    Ok(if is_toml {
        InputFormat::Toml
    } else if env::is_name(name.trim_start_matches("export ").trim()) && !name.contains(['.', '-']) {
        InputFormat::Env
    } else {
        InputFormat::Properties
    })
}
