//! The results of `--headline` as a JSON file, and the table and the chart that are generated from that file.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::chart;
use crate::markdown::{self, number};

/// The lines between which a page holds the table.
const BEGIN: &str = "<!-- begin generated table -->\n";
const END: &str = "<!-- end generated table -->\n";

/// The comparison of both systems in one run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) command: String,
    pub(super) machine: String,
    pub(super) rows: Vec<Comparison>,
}

/// The medians of one figure for both systems.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Comparison {
    pub(super) load: String,
    pub(super) figure: String,
    pub(super) higher_is_better: bool,
    pub(super) holdfast: f64,
    pub(super) etcd: f64,
    /// For a throughput: the CPU time of all nodes for one operation, of Holdfast and of etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cpu_us: Option<[f64; 2]>,
}

impl Comparison {
    /// Returns a ratio that is above 1 if Holdfast is better.
    pub(super) fn ratio(&self) -> f64 {
        if self.higher_is_better { self.holdfast / self.etcd } else { self.etcd / self.holdfast }
    }
}

impl Summary {
    pub(super) fn write(&self, path: &Path) -> Result<()> {
        write(path, &(serde_json::to_string_pretty(self)? + "\n"))
    }

    fn read(path: &Path) -> Result<Self> {
        let summary: Self =
            serde_json::from_str(&read(path)?).with_context(|| format!("parse {}", path.display()))?;
        for row in &summary.rows {
            ensure!(row.ratio().is_normal() && row.ratio() > 0.0, "no ratio can be computed for {row:?}");
        }
        Ok(summary)
    }

    /// Formats the table, followed by the command and the machine.
    pub(super) fn markdown(&self) -> String {
        let cells = |row: &Comparison| {
            vec![
                row.load.clone(),
                row.figure.clone(),
                number(row.holdfast),
                number(row.etcd),
                number(row.ratio()),
                row.cpu_us.map(|cpu| cpu.map(number).join(" / ")).unwrap_or_default(),
            ]
        };
        let rows: Vec<_> = self.rows.iter().map(cells).collect();
        let table = markdown::table(&["Load", "Figure", "Holdfast", "etcd", "Ratio", "CPU µs"], 2, &rows);
        format!(
            "{table}\n- **Ratio:** above 1 means that Holdfast is better.\n\
             - **CPU µs:** the CPU time of all nodes for one operation, of Holdfast / of etcd.\n- **Command:** `{}`\n- **Machine:** {}\n",
            self.command, self.machine
        )
    }

    /// Returns the paths and contents of the files beside `json`: the chart, and the page if there is one.
    fn generated(&self, json: &Path) -> Result<Vec<(PathBuf, String)>> {
        let mut files = vec![(json.with_extension("svg"), chart::svg(&self.rows))];
        let page = json.with_extension("md");
        if page.exists() {
            let text = replace_table(&read(&page)?, &self.markdown())
                .with_context(|| format!("{} needs the lines {BEGIN:?} and {END:?}", page.display()))?;
            files.push((page, text));
        }
        Ok(files)
    }
}

/// Reads a summary, and updates the chart and the page that have the same name as its file.
pub(super) fn render(json: &Path) -> Result<Summary> {
    let summary = Summary::read(json)?;
    for (path, text) in summary.generated(json)? {
        write(&path, &text)?;
    }
    Ok(summary)
}

fn replace_table(page: &str, table: &str) -> Option<String> {
    let (before, rest) = page.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n{table}\n{END}{after}"))
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

fn write(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text).with_context(|| format!("write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(holdfast: f64) -> Summary {
        let row = |figure: &str, higher_is_better| Comparison {
            load: "Writes".to_owned(),
            figure: figure.to_owned(),
            higher_is_better,
            holdfast,
            etcd: 1_000.0,
            cpu_us: higher_is_better.then_some([100.0, 300.0]),
        };
        let rows = vec![row("writes/s", true), row("p99 ms", false)];
        Summary { command: "make bench".to_owned(), machine: "two cores".to_owned(), rows }
    }

    #[test]
    fn the_published_table_and_chart_match_their_json() {
        let json = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap())
            .join("../../docs/reference/benchmarks.json");
        let files = Summary::read(&json).unwrap().generated(&json).unwrap();
        assert_eq!(files.len(), 2);
        for (path, expected) in files {
            assert_eq!(
                read(&path).unwrap(),
                expected,
                "run the benchmark with --render docs/reference/benchmarks.json"
            );
        }
    }

    #[test]
    fn rendering_replaces_only_the_table_and_all_ratios_have_one_direction() {
        let dir = tempfile::tempdir().unwrap();
        let json = dir.path().join("run.json");
        let page = json.with_extension("md");
        summary(4_000.0).write(&json).unwrap();
        write(&page, "no table\n").unwrap();
        assert!(render(&json).is_err());
        write(&page, &format!("before\n{BEGIN}stale\n{END}after\n")).unwrap();
        render(&json).unwrap();
        let text = read(&page).unwrap();
        assert!(
            text.starts_with("before\n") && text.ends_with("after\n") && !text.contains("stale"),
            "{text}"
        );
        assert!(text.contains("| writes/s | 4,000 | 1,000 | 4.00 | 100 / 300 |"), "{text}");
        assert!(text.contains("| p99 ms | 4,000 | 1,000 | 0.25 |"), "{text}");
        assert!(read(&json.with_extension("svg")).unwrap().contains("Writes: p99 ms"));

        summary(0.0).write(&json).unwrap();
        assert!(render(&json).is_err(), "zero has no ratio");
    }
}
