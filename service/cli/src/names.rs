//! Checks of the keys, lock names and prefixes on a command line, with errors that say what to type instead.

use holdfast_api::terminal::printable;
pub use holdfast_formats::names::shell_word;
pub(crate) use holdfast_formats::names::{any_key, folder, key};
use holdfast_types::LockName;

use crate::output;

/// Parses a lock name.
pub(crate) fn lock(text: &str) -> Result<String, String> {
    LockName::new(text).map(String::from).map_err(|error| error.to_string())
}

/// Parses an election name.
pub(crate) fn election(text: &str) -> Result<String, String> {
    LockName::election(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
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
