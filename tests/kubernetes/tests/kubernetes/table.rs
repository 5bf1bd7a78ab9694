//! The columns that `kubectl get` shows.

use std::collections::BTreeMap;

use anyhow::{Result, bail};

/// Returns the cells of a table's only row, by column name. Cells are found by their offset, because one may be empty.
pub(crate) fn only_row(table: &str) -> Result<BTreeMap<String, String>> {
    let lines: Vec<Vec<char>> = table.lines().map(|line| line.chars().collect()).collect();
    let [header, row] = &lines[..] else { bail!("this is not a table with one row:\n{table}") };
    let begins = |at: &usize| header[*at] != ' ' && (*at == 0 || header[*at - 1] == ' ');
    let starts: Vec<usize> = (0..header.len()).filter(begins).collect();
    let ends = starts.iter().skip(1).copied().chain([usize::MAX]);
    let cell = |line: &[char], from: usize, to: usize| -> String {
        let text: String = line.iter().take(to).skip(from).collect();
        text.trim().to_owned()
    };
    Ok(starts.iter().zip(ends).map(|(from, to)| (cell(header, *from, to), cell(row, *from, to))).collect())
}

#[cfg(test)]
mod tests {
    use super::only_row;

    #[test]
    fn a_cell_belongs_to_the_column_above_it() {
        let table =
            "NAME   LEADER   NEXT                    AGE\nprod            grow data-prod-0 – 1    5m\n";
        let row = only_row(table).unwrap();
        let cells: Vec<_> = row.iter().map(|(column, cell)| (column.as_str(), cell.as_str())).collect();
        assert_eq!(
            cells,
            [("AGE", "5m"), ("LEADER", ""), ("NAME", "prod"), ("NEXT", "grow data-prod-0 – 1")]
        );
        assert!(only_row("No resources found").is_err());
    }
}
