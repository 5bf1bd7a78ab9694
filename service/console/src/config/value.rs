//! Values as text: a preview, the text for an editor and back, and the difference between two values.

use std::time::Duration;

use askama::Template;
use holdfast_core::domain::ConfigItem;
use similar::{ChangeTag, TextDiff};

use crate::context::Context;
use crate::error::Result;
use crate::format::{shorten, size};

/// The largest value that is edited, compared line by line, or shown in full.
pub(crate) const EDITED_BYTES_MAX: usize = 256 << 10;
/// Bytes of a binary value that are shown.
const HEX_BYTES_MAX: usize = 512;
/// Lines of a diff that are shown.
const DIFF_ROWS_MAX: usize = 2_000;
/// The time after which a comparison settles for a longer diff.
const COMPARE_TIMEOUT: Duration = Duration::from_millis(200);

/// Returns a value as text, unless it is not UTF-8 or has a NUL, which HTML cannot carry.
fn text(value: &[u8]) -> Option<&str> {
    std::str::from_utf8(value).ok().filter(|text| !text.contains('\0'))
}

/// Returns the start of a text value, on one line.
pub(crate) fn excerpt(value: &[u8]) -> String {
    shorten(&text(value).unwrap_or_default().split_whitespace().take(40).collect::<Vec<_>>().join(" "), 60)
}

pub(crate) struct Preview {
    pub(crate) text: String,
    pub(crate) is_binary: bool,
    pub(crate) is_cut: bool,
}

pub(crate) fn preview(value: &[u8]) -> Preview {
    if let Some(text) = text(value) {
        let end =
            (0..=text.len().min(EDITED_BYTES_MAX)).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
        return Preview { text: text[..end].to_owned(), is_binary: false, is_cut: end < text.len() };
    }
    let lines = value[..value.len().min(HEX_BYTES_MAX)].chunks(16).enumerate().map(|(row, bytes)| {
        format!("{:04x} {}\n", row * 16, bytes.iter().map(|byte| format!(" {byte:02x}")).collect::<String>())
    });
    Preview { text: lines.collect(), is_binary: true, is_cut: value.len() > HEX_BYTES_MAX }
}

/// Returns a value as text, and whether its lines end with CRLF, if it comes back from a browser's editor unchanged.
pub(crate) fn editable(value: &[u8]) -> Option<(&str, bool)> {
    let text = text(value).filter(|text| text.len() <= EDITED_BYTES_MAX)?;
    let is_crlf = text.contains('\r');
    (from_editor(text, is_crlf) == text).then_some((text, is_crlf))
}

/// Gives the text from an editor its line endings. Browsers turn every CR, LF and CRLF into one kind.
pub(crate) fn from_editor(text: &str, is_crlf: bool) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if is_crlf { text.replace('\n', "\r\n") } else { text }
}

struct DiffRow {
    /// `added`, `removed`, `same`, or `note` for a row that is not a line of either value.
    class: &'static str,
    old: String,
    new: String,
    text: String,
}

#[derive(Template)]
#[template(path = "diff.html")]
pub(crate) struct Diff {
    rows: Vec<DiffRow>,
    /// The URL that shows a masked diff; empty if the caller may not read it.
    reveal_href: Option<String>,
}

/// A value and its content type, or `None` if the key does not exist.
pub(crate) type Contents<'a> = Option<(&'a [u8], &'a str)>;

pub(crate) fn contents(item: Option<&ConfigItem>) -> Contents<'_> {
    item.map(|item| (&item.value[..], item.content_type.as_str()))
}

impl Diff {
    /// Compares two values under the node's scan permit, because that can occupy a CPU.
    pub(crate) async fn of(context: &Context, old: Contents<'_>, new: Contents<'_>) -> Result<Self> {
        let sides = [old, new].map(|side| side.map(|(value, kind)| (value.to_vec(), kind.to_owned())));
        let compare = move || {
            let [old, new] =
                sides.each_ref().map(|side| side.as_ref().map(|(value, kind)| (&value[..], &kind[..])));
            Self::compare(old, new)
        };
        let diff = context.caller.permit().scan(compare).await?;
        context.caller.permit().end_scan();
        Ok(diff)
    }

    /// Compares two documents.
    pub(crate) async fn of_texts(context: &Context, old: &str, new: &str) -> Result<Self> {
        Self::of(context, Some((old.as_bytes(), "")), Some((new.as_bytes(), ""))).await
    }

    /// Compares two values, unless there is a URL that reveals them.
    pub(crate) async fn unless_masked(
        context: &Context,
        old: Contents<'_>,
        new: Contents<'_>,
        reveal_href: Option<String>,
    ) -> Result<Self> {
        match reveal_href {
            Some(href) => Ok(Self::masked(old, new, href)),
            None => Self::of(context, old, new).await,
        }
    }

    /// Tells only the kind of a change.
    fn masked(old: Contents<'_>, new: Contents<'_>, reveal_href: String) -> Self {
        let text = match (old, new) {
            _ if old == new => "No differences",
            (None, _) => "The key is created",
            (_, None) => "The key is deleted",
            _ => "The key is updated",
        };
        let row = DiffRow { class: "note", old: String::new(), new: String::new(), text: text.to_owned() };
        Self { rows: vec![row], reveal_href: Some(reveal_href) }
    }

    fn compare(old: Contents<'_>, new: Contents<'_>) -> Self {
        let note = |text: String| DiffRow { class: "note", old: String::new(), new: String::new(), text };
        let mut rows = Vec::from_iter(match (old, new) {
            _ if old == new => Some(note("No differences".to_owned())),
            (None, _) => Some(note("The key is created".to_owned())),
            (_, None) => Some(note("The key is deleted".to_owned())),
            (Some((_, old)), Some((_, new))) => {
                (old != new).then(|| note(format!("Content type: {old} → {new}")))
            }
        });
        let [old, new] = [old, new].map(|side| side.map_or(&[][..], |(value, _)| value));
        let [Some(old_text), Some(new_text)] =
            [old, new].map(|value| text(value).filter(|_| value.len() <= EDITED_BYTES_MAX))
        else {
            let sizes =
                format!("Binary or large value: {} → {}", size(old.len() as u64), size(new.len() as u64));
            rows.extend((old != new).then(|| note(sizes)));
            return Self { rows, reveal_href: None };
        };
        let diff = TextDiff::configure().timeout(COMPARE_TIMEOUT).diff_lines(old_text, new_text);
        let number = |index: Option<usize>| index.map(|index| (index + 1).to_string()).unwrap_or_default();
        let shows_cr =
            old_text.contains('\r') != new_text.contains('\r') && !old.is_empty() && !new.is_empty();
        let shows_last_newline =
            old.ends_with(b"\n") != new.ends_with(b"\n") && !old.is_empty() && !new.is_empty();
        for (at, group) in diff.grouped_ops(3).iter().enumerate() {
            rows.extend((at != 0).then(|| note("⋯".to_owned())));
            for change in group.iter().flat_map(|op| diff.iter_changes(op)) {
                if rows.len() >= DIFF_ROWS_MAX {
                    rows.push(note("Further changes are not shown".to_owned()));
                    return Self { rows, reveal_href: None };
                }
                rows.push(DiffRow {
                    class: match change.tag() {
                        ChangeTag::Insert => "added",
                        ChangeTag::Delete => "removed",
                        ChangeTag::Equal => "same",
                    },
                    old: number(change.old_index()),
                    new: number(change.new_index()),
                    text: change.value().replace('\n', "").replace('\r', if shows_cr { "␍" } else { "" }),
                });
                rows.extend(
                    (shows_last_newline && change.missing_newline())
                        .then(|| note("No newline at the end".to_owned())),
                );
            }
        }
        Self { rows, reveal_href: None }
    }
}

#[cfg(test)]
mod tests {
    use super::{DIFF_ROWS_MAX, Diff, EDITED_BYTES_MAX, editable};

    #[test]
    fn only_a_value_that_survives_an_editor_is_editable() {
        assert_eq!(editable(b"\na\n"), Some(("\na\n", false)));
        assert_eq!(editable(b"\xef\xbb\xbfa\r\nb"), Some(("\u{feff}a\r\nb", true)));
        let large = vec![b'a'; EDITED_BYTES_MAX + 1];
        for value in [&b"a\r\nb\n"[..], b"a\rb", b"a\0", b"\xff", &large] {
            assert_eq!(editable(value), None, "{:?}", &value[..1]);
        }
    }

    #[test]
    fn a_diff_shows_invisible_changes_and_is_bounded() {
        let rows = |old: &[u8], new: &[u8]| -> Vec<String> {
            Diff::compare(Some((old, "a/a")), Some((new, "a/a")))
                .rows
                .into_iter()
                .map(|row| row.text)
                .collect()
        };
        assert_eq!(rows(b"a\r\n", b"a\n"), ["a␍", "a"]);
        assert_eq!(rows(b"a\n", b"a"), ["a", "a", "No newline at the end"]);
        assert_eq!(rows(b"\xff", b"ab"), ["Binary or large value: 1 B → 2 B"]);
        assert_eq!(rows(b"", "a\n".repeat(2 * DIFF_ROWS_MAX).as_bytes()).len(), DIFF_ROWS_MAX + 1);
    }
}
