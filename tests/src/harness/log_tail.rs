//! The tail of a node's log, for the message of a failed test.

use std::path::Path;

/// Marks the first line of a panic message.
const PANIC: &str = "panicked at";
/// Lines shown for each panic, which include the start of its backtrace.
const PANIC_LINES: usize = 60;

/// Returns any earlier panics and the last `lines` lines of the file, or the read error.
pub(crate) fn log_tail(path: &Path, lines: usize) -> String {
    let text = match std::fs::read(path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) => return format!("(read {}: {error})", path.display()),
    };
    let all: Vec<&str> = text.lines().collect();
    let (before, tail) = all.split_at(all.len().saturating_sub(lines));
    // A panic may be far above the errors that it causes.
    let panics = before.iter().enumerate().filter(|(_, line)| line.contains(PANIC));
    let panics = panics.flat_map(|(at, _)| before[at..].iter().take(PANIC_LINES));
    panics.chain(tail).copied().collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_the_last_lines_after_every_panic() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.log");
        std::fs::write(&path, "one\ntwo\nthree\n").unwrap();
        assert_eq!(log_tail(&path, 2), "two\nthree");
        assert_eq!(log_tail(&path, 9), "one\ntwo\nthree");
        let stderr = "it is gone\n".repeat(2 * PANIC_LINES);
        std::fs::write(&path, format!("one\nthread 'a' panicked at b.rs:1\n{stderr}last\n")).unwrap();
        let shown = log_tail(&path, 1);
        assert!(shown.starts_with("thread 'a' panicked at b.rs:1\nit is gone\n"), "{shown}");
        assert!(shown.ends_with("\nlast"), "{shown}");
        assert_eq!(shown.lines().count(), PANIC_LINES + 1);
    }

    #[test]
    fn a_missing_log_is_reported() {
        assert!(log_tail(Path::new("/nonexistent/node.log"), 5).starts_with("(read /nonexistent/node.log"));
    }
}
