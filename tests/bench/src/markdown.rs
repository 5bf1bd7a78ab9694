//! Markdown tables, and the numbers in them.

use crate::report::rounded;

/// Formats a table. The first `text_columns` are aligned left, and the others right.
pub(super) fn table(header: &[&str], text_columns: usize, rows: &[Vec<String>]) -> String {
    let rule: Vec<&str> =
        (0..header.len()).map(|column| if column < text_columns { "---" } else { "---:" }).collect();
    let mut lines = vec![format!("| {} |", header.join(" | ")), format!("|{}|", rule.join("|"))];
    lines.extend(rows.iter().map(|cells| format!("| {} |", cells.join(" | "))));
    lines.join("\n") + "\n"
}

/// Formats a value with at least three significant digits from 1 up, and with commas between thousands.
pub(super) fn number(value: f64) -> String {
    let mut text = rounded(value);
    let mut digits = text.bytes().take_while(u8::is_ascii_digit).count();
    while digits > 3 {
        digits -= 3;
        text.insert(digits, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_separated() {
        assert_eq!(
            [0.5, 12.34, 999.0, 1_234.4, 1e6].map(number),
            ["0.50", "12.3", "999", "1,234", "1,000,000"]
        );
    }
}
