//! Values on a command line: edits that keep their type, and one-line previews for tables.

use holdfast_api::config::ConfigItem;
use holdfast_api::terminal::printable;
use holdfast_formats::leaf;
pub(super) use holdfast_formats::value::{extension, media_type, new_item};

/// The maximum length of a preview.
const PREVIEW_CHARS_MAX: usize = 60;

/// Returns the new value of a setting with its media type, and warns if it loses its type.
pub(super) fn edited(old: &ConfigItem, value: Vec<u8>) -> (Vec<u8>, String) {
    let new = leaf::edited(old, value);
    if leaf::is_typed(old) && !leaf::is_typed(&new) {
        crate::output::warning(&format!(
            "{:?} becomes a string; write a number, a boolean or a list as JSON",
            old.key
        ));
    }
    (new.value.unwrap_or_default(), new.content_type)
}

/// Returns a short one-line preview of a value.
pub(super) fn preview(value: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(value) else { return format!("({} bytes)", value.len()) };
    let mut lines = text.lines();
    let first = printable(lines.next().unwrap_or_default());
    if lines.next().is_none() && first.chars().count() <= PREVIEW_CHARS_MAX {
        return first;
    }
    let begin: String = first.chars().take(PREVIEW_CHARS_MAX - 1).collect();
    format!("{begin}…")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_is_one_short_escaped_line() {
        assert_eq!(preview(b"blue"), "blue");
        assert_eq!(preview(b"blue\n"), "blue");
        assert_eq!(preview(b"a\nb"), "a…");
        assert_eq!(preview(b""), "");
        assert_eq!(preview(&[0xff, 0]), "(2 bytes)");
        assert_eq!(preview(b"a\x1b[2J"), "a\\u{1b}[2J");
        assert_eq!(preview("ö".repeat(61).as_bytes()), format!("{}…", "ö".repeat(59)));
    }
}
