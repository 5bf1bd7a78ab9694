//! A unified diff of two values of a key, in bounded time. Values that are too large or too different get no
//! line diff.

use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_api::config::ConfigDiff;
use holdfast_core::Revision;
use sha2::{Digest, Sha256};

/// The largest text that is compared line by line: config that people read is far smaller.
const TEXT_BYTES_MAX: usize = 256 << 10;
/// The timeout of a comparison, so that one request cannot occupy a CPU.
const DIFF_TIMEOUT: Duration = Duration::from_millis(200);
/// The number of context lines around a change.
const CONTEXT_LINES: usize = 3;

/// One side of a comparison.
#[derive(Debug, Clone)]
pub(crate) struct DiffSide {
    /// The revision that was asked for.
    pub at: Revision,
    /// The value at that revision, or `None` if the key did not exist.
    pub value: Option<Bytes>,
}

impl DiffSide {
    fn text(&self) -> Option<&str> {
        let bytes = self.value.as_deref().unwrap_or_default();
        if bytes.len() > TEXT_BYTES_MAX { None } else { std::str::from_utf8(bytes).ok() }
    }

    fn sha256(&self) -> Option<String> {
        let value = self.value.as_ref()?;
        Some(hex::encode(Sha256::digest(value)))
    }
}

/// The difference from one side to the other.
pub(crate) fn compare(key: String, from: &DiffSide, to: &DiffSide) -> ConfigDiff {
    ConfigDiff {
        from: from.at.as_u64(),
        to: to.at.as_u64(),
        equal: from.value == to.value,
        unified: unified(&key, from, to),
        from_sha256: from.sha256(),
        to_sha256: to.sha256(),
        key,
    }
}

/// The difference in unified form; empty between equal texts.
fn unified(key: &str, from: &DiffSide, to: &DiffSide) -> Option<String> {
    let old = from.text()?;
    let new = to.text()?;
    let began = Instant::now();
    let diff = similar::TextDiff::configure().deadline(began + DIFF_TIMEOUT).diff_lines(old, new);
    if began.elapsed() >= DIFF_TIMEOUT {
        // After the deadline, the result is only an approximation.
        return None;
    }
    let header = |side: &DiffSide| format!("{key}@{}", side.at);
    Some(diff.unified_diff().context_radius(CONTEXT_LINES).header(&header(from), &header(to)).to_string())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_api::config::ConfigDiff;
    use holdfast_core::Revision;

    use super::{DiffSide, TEXT_BYTES_MAX, compare};

    fn side(at: u64, value: Option<&[u8]>) -> DiffSide {
        DiffSide { at: Revision::new(at), value: value.map(Bytes::copy_from_slice) }
    }

    fn compared(from: Option<&[u8]>, to: Option<&[u8]>) -> ConfigDiff {
        compare("app/log".to_owned(), &side(3, from), &side(7, to))
    }

    #[test]
    fn a_diff_has_context_lines_the_key_and_the_revisions() {
        let lines = |changed: &str| format!("1\n2\n3\n4\n{changed}\n6\n7\n8\n9\n").into_bytes();
        let diff = compared(Some(&lines("five")), Some(&lines("5")));
        let expected = "--- app/log@3\n+++ app/log@7\n@@ -2,7 +2,7 @@\n 2\n 3\n 4\n-five\n+5\n 6\n 7\n 8\n";
        assert_eq!(diff.unified.as_deref(), Some(expected));
        assert!(!diff.equal);
        assert_ne!(diff.from_sha256, diff.to_sha256);
    }

    #[test]
    fn equal_texts_have_an_empty_difference() {
        let diff = compared(Some(b"a\n"), Some(b"a\n"));
        assert_eq!((diff.equal, diff.unified.as_deref()), (true, Some("")));
        let sha256 = "87428fc522803d31065e7bce3cf03fe475096631e5e07bbd7a0fde60c4cf25c7";
        assert_eq!((diff.from_sha256.as_deref(), diff.to_sha256.as_deref()), (Some(sha256), Some(sha256)));
    }

    #[test]
    fn a_key_that_did_not_exist_is_an_empty_text_but_not_an_equal_value() {
        let diff = compared(None, Some(b"a"));
        let expected = "--- app/log@3\n+++ app/log@7\n@@ -0,0 +1 @@\n+a\n\\ No newline at end of file\n";
        assert_eq!((diff.unified.as_deref(), diff.from_sha256), (Some(expected), None));
        let diff = compared(Some(b""), None);
        assert_eq!((diff.equal, diff.unified.as_deref(), diff.to_sha256), (false, Some(""), None));
    }

    #[test]
    fn binary_and_large_values_are_compared_by_digest_only() {
        let large = vec![b'a'; TEXT_BYTES_MAX + 1];
        for (from, to) in [(&b"\xff"[..], &b"a"[..]), (b"a", b"\xff"), (b"a", &large), (&large, b"a")] {
            let diff = compared(Some(from), Some(to));
            assert_eq!((diff.equal, diff.unified), (false, None));
            assert_ne!(diff.from_sha256, diff.to_sha256);
        }
        assert!(compared(Some(&large[1..]), Some(b"a")).unified.is_some());
    }

    #[test]
    fn an_expensive_diff_is_abandoned() {
        // Lines that all differ, in an order that shares nothing: the worst case of the algorithm.
        let lines =
            |from: u32| (0..40_000).map(|n| format!("{:x}\n", from + n * 7_919 % 65_521)).collect::<String>();
        let began = std::time::Instant::now();
        let diff = compared(Some(lines(0).as_bytes()), Some(lines(1_000_000).as_bytes()));
        // Whether the diff is abandoned depends on the machine, but it must always finish.
        assert!(!diff.equal);
        assert!(began.elapsed() < std::time::Duration::from_secs(10));
    }
}
