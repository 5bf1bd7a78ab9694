//! Checks of the keys, lock names and prefixes on a command line, with errors that say what to type instead.

use holdfast_api::terminal::printable;
use holdfast_types::{ConfigKey, InvalidName, LockName};

use crate::output;

/// Parses a config key.
pub(crate) fn key(text: &str) -> Result<String, String> {
    checked(text, "a key", |text| ConfigKey::new(text).map(drop))
}

/// Parses a key that need not be a path.
pub(crate) fn any_key(text: &str) -> Result<String, String> {
    ConfigKey::from_text(text).map(String::from).map_err(|error| error.to_string())
}

/// Parses a prefix that stands for a folder of keys, and ends it with `/`. An empty one stands for all keys.
pub(crate) fn folder(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let name = text.strip_suffix('/').filter(|name| !name.is_empty()).unwrap_or(text);
    checked(name, "a prefix", |name| ConfigKey::new(name).map(drop)).map(|name| name + "/")
}

/// Parses a lock name.
pub(crate) fn lock(text: &str) -> Result<String, String> {
    LockName::new(text).map(String::from).map_err(|error| error.to_string())
}

/// Parses an election name.
pub(crate) fn election(text: &str) -> Result<String, String> {
    LockName::election(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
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

/// Warns about a prefix that starts with `/`, if no name does. An empty result would look like an empty store.
pub(crate) fn warn_about_prefix(prefix: &str) {
    if prefix.starts_with('/') {
        let advice = match prefix.trim_start_matches('/') {
            "" => "omit the prefix to match everything".to_owned(),
            rest => format!("did you mean {}?", shell_word(rest)),
        };
        output::warning(&format!(
            "prefix {} matches nothing, because no name starts with '/'; {advice}",
            printable(prefix)
        ));
    }
}

/// Quotes a name for a command that the user may paste into a shell.
pub fn shell_word(name: &str) -> String {
    if name.chars().all(|c| c.is_alphanumeric() || "/._:-".contains(c)) {
        return name.to_owned();
    }
    format!("'{}'", printable(name).replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::{election, key, lock};

    #[test]
    fn a_misplaced_slash_or_dot_is_named_with_the_correction() {
        for (text, message) in [
            ("/app/x", "a key cannot start with '/'; did you mean app/x?"),
            ("app/", "a key cannot end with '/'; did you mean app?"),
            ("app//x", "a key cannot contain '//'; did you mean app/x?"),
            ("./app", "a key cannot have '.' or '..' as a segment; did you mean app?"),
            ("app/../x", "a key cannot have '.' or '..' as a segment"),
            ("/", "a key cannot start with '/'"),
            ("/it's $x", r"a key cannot start with '/'; did you mean 'it'\''s $x'?"),
            ("", "config key is empty"),
        ] {
            assert_eq!(key(text).unwrap_err(), message);
        }
    }

    #[test]
    fn a_valid_name_is_unchanged() {
        assert_eq!(key("app/.größe x").as_deref(), Ok("app/.größe x"));
        assert_eq!(lock("jobs/a").as_deref(), Ok("jobs/a"));
        assert_eq!(lock("/jobs/../a").as_deref(), Ok("/jobs/../a"));
        assert_eq!(election("s3://a/").as_deref(), Ok("s3://a/"));
    }
}
