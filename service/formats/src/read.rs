//! Reads a file, a directory or standard input: chooses the format, applies its limits, decodes the text and parses it.

use std::fs::File;
use std::io::{Cursor, Read};
use std::path::Path;

use holdfast_api::text::{self, TextError};
use holdfast_runtime::document::Syntax;

use crate::archive::{self, Archive};
use crate::limits::Budget;
use crate::{
    Entries, Fidelity, Input, InputError, InputFormat, ReadOptions, directory, dumps, env, ini, json, leaf,
    properties, toml, yaml,
};

/// Reads a file, a directory, or standard input for `-`.
pub fn read(path: &Path, stdin: impl Read, options: ReadOptions<'_>) -> Result<Input, InputError> {
    if path == Path::new("-") {
        return read_file(stdin, None, options);
    }
    if path.is_dir()
        && options.profiles.is_empty()
        && options.format.is_none_or(|format| format == InputFormat::Directory)
    {
        let budget = Budget::of_directory(options.bytes_max);
        let mut entries = Entries::new(options, budget);
        directory::read(path, budget, &mut entries)?;
        return Ok(entries.finish(Fidelity::Values));
    }
    let file = File::open(path).map_err(TextError::Io)?;
    read_file(file, Some(&path.file_name().unwrap_or_default().to_string_lossy()), options)
}

/// Reads a file with this name, or standard input.
pub(crate) fn read_file(
    mut source: impl Read,
    name: Option<&str>,
    options: ReadOptions<'_>,
) -> Result<Input, InputError> {
    let budget = Budget::of_file(options.bytes_max);
    let mut bytes = Vec::new();
    source
        .by_ref()
        .take(budget.bytes_max.saturating_add(1))
        .read_to_end(&mut bytes)
        .map_err(TextError::Io)?;
    let format = options.format.map_or_else(|| InputFormat::of(&bytes, name), |format| Ok(Some(format)))?;
    if format == Some(InputFormat::Ndjson) && options.profiles.is_empty() {
        let budget = Budget::of_archive(options.bytes_max);
        return Ok(
            Archive::read(Cursor::new(bytes).chain(source), budget, options.prefix, options.any_key)?.into()
        );
    } else if budget.bytes_max < bytes.len() as u64 {
        return Err(TextError::TooLarge(budget.bytes_max).into());
    }
    let text = decode(&bytes, format)?;
    drop(bytes);
    if let Some(format) = format {
        return parse(&text, format, options, budget);
    }
    parse_piped(&text, options, budget)
}

/// Parses standard input as JSON or YAML. Refuses what is valid there, but means something else in another format.
fn parse_piped(text: &str, options: ReadOptions<'_>, budget: Budget) -> Result<Input, InputError> {
    // A generator that fails in a pipeline leaves an empty input.
    if text.trim().is_empty() {
        return Err(InputError::at(1, "the input is empty"));
    }
    // YAML reads `MESSAGE=Error: x` as the name `MESSAGE=Error`.
    let is_assignment = |line: &str| {
        !line.trim_start().starts_with(['{', '[', '"', '\'', '/'])
            && line.split(':').next().is_some_and(|name| name.contains('='))
    };
    let first = (1..).zip(text.lines()).find(|(_, line)| !text::is_ignored(line));
    if let Some((at, _)) = first.filter(|(_, line)| is_assignment(line) || archive::is_item(line)) {
        return Err(InputError::at(
            at,
            "this line has another meaning in another format; name that with --format, such as env or ndjson",
        ));
    }
    parse(text, InputFormat::json_or_yaml(text), options, budget).map_err(|error| {
        let InputError::At(line, cause) = error else { return error };
        InputError::At(
            line,
            format!("{cause}; if the input is neither JSON nor YAML, name its format with --format"),
        )
    })
}

pub(crate) fn decode(bytes: &[u8], format: Option<InputFormat>) -> Result<String, TextError> {
    if format == Some(InputFormat::Properties) {
        properties::decode(bytes)
    } else {
        text::read(bytes, u64::MAX)
    }
}

pub(crate) fn parse(
    text: &str,
    format: InputFormat,
    options: ReadOptions<'_>,
    budget: Budget,
) -> Result<Input, InputError> {
    if !options.profiles.is_empty() && !matches!(format, InputFormat::Yaml | InputFormat::Properties) {
        return Err(InputError::Other("only YAML and properties have profiles".to_owned()));
    }
    let (syntax, documents) = match format {
        InputFormat::Ndjson => unreachable!("an export is read as a stream"),
        InputFormat::Directory => return Err(InputError::Other("it is not a directory".to_owned())),
        InputFormat::Ini | InputFormat::Env | InputFormat::Properties => {
            return parse_flat(text, format, options, budget);
        }
        InputFormat::Configmap => return parse(text, InputFormat::json_or_yaml(text), options, budget),
        InputFormat::Json | InputFormat::Consul | InputFormat::Etcd => {
            (Syntax::Json, vec![json::parse(text, budget)?])
        }
        InputFormat::Yaml => (Syntax::Yaml, yaml::parse(text, budget)?),
        InputFormat::Toml => (Syntax::Toml, vec![toml::parse(text, budget)?]),
    };
    let mut entries = Entries::new(options, budget);
    let shape = options.format.or_else(|| dumps::recognize(&documents));
    if shape == Some(InputFormat::Configmap) {
        dumps::config_maps(&documents, &mut entries)?;
    } else if shape == Some(InputFormat::Consul) {
        documents.iter().try_for_each(|document| dumps::consul(document, &mut entries))?;
    } else if shape == Some(InputFormat::Etcd) {
        documents.iter().try_for_each(|document| dumps::etcd(document, &mut entries))?;
    } else {
        entries.add_documents(&documents, options, |document, entries| {
            leaf::flatten(document, syntax, entries)
        })?;
        return Ok(entries.finish(Fidelity::Types));
    }
    Ok(entries.finish(Fidelity::Values))
}

/// Parses a format that is a list of assignments.
fn parse_flat(
    text: &str,
    format: InputFormat,
    options: ReadOptions<'_>,
    budget: Budget,
) -> Result<Input, InputError> {
    let mut lines = budget;
    text.lines().try_for_each(|_| lines.spend(1, "lines"))?;
    let mut entries = Entries::new(options, budget);
    let pairs = if format == InputFormat::Env {
        let pairs = env::parse(text)?;
        entries.notices.extend(pairs.iter().filter_map(env::reference_notice));
        pairs
    } else if format == InputFormat::Ini {
        ini::parse(text, budget, &mut entries.notices)?
    } else {
        let pairs = properties::parse(text)?;
        entries.notices.extend(pairs.iter().filter_map(properties::quote_notice));
        pairs
    };
    // Spring separates the documents of a file by these comments.
    let is_end = |(_, line): &(usize, &str)| matches!(line.trim_end(), "#---" | "!---");
    let ends: Vec<_> = (1..).zip(text.lines()).filter(is_end).map(|(at, _)| at).collect();
    let parts: Vec<_> =
        pairs.chunk_by(|a, b| ends.binary_search(&a.line) == ends.binary_search(&b.line)).collect();
    entries.add_documents(&parts, options, |part, entries| entries.assign(part, format))?;
    Ok(Input { has_dotted_names: format == InputFormat::Properties, ..entries.finish(Fidelity::Values) })
}
