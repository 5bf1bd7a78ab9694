//! No cluster runs below the floor, so only the rules for replaying old logs may tell the levels below it apart.

use crate::repository::SourceFile;
use crate::tokens::tokens;
use crate::vocabulary::shipped_code;

/// The file that defines the floor.
pub(crate) const DEFINED_IN: &str = "service/core/src/domain/level.rs";
/// The rules of the levels below the floor.
pub(crate) const EARLIER: &str = "service/core/src/domain/earlier";
/// Its numbered levels are those of RocksDB.
pub(crate) const STORAGE: &str = "service/storage";

/// Every other place in shipped code that names such a level, or compares with one.
pub(crate) fn violations(files: &[SourceFile]) -> Vec<String> {
    let floor = floor(files).expect("the floor is a constant with a number");
    let mut found = Vec::new();
    for file in files.iter().filter(|file| !file.is_in(EARLIER) && !file.is_in(STORAGE)) {
        let tokens = tokens(shipped_code(file));
        let texts: Vec<&str> = tokens.iter().map(|token| token.text).collect();
        for (at, token) in tokens.iter().enumerate() {
            if uses_old_level(&texts[at..], floor) {
                found.push(format!(
                    "{}:{}: a level below the floor belongs in {EARLIER}",
                    file.path, token.line
                ));
            }
        }
    }
    found
}

fn floor(files: &[SourceFile]) -> Option<u32> {
    let (_, rest) =
        files.iter().find(|file| file.path == DEFINED_IN)?.text.split_once("FLOOR: Level = Level(")?;
    rest.split_once(')')?.0.parse().ok()
}

/// Whether the tokens begin with such a use. `Level::FIRST` may stand for a missing level, but not in a comparison.
fn uses_old_level(code: &[&str], floor: u32) -> bool {
    let is_old = |text: &str| text.parse().is_ok_and(|level: u32| (1..floor).contains(&level));
    match code {
        ["Level", "(", number, ")", ..] => is_old(number),
        ["const", name, ":", _, "=", number, ";", ..] => name.ends_with("LEVEL") && is_old(number),
        ["Level", "::", "FIRST", rest @ ..] => after_comparison(rest).is_some(),
        // The `>` of `=>` compares nothing.
        [] | ["=" | "<" | ">" | "!", ..] => false,
        [name, rest @ ..] => {
            let of_level = rest.strip_prefix(&["(", ")"]).unwrap_or(rest);
            let of_level = of_level.strip_prefix(&[".", "0"]).unwrap_or(of_level);
            matches!(after_comparison(rest), Some(["Level", "::", "FIRST", ..]))
                || (name.ends_with("level")
                    && matches!(after_comparison(of_level), Some([number, ..]) if is_old(number)))
        }
    }
}

fn after_comparison<'t, 'a>(code: &'t [&'a str]) -> Option<&'t [&'a str]> {
    match code {
        ["<" | ">" | "=" | "!", "=", rest @ ..] | ["<" | ">", rest @ ..] => Some(rest),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{DEFINED_IN, SourceFile, violations};

    fn count(path: &str, text: &str) -> usize {
        violations(&[
            SourceFile::new(DEFINED_IN, "pub const FLOOR: Level = Level(6);"),
            SourceFile::new(path, text),
        ])
        .len()
    }

    #[test]
    fn a_level_below_the_floor_is_caught_in_each_spelling() {
        for source in [
            "meta.level >= Level(5)",
            "const HOLDS: Level = Level(5);",
            "const SECURE_LEVEL: u32 = 2;",
            "level == Level::FIRST",
            "raft.cluster_level() <= Level::FIRST",
            "needed > Level::FIRST",
            "Level::FIRST < needed",
            "raft.cluster_level().0 < 4",
            "|level| level > 1",
        ] {
            assert_eq!(count("service/raft/src/handle.rs", source), 1, "{source}");
            assert_eq!(count("service/core/src/domain/earlier/mod.rs", source), 0, "{source}");
            assert_eq!(count("service/raft/src/handle_test.rs", source), 0, "{source}");
        }
    }

    #[test]
    fn the_floor_later_levels_and_a_default_pass() {
        for source in [
            "level < FLOOR",
            "level >= Level(7)",
            "None => Level::FIRST",
            "level.max(Level::FIRST)",
            "let level = 3;",
        ] {
            assert_eq!(count("service/raft/src/handle.rs", source), 0, "{source}");
        }
    }
}
