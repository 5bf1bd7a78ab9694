//! Text formatting for terminals: tables, and escaping of untrusted text.

use unicode_width::UnicodeWidthStr as _;

/// Formats rows as a table with headings. Each column is as wide as its widest cell.
#[must_use]
pub fn table(headings: &[&str], rows: &[Vec<String>]) -> String {
    let headings = headings.iter().map(|heading| (*heading).to_owned()).collect();
    let rows = rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect());
    let rows: Vec<Vec<String>> = std::iter::once(headings).chain(rows).collect();
    columns(&rows)
}

/// Formats name-value pairs in two aligned columns, one pair per line.
#[must_use]
pub fn facts(facts: &[(&str, String)]) -> String {
    let rows: Vec<Vec<String>> =
        facts.iter().map(|(name, fact)| vec![(*name).to_owned(), printable(fact)]).collect();
    columns(&rows)
}

fn columns(rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.width());
        cells.max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..rows.first().map_or(0, Vec::len)).map(width).collect();
    let mut text = String::new();
    for row in rows {
        let padded = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell}{}", " ".repeat(width - cell.width())));
        text.push_str(padded.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}

/// Escapes control characters, so that untrusted text is safe to print to a terminal.
#[must_use]
pub fn printable(text: &str) -> String {
    if !text.contains(char::is_control) {
        return text.to_owned();
    }
    text.chars()
        .map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{facts, printable, table};

    #[test]
    fn columns_are_as_wide_as_their_widest_cell_and_lines_end_with_text() {
        let rows = [["a", "1"], ["longer", ""]].map(|row| row.map(ToOwned::to_owned).to_vec());
        assert_eq!(table(&["NAME", "N"], &rows), "NAME    N\na       1\nlonger\n");
        assert_eq!(
            facts(&[("id", "7".to_owned()), ("phase", "Running".to_owned())]),
            "id     7\nphase  Running\n"
        );
    }

    #[test]
    fn wide_and_combining_characters_count_as_a_terminal_shows_them() {
        let rows = [["設定値", "1"], ["e\u{301}", "2"]].map(|row| row.map(ToOwned::to_owned).to_vec());
        assert_eq!(table(&["KEY", "N"], &rows), "KEY     N\n設定値  1\ne\u{301}       2\n");
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(printable("a\u{1b}[2Jb\nc"), "a\\u{1b}[2Jb\\nc");
        assert_eq!(printable("größe"), "größe");
    }
}
