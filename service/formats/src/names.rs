//! Checks of keys and prefixes, with errors that say what to type instead.

use holdfast_api::terminal::printable;
use holdfast_types::{ConfigKey, InvalidName};

/// Parses a config key.
pub fn key(text: &str) -> Result<String, String> {
    checked(text, "a key", |text| ConfigKey::new(text).map(drop))
}

/// Parses a key that need not be a path.
pub fn any_key(text: &str) -> Result<String, String> {
    ConfigKey::from_text(text).map(String::from).map_err(|error| error.to_string())
}

/// Parses a prefix that stands for a folder of keys, and ends it with `/`. An empty one stands for all keys.
pub fn folder(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let name = text.strip_suffix('/').filter(|name| !name.is_empty()).unwrap_or(text);
    checked(name, "a prefix", |name| ConfigKey::new(name).map(drop)).map(|name| name + "/")
}

fn checked(text: &str, kind: &str, check: fn(&str) -> Result<(), InvalidName>) -> Result<String, String> {
    let Err(error) = check(text) else { return Ok(text.to_owned()) };
    let mistake = if text.starts_with('/') {
        "start with '/'"
    } else if text.ends_with('/') {
        "end with '/'"
    } else if text.contains("//") {
        "contain '//'"
    } else if text.split('/').any(|segment| matches!(segment, "." | "..")) {
        "have '.' or '..' as a segment"
    } else {
        return Err(error.to_string());
    };
    let segments: Vec<&str> = text.split('/').filter(|segment| !matches!(*segment, "" | ".")).collect();
    let corrected = segments.join("/");
    let suggestion = if check(&corrected).is_ok() {
        format!("; did you mean {}?", shell_word(&corrected))
    } else {
        String::new()
    };
    Err(format!("{kind} cannot {mistake}{suggestion}"))
}

/// Quotes a name for a command that the user may paste into a shell.
pub fn shell_word(name: &str) -> String {
    if name.chars().all(|c| c.is_alphanumeric() || "/._:-".contains(c)) {
        return name.to_owned();
    }
    format!("'{}'", printable(name).replace('\'', r"'\''"))
}
