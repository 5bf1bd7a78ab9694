//! An SVG bar chart of the ratios. The scale is logarithmic, and every bar starts at the line where the systems are equal.

use crate::figures::count;
use crate::markdown::number;
use crate::summary::Comparison;

const WIDTH: f64 = 820.0;
/// The edges of the plot. The labels of the rows are to its left, and the longest bar has its value to the right.
const LEFT: f64 = 350.0;
const RIGHT: f64 = 760.0;
const TOP: f64 = 48.0;
const ROW_HEIGHT: f64 = 24.0;
const BAR_HEIGHT: f64 = 16.0;
/// The chart has its own background, so it is readable even if the page and the browser prefer different colors.
const STYLE: &str = "<style>
svg { font: 13px system-ui, sans-serif }
text { fill: #20242a } .background { fill: #fff } .grid { stroke: #dde1e6 } .equal { stroke: #20242a; stroke-width: 1.5 }
.better { fill: #2b7bd0 } .worse { fill: #d9772b }
@media (prefers-color-scheme: dark) {
text { fill: #e4e8ee } .background { fill: #14181e } .grid { stroke: #363d47 } .equal { stroke: #e4e8ee }
}
</style>";
const TITLE: &str = "Holdfast against etcd: above 1, Holdfast is better (logarithmic scale)";

/// Draws the chart. All ratios must be positive and finite.
pub(super) fn svg(rows: &[Comparison]) -> String {
    // The axis spans whole powers of two, and at least 0.5 to 2.
    let exponents = || rows.iter().map(|row| row.ratio().log2());
    let low = exponents().fold(-1.0, f64::min).floor();
    let high = exponents().fold(1.0, f64::max).ceil();
    let position = |exponent: f64| LEFT + (RIGHT - LEFT) * (exponent - low) / (high - low);
    let equal = position(0.0);
    let bottom = TOP + ROW_HEIGHT * count(rows.len());
    let height = bottom + 32.0;
    let vertical = |class: &str, x: f64| format!(r#"<path class="{class}" d="M{x:.1} {TOP}V{bottom}"/>"#);

    let mut parts = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">"#
        ),
        format!("<title>{TITLE}</title>"),
        STYLE.to_owned(),
        format!(r#"<rect class="background" width="{WIDTH}" height="{height}" rx="6"/>"#),
        format!(r#"<g font-weight="600">{}</g>"#, text(WIDTH / 2.0, 28.0, "middle", TITLE)),
    ];
    for exponent in (0..).map(|step| low + count(step)).take_while(|exponent| *exponent <= high) {
        parts.push(vertical("grid", position(exponent)));
        parts.push(text(position(exponent), bottom + 18.0, "middle", &format!("{}×", exponent.exp2())));
    }
    for (index, row) in rows.iter().enumerate() {
        let y = TOP + ROW_HEIGHT * count(index) + (ROW_HEIGHT - BAR_HEIGHT) / 2.0;
        let end = position(row.ratio().log2());
        let baseline = y + 12.5;
        let x = end.min(equal);
        let width = (end - equal).abs();
        let class = if row.ratio() < 1.0 { "worse" } else { "better" };
        parts.extend([
            text(LEFT - 10.0, baseline, "end", &format!("{}: {}", row.load, row.figure)),
            format!(r#"<rect class="{class}" x="{x:.1}" y="{y}" width="{width:.1}" height="{BAR_HEIGHT}"/>"#),
            text(x + width + 6.0, baseline, "start", &format!("{}×", number(row.ratio()))),
        ]);
    }
    parts.extend([vertical("equal", equal), "</svg>\n".to_owned()]);
    parts.join("\n")
}

fn text(x: f64, y: f64, anchor: &str, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    format!(r#"<text x="{x:.1}" y="{y}" text-anchor="{anchor}">{content}</text>"#)
}
