//! `holdfast gossip-sim`: its output depends only on its arguments, and its chart is fully labelled.

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Scratch, Shell};

/// The documented exit codes that the command ends with.
const FAILED: i32 = 1;
const USAGE: i32 = 2;

/// The cells of each table in Markdown, without the line below the headings.
fn tables(text: &str) -> Vec<Vec<Vec<&str>>> {
    text.split("\n\n").map(rows).filter(|rows| !rows.is_empty()).collect()
}

fn rows(block: &str) -> Vec<Vec<&str>> {
    let rows = block.lines().filter(|line| line.starts_with("| "));
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

#[test]
#[ignore = "the long form of the other tests of these modules: make soak"]
fn the_same_seed_gives_the_same_tables_and_every_row_keeps_its_bound() -> Result<()> {
    let shell = Shell::without_endpoint()?;
    let args = ["gossip-sim", "--nodes", "10", "--seed", "7"];
    let text = shell.text(&args)?;
    ensure!(text == shell.text(&args)?, "another output from the same seed: {text}");
    ensure!(text.contains("Seed 7") && text != shell.text(&args[..3])?, "the seed changes nothing: {text}");

    let tables = tables(&text);
    let [quiet, lossy, health] = &tables[..] else { anyhow::bail!("{} tables: {text}", tables.len()) };
    for (table, bound) in [(quiet, "7"), (lossy, "12")] {
        let [headings, row] = &table[..] else { anyhow::bail!("not one row: {text}") };
        ensure!(headings.len() == 9 && row.len() == 9, "{text}");
        ensure!(row[..2] == ["10", bound], "{row:?}");
        let both = row[8].split([' ', '\u{2013}']).next().context("a number of rounds")?;
        ensure!(both.parse::<u32>()? <= bound.parse()?, "{row:?}");
    }
    // One row for each loss rate.
    ensure!(health.len() == 4 && health[1..].iter().all(|row| row[3] == "0"), "{health:?}");
    Ok(())
}

#[test]
#[ignore = "slow: make test-all"]
fn the_svg_is_self_contained_and_labels_its_axes_and_lines() -> Result<()> {
    let scratch = Scratch::new()?;
    let file = scratch.path().join("spread.svg");
    let path = file.to_str().context("a path in UTF-8")?;
    let shell = Shell::without_endpoint()?;
    let text = shell.text(&["gossip-sim", "--nodes", "20", "--loss", "5", "--svg", path])?;
    let drawing = std::fs::read_to_string(&file)?;
    ensure!(drawing.starts_with("<svg ") && drawing.ends_with("</svg>\n"), "{drawing}");
    for part in ["among 20 nodes, 5 %", "rounds since the change", "nodes reached", "dark"] {
        ensure!(drawing.contains(part), "{part}: {drawing}");
    }
    let tables = tables(&text);
    let headings = tables.first().and_then(|table| table.first()).context("a table")?;
    for way in &headings[2..] {
        ensure!(drawing.contains(&format!(">{way}</text>")), "{way}: {drawing}");
    }
    ensure!(drawing.matches("<polyline").count() == headings.len() - 2, "{drawing}");
    ensure!(drawing.matches("http").count() == 1, "more than the name of the format: {drawing}");

    let stderr = shell.refusal(FAILED, &["gossip-sim", "--nodes", "3", "--svg", "/no/such/folder.svg"])?;
    ensure!(stderr.contains("/no/such/folder.svg"), "{stderr}");
    Ok(())
}

#[test]
fn invalid_simulation_arguments_are_rejected() -> Result<()> {
    let shell = Shell::without_endpoint()?;
    for (args, explanation) in [
        (&["--nodes", "1"] as &[&str], "2..=1000"),
        (&["--nodes", "1001"], "2..=1000"),
        (&["--loss", "91"], "0..=90"),
        (&["--mode", "shout"], "push-pull"),
        (&["--endpoint", "127.0.0.1:7700"], "does not accept --endpoint"),
    ] {
        let stderr = shell.refusal(USAGE, &[&["gossip-sim"], args].concat())?;
        ensure!(stderr.contains(explanation), "{args:?}: {stderr}");
    }
    Ok(())
}
