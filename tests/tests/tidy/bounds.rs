//! The limits page matches the source: each value equals the constant that its row names in a comment.

use crate::repository::SourceFile;

const PAGE: &str = "docs/reference/limits.md";

/// The value of a limit, from the page or the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bound {
    Count(u64),
    Bytes(u64),
    Milliseconds(u64),
}

/// A numeric or `Duration` constant.
struct Constant<'a> {
    file: &'a SourceFile,
    name: &'a str,
    duration: bool,
    expression: &'a str,
}

/// Every row that differs from the source, or names no constant.
pub(crate) fn violations(files: &[SourceFile]) -> Vec<String> {
    let Some(page) = files.iter().find(|file| file.path == PAGE) else {
        return vec![format!("{PAGE}: is missing")];
    };
    let constants: Vec<Constant<'_>> =
        files.iter().filter(|file| file.is_rust()).flat_map(constants).collect();
    let mut found = Vec::new();
    for (line, text) in (1..).zip(page.text.lines()) {
        if let Some(Err(why)) = value_cell(text).map(|cell| check(cell, &constants)) {
            found.push(format!("{PAGE}:{line}: {why}"));
        }
    }
    found
}

/// The second cell of a table's row, unless that is the header or the separator.
fn value_cell(line: &str) -> Option<&str> {
    let cell = line.strip_prefix("| ")?.split('|').nth(1)?.trim();
    (cell != "Value").then_some(cell)
}

fn check(cell: &str, constants: &[Constant<'_>]) -> Result<(), String> {
    let parts = cell.strip_suffix("-->").and_then(|rest| rest.split_once("<!--"));
    let (value, source) = parts.ok_or("no comment names the constant")?;
    let documented = documented(value).ok_or_else(|| format!("{value:?} is not a number with a unit"))?;
    let named: Vec<&Constant<'_>> = constants.iter().filter(|constant| names(source, constant)).collect();
    let [constant] = named[..] else { return Err(format!("{} constants match {source}", named.len())) };
    match bound_of(constant, constants) {
        Some(set) if set == documented => Ok(()),
        Some(set) => Err(format!("the page says {documented:?}, and {source} is {set:?}")),
        None => Err(format!("the value of {source} cannot be read")),
    }
}

/// Parses a number with an optional unit, such as `4,096`, `1 MiB` or `24 h`.
fn documented(text: &str) -> Option<Bound> {
    let (number, unit) = text.split_once(' ').unwrap_or((text, ""));
    let number: u64 = number.replace(',', "").parse().ok()?;
    Some(match unit {
        "" => Bound::Count(number),
        "bytes" => Bound::Bytes(number),
        "KiB" => Bound::Bytes(number << 10),
        "MiB" => Bound::Bytes(number << 20),
        "GiB" => Bound::Bytes(number << 30),
        "ms" => Bound::Milliseconds(number),
        "s" => Bound::Milliseconds(number * 1_000),
        "min" => Bound::Milliseconds(number * 60_000),
        "h" => Bound::Milliseconds(number * 3_600_000),
        "days" => Bound::Milliseconds(number * 86_400_000),
        _ => return None,
    })
}

/// The constants of a file that are declared on one line.
fn constants(file: &SourceFile) -> impl Iterator<Item = Constant<'_>> {
    file.text.lines().filter_map(move |line| {
        let (before, rest) = line.trim_start().split_once("const ")?;
        if !(before.is_empty() || before.starts_with("pub")) {
            return None;
        }
        let (name, rest) = rest.split_once(": ")?;
        let (of_type, rest) = rest.split_once(" = ")?;
        let expression = rest.strip_suffix(';')?;
        let duration = of_type.ends_with("Duration");
        let number = matches!(of_type, "u8" | "u16" | "u32" | "u64" | "usize");
        (duration || number).then_some(Constant { file, name, duration, expression })
    })
}

/// Whether a path such as `core::limits::KEY_BYTES_MAX` is a suffix of this constant's path.
fn names(source: &str, constant: &Constant<'_>) -> bool {
    let Some((module, name)) = source.rsplit_once("::") else { return false };
    let path = constant.file.path.trim_end_matches(".rs").replace("/src/", "/");
    let path = path.trim_end_matches("/mod").trim_end_matches("/lib").replace('/', "::");
    name == constant.name && format!("::{path}").ends_with(&format!("::{module}"))
}

fn bound_of(constant: &Constant<'_>, constants: &[Constant<'_>]) -> Option<Bound> {
    let number = evaluate(constant.expression, constant.file, constants)?;
    let words: Vec<&str> = constant.name.split('_').collect();
    Some(if constant.duration || words.contains(&"MS") {
        Bound::Milliseconds(number)
    } else if words.contains(&"BYTES") {
        Bound::Bytes(number)
    } else {
        Bound::Count(number)
    })
}

/// Evaluates the kinds of expressions that limits use. A duration is returned in milliseconds.
fn evaluate(expression: &str, file: &SourceFile, constants: &[Constant<'_>]) -> Option<u64> {
    let expression = expression.trim();
    for (operator, apply) in [
        (" - ", u64::checked_sub as fn(u64, u64) -> Option<u64>),
        (" << ", |a, b| a.checked_shl(u32::try_from(b).ok()?)),
        (" * ", u64::checked_mul),
    ] {
        if let Some((left, right)) = expression.split_once(operator) {
            return apply(evaluate(left, file, constants)?, evaluate(right, file, constants)?);
        }
    }
    if let Some((function, argument)) = expression.strip_suffix(')').and_then(|call| call.split_once('(')) {
        let number = evaluate(argument, file, constants)?;
        return match function.rsplit("::").next()? {
            "from_secs" => number.checked_mul(1_000),
            "from_millis" => Some(number),
            _ => None,
        };
    }
    expression.replace('_', "").parse().ok().or_else(|| {
        let same = constants.iter().find(|c| c.name == expression && c.file.path == file.path)?;
        evaluate(same.expression, file, constants)
    })
}

#[cfg(test)]
mod tests {
    use super::violations;
    use crate::repository::SourceFile;

    const LIMITS: &str = "pub const FRAME_BYTES_MAX: usize = 8 << 20;\n\
        pub(crate) const CALL_BYTES_MAX: usize = FRAME_BYTES_MAX - 64;\n\
        pub const TTL_MS_MAX: u64 = 3_600_000;\n\
        pub(super) const STALL: std::time::Duration = Duration::from_secs(10);\n\
        pub const KINDS: [u8; 2] = [1, 2];\n";

    fn check(rows: &str) -> Vec<String> {
        let page = format!("| Limit | Value | At the limit |\n|---|---|---|\n{rows}");
        violations(&[
            SourceFile::new("docs/reference/limits.md", &page),
            SourceFile::new("service/peer/src/limits.rs", LIMITS),
        ])
    }

    const ALL: &str = "| a | 8 MiB<!--peer::limits::FRAME_BYTES_MAX--> | closed |\n\
        | b | 8,388,544 bytes<!--peer::limits::CALL_BYTES_MAX--> | |\n\
        | c | 1 h<!--limits::TTL_MS_MAX--> | |\n\
        | d | 10 s<!--limits::STALL--> | |\n";

    #[test]
    fn a_page_that_matches_the_source_passes() {
        assert_eq!(check(ALL), Vec::<String>::new());
    }

    #[test]
    fn a_value_that_differs_is_caught() {
        for (right, wrong) in [
            ("8 MiB", "8 KiB"),
            ("544 bytes", "545 bytes"),
            ("1 h", "60 s"),
            ("10 s", "10"),
            ("10 s", "ten seconds"),
        ] {
            assert_eq!(check(&ALL.replace(right, wrong)).len(), 1, "{wrong}");
        }
    }

    #[test]
    fn a_value_without_a_known_constant_is_caught() {
        for value in ["10 s", "10 s<!--limits::GONE-->", "10 s<!--other::STALL-->"] {
            assert_eq!(check(&format!("| e | {value} | |\n")).len(), 1, "{value}");
        }
    }
}
