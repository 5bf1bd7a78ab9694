//! A self-contained SVG chart of how updates spread, legible on light and dark backgrounds.

use std::fmt::Write;

/// One data series of the chart.
pub(super) struct ChartSeries {
    /// Its name in the legend.
    pub(super) label: String,
    /// The fraction of nodes that had the update after each round, starting with round 0.
    pub(super) shares: Vec<f64>,
}

/// The size of the whole chart.
const WIDTH: f64 = 860.0;
const HEIGHT: f64 = 440.0;
/// The plot within it; the legend is to its right.
const LEFT: f64 = 70.0;
const TOP: f64 = 50.0;
const PLOT_WIDTH: f64 = 540.0;
const PLOT_HEIGHT: f64 = 320.0;
/// The distance between legend entries.
const LEGEND_STEP: f64 = 26.0;
/// The approximate number of labels on the x axis.
const ROUND_LABELS: usize = 10;

/// The series colours for light and dark backgrounds, distinguishable with colour blindness (Okabe and Ito,
/// "Color Universal Design", 2008, darkened or lightened where needed).
const COLOURS: [(&str, &str); 7] = [
    ("#b34700", "#ff8f4d"),
    ("#8a6d00", "#f0e442"),
    ("#00785a", "#2fd0a5"),
    ("#5b5b5b", "#b8b8b8"),
    ("#2f7fb8", "#7cc8f5"),
    ("#0b4f9e", "#4d9bff"),
    ("#a3387a", "#f29bcb"),
];
/// The dash patterns, for print. Colours and patterns repeat after the last one.
const DASHES: [&str; 7] = ["none", "8 4", "none", "2 4", "8 4", "none", "12 4 2 4"];

/// Draws the lines under a title.
pub(super) fn draw(title: &str, lines: &[ChartSeries]) -> String {
    let rounds = lines.iter().map(|line| line.shares.len()).max().unwrap_or(0).saturating_sub(1).max(1);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\">\n\
         <title>{title}</title>\n<style>\n{}</style>\n\
         <rect class=\"ground\" width=\"{WIDTH}\" height=\"{HEIGHT}\"/>\n",
        style()
    );
    text(&mut svg, "title", LEFT, TOP - 22.0, title);
    axes(&mut svg, rounds);
    for (at, line) in lines.iter().enumerate() {
        let points = line
            .shares
            .iter()
            .enumerate()
            .map(|(round, share)| format!("{:.1},{:.1}", across(round, rounds), up(*share)));
        let class = at % COLOURS.len();
        let points = points.collect::<Vec<_>>().join(" ");
        push(&mut svg, format_args!("<polyline class=\"line c{class}\" points=\"{points}\"/>\n"));
        legend(&mut svg, at, &line.label);
    }
    svg.push_str("</svg>\n");
    svg
}

fn style() -> String {
    let mut light = String::new();
    let mut dark = String::new();
    for (at, ((on_light, on_dark), dashes)) in COLOURS.iter().zip(DASHES).enumerate() {
        push(&mut light, format_args!(".c{at}{{stroke:{on_light};stroke-dasharray:{dashes}}}\n"));
        push(&mut dark, format_args!(".c{at}{{stroke:{on_dark}}}\n"));
    }
    format!(
        "text{{font:13px system-ui,sans-serif;fill:#24292f}}\n.title{{font-size:15px;font-weight:600}}\n\
         .middle{{text-anchor:middle}}\n.end{{text-anchor:end}}\n.ground{{fill:#ffffff}}\n\
         .grid{{stroke:#d0d7de;stroke-width:1}}\n.line{{fill:none;stroke-width:2.5;stroke-linejoin:round}}\n{light}\
         @media (prefers-color-scheme:dark){{\ntext{{fill:#e6edf3}}\n.ground{{fill:#0d1117}}\n.grid{{stroke:#30363d}}\n\
         {dark}}}\n"
    )
}

/// Draws the grid, its labels and the axis titles.
fn axes(svg: &mut String, rounds: usize) {
    for percent in [0_u8, 25, 50, 75, 100] {
        let y = up(f64::from(percent) / 100.0);
        rule(svg, (LEFT, y), (LEFT + PLOT_WIDTH, y));
        text(svg, "end", LEFT - 8.0, y + 4.0, &format!("{percent} %"));
    }
    for round in (0..=rounds).step_by(rounds.div_ceil(ROUND_LABELS)) {
        let x = across(round, rounds);
        rule(svg, (x, TOP), (x, TOP + PLOT_HEIGHT));
        text(svg, "middle", x, TOP + PLOT_HEIGHT + 20.0, &round.to_string());
    }
    text(svg, "middle", LEFT + PLOT_WIDTH / 2.0, TOP + PLOT_HEIGHT + 44.0, "rounds since the change");
    let middle = TOP + PLOT_HEIGHT / 2.0;
    push(
        svg,
        format_args!(
            "<text class=\"middle\" transform=\"translate(18 {middle}) rotate(-90)\">nodes reached</text>\n"
        ),
    );
}

fn legend(svg: &mut String, at: usize, label: &str) {
    let x = LEFT + PLOT_WIDTH + 24.0;
    let y = TOP + 10.0 + LEGEND_STEP * at as f64;
    let class = at % COLOURS.len();
    let end = x + 34.0;
    push(
        svg,
        format_args!("<line class=\"line c{class}\" x1=\"{x}\" y1=\"{y}\" x2=\"{end}\" y2=\"{y}\"/>\n"),
    );
    text(svg, "start", end + 8.0, y + 4.0, label);
}

fn rule(svg: &mut String, (x1, y1): (f64, f64), (x2, y2): (f64, f64)) {
    push(
        svg,
        format_args!("<line class=\"grid\" x1=\"{x1:.1}\" y1=\"{y1:.1}\" x2=\"{x2:.1}\" y2=\"{y2:.1}\"/>\n"),
    );
}

/// Adds text without escaping it. All of it comes from this program.
fn text(svg: &mut String, class: &str, x: f64, y: f64, words: &str) {
    push(svg, format_args!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{words}</text>\n"));
}

fn push(text: &mut String, more: std::fmt::Arguments<'_>) {
    text.write_fmt(more).expect("writing to memory does not fail");
}

fn across(round: usize, rounds: usize) -> f64 {
    LEFT + PLOT_WIDTH * round as f64 / rounds as f64
}

fn up(share: f64) -> f64 {
    TOP + PLOT_HEIGHT * (1.0 - share)
}
