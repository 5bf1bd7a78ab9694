//! Formats numbers, durations and links for people.

use std::fmt::Write as _;

pub(crate) use holdfast_api::duration::brief as duration;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest, Sha256};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// Returns the relative URL of a page, without its empty parameters.
pub(crate) fn url(page: &str, parameters: &[(&str, &str)]) -> String {
    let mut url = page.to_owned();
    for (at, (name, value)) in parameters.iter().filter(|(_, value)| !value.is_empty()).enumerate() {
        let _ =
            write!(url, "{}{name}={}", if at == 0 { '?' } else { '&' }, utf8_percent_encode(value, ESCAPED));
    }
    url
}

pub(crate) fn ago(ms: u64) -> String {
    if ms < 1_000 { "just now".to_owned() } else { format!("{} ago", duration(ms)) }
}

/// Formats a count with thousands separators.
pub(crate) fn count(number: u64) -> String {
    if number < 1_000 {
        number.to_string()
    } else {
        format!("{},{:03}", count(number / 1_000), number % 1_000)
    }
}

pub(crate) fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(bits, _)| bytes >> bits != 0) {
        Some((bits, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << bits) as f64),
        None => format!("{bytes} B"),
    }
}

/// Shortens a text to a number of characters.
pub(crate) fn shorten(text: &str, characters: usize) -> String {
    text.char_indices()
        .nth(characters)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Returns a short hash of some texts, in hex.
pub(crate) fn digest(parts: &[&str]) -> String {
    let hash = parts.iter().fold(Sha256::new(), |hash, part| hash.chain_update(Sha256::digest(part)));
    hex::encode(hash.finalize())[..24].to_owned()
}

/// A link with its text.
pub(crate) struct Link {
    pub(crate) text: String,
    pub(crate) href: String,
    pub(crate) is_current: bool,
}

impl Link {
    pub(crate) fn new(text: &str, href: String, is_current: bool) -> Self {
        Self { text: text.to_owned(), href, is_current }
    }
}

/// Returns the links to the first and the next page of a list, from the cursors of this page and the next.
pub(crate) fn pager(after: &str, next: Option<&str>, url_after: impl Fn(&str) -> String) -> Vec<Link> {
    let first = (!after.is_empty()).then(|| Link::new("First page", url_after(""), false));
    first.into_iter().chain(next.map(|next| Link::new("Next page", url_after(next), false))).collect()
}
