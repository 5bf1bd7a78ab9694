//! The result tables, in Markdown so that they can be pasted into documents.

use holdfast_gossip::simulation::{HealthCase, HealthReport, Mode, Spread, rounds_at_best};

use crate::gossip_sim::{FAULTS, label, losses};

/// The rounds beyond the optimum within which an update should reach all nodes: in the median without packet
/// loss, and always with it.
const MARGIN: usize = 3;
const MARGIN_WITH_LOSSES: usize = 8;

/// Formats the dissemination table, with a row per cluster size and a column per mode.
pub(super) fn spreads(modes: &[Mode], spreads: &[Vec<Spread>], loss_percent: u64, seed: u64) -> String {
    let margin = if loss_percent == 0 { MARGIN } else { MARGIN_WITH_LOSSES };
    let mut headings = vec!["nodes".to_owned(), format!("⌈log₂ n⌉ + {margin}")];
    headings.extend(modes.iter().map(|mode| label(*mode)));
    let rows = spreads.iter().filter_map(|row| {
        let nodes = row.first()?.nodes;
        let bounds = [nodes.to_string(), (rounds_at_best(nodes) + margin).to_string()];
        Some(bounds.into_iter().chain(row.iter().map(cell)).collect())
    });
    format!(
        "Rounds until a change reaches all nodes, with {} (median–worst). A percentage is the share of \
         nodes reached when rumors missed some. In parentheses: copies sent per node. \"Rumors to N\" is \
         rumor mongering with fanout N. Seed {seed}.\n\n{}",
        losses(loss_percent),
        markdown(&headings, rows)
    )
}

fn cell(spread: &Spread) -> String {
    // Rounded down, so that a partial result is never shown as 100 %.
    let reach = || format!("{:.2} %", (spread.reach() * 10_000.0).floor() / 100.0);
    let rounds = match spread.rounds() {
        (Some(median), Some(worst)) if median == worst => median.to_string(),
        (Some(median), Some(worst)) => format!("{median}–{worst}"),
        (Some(median), None) => format!("{median}, {}", reach()),
        (None, _) => reach(),
    };
    format!("{rounds} ({:.1})", spread.copies_per_node())
}

/// Formats the failure detection table, with a row per case.
pub(super) fn reports(reports: &[(HealthCase, HealthReport)], seed: u64) -> String {
    let headings = [
        "nodes",
        "lost",
        "false suspicions per node and hour",
        "false deaths",
        "stopped node dead for all",
        "restarted node alive for all",
        "partition healed",
    ];
    let rows = reports.iter().map(|(case, report)| {
        vec![
            case.nodes.to_string(),
            format!("{} %", case.loss_percent),
            format!("{:.1}", report.false_suspicions_per_node_hour()),
            report.false_deaths.to_string(),
            seconds(&report.stops_ms),
            seconds(&report.restarts_ms),
            seconds(&report.healings_ms),
        ]
    });
    format!(
        "Failure detection by packet loss (\"lost\"). False suspicions and false deaths are counted while \
         there is no fault. The last three columns give the time until all nodes agree after a node stops, \
         a node restarts or a partition heals (median–worst of {FAULTS} runs). Seed {seed}.\n\n{}",
        markdown(&headings.map(ToOwned::to_owned), rows)
    )
}

/// Formats the median and the maximum of some durations.
fn seconds(times_ms: &[u64]) -> String {
    let mut times_ms = times_ms.to_vec();
    times_ms.sort_unstable();
    match (times_ms.get(FAULTS / 2), times_ms.get(FAULTS - 1)) {
        (Some(median), Some(worst)) => {
            format!("{:.1}–{:.1} s", *median as f64 / 1_000.0, *worst as f64 / 1_000.0)
        }
        (_, _) => "timed out".to_owned(),
    }
}

fn markdown(headings: &[String], rows: impl Iterator<Item = Vec<String>>) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let rule = format!("|{}\n", "---:|".repeat(headings.len()));
    rows.fold(line(headings) + &rule, |text, row| text + &line(&row))
}

#[cfg(test)]
mod tests {
    use holdfast_gossip::simulation::Change;

    use super::*;

    #[test]
    fn a_cell_has_the_median_the_worst_case_and_the_cost() {
        let change = |reached: &[usize]| Change { reached: reached.to_vec(), copies: 8 };
        let spread = |changes| Spread { nodes: 4, changes };
        assert_eq!(cell(&spread(vec![change(&[2, 4]), change(&[4]), change(&[1, 2, 4])])), "2–3 (2.0)");
        assert_eq!(cell(&spread(vec![change(&[2, 4])])), "2 (2.0)");
        assert_eq!(cell(&spread(vec![change(&[2, 3]), change(&[4]), change(&[4])])), "1, 91.66 % (2.0)");
        assert_eq!(cell(&spread(vec![change(&[2, 3])])), "75.00 % (2.0)");
    }

    #[test]
    fn times_are_shown_only_when_every_fault_was_detected() {
        assert_eq!(seconds(&[5_000, 1_000, 3_400]), "3.4–5.0 s");
        assert_eq!(seconds(&[1_000; FAULTS - 1]), "timed out");
    }

    #[test]
    fn a_table_is_valid_markdown() {
        let rows = [vec!["1".to_owned(), "2".to_owned()]];
        let headings = ["a".to_owned(), "b".to_owned()];
        assert_eq!(markdown(&headings, rows.into_iter()), "| a | b |\n|---:|---:|\n| 1 | 2 |\n");
    }
}
