//! Parsing of `--log-level` for the programs of this project.

const LEVELS: [&str; 6] = ["error", "warn", "info", "debug", "trace", "off"];
/// The crates that log. `tracing` would read any other single word as a crate name too, and then log nothing.
const CRATES: [&str; 6] = ["holdfast", "openraft", "kube", "hyper", "reqwest", "tower"];

/// The error returned for an unknown level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown level {0:?}: expected error, warn, info, debug, trace or off, or a filter such as info,holdfast=debug"
)]
pub struct UnknownLevel(String);

/// Parses a level or a filter, and returns it as a `tracing` filter with a default level.
///
/// # Errors
/// [`UnknownLevel`] if a part of it names no level.
pub fn parse(text: &str) -> Result<String, UnknownLevel> {
    let mut default = "info".to_owned();
    let mut filters = String::new();
    for directive in text.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
        let names_target =
            directive.contains(['[', ']', ':']) || CRATES.iter().any(|name| directive.starts_with(name));
        match directive.rsplit_once('=').filter(|(_, level)| !level.contains(['[', ']', '}'])) {
            Some((target, word)) => filters += &format!(",{target}={}", level(word)?),
            None if names_target => filters += &format!(",{directive}"),
            None => default = level(directive)?,
        }
    }
    Ok(default + &filters)
}

fn level(word: &str) -> Result<String, UnknownLevel> {
    match word.to_lowercase().as_str() {
        "warning" => Ok("warn".to_owned()),
        known if LEVELS.contains(&known) || matches!(known.as_bytes(), [b'0'..=b'5']) => Ok(known.to_owned()),
        _ => Err(UnknownLevel(word.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::{UnknownLevel, parse};

    #[test]
    fn no_level_turns_logging_off_by_accident() {
        for (text, filter) in [
            ("debug", "debug"),
            ("WARNING", "warn"),
            ("", "info"),
            ("error, holdfast::raft=Debug", "error,holdfast::raft=debug"),
            ("holdfast", "info,holdfast"),
            ("[request{route=a}]", "info,[request{route=a}]"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(filter));
        }
        for text in ["verbose", "info,verbose", "holdfast=verbose"] {
            assert_eq!(parse(text), Err(UnknownLevel("verbose".to_owned())));
        }
    }
}
