//! Types and constants use standard terms, not words that have to be translated or that fit many unrelated things.

use crate::repository::SourceFile;
use crate::tokens::tokens;

/// The type names to avoid, separated by commas, and what to name instead.
const AVOIDED: &[(&str, &str)] = &[
    ("Standing,Stand", "whose state it is, as in `ClaimState`"),
    ("Ending,LastWords", "an exit reason or a termination message"),
    ("Pace", "a rate limiter or a latency window"),
    ("Line", "a channel, a transport or a queue"),
    ("Told,Seen,Taken", "the event or the result"),
    ("Look,Visit,Sight", "an observation, a view or a reconcile"),
    ("Place,Pass,Room,Scarce", "a position, a permit, a capacity or a resource"),
    ("Keeper", "a reconciler or a keepalive task"),
    ("Past", "the history"),
    ("Witness,Testimony", "a consistency check or a state-hash report"),
    ("Hearsay,Whereabouts", "a gossip view or an address book"),
    ("Door,Ordeal,Pulse,Scene", "what the fixture does"),
];

/// Public names that a released crate must keep.
const RELEASED: &[(&str, &str)] = &[("service/core/src", "Standing"), ("service/core/src", "Testimony")];

/// Every declaration of a type with an avoided name, or of a constant with `PATIENCE` in its name.
pub(crate) fn violations(files: &[SourceFile]) -> Vec<String> {
    let mut found = Vec::new();
    for file in files.iter().filter(|file| file.is_rust()) {
        let tokens = tokens(&file.text);
        for (at, pair) in tokens.windows(2).enumerate() {
            let name = pair[1].text;
            let is_public = at > 0 && tokens[at - 1].text == "pub";
            if is_public && RELEASED.iter().any(|(folder, released)| *released == name && file.is_in(folder))
            {
                continue;
            }
            if let Some(advice) = advice(pair[0].text, name) {
                found.push(format!("{}:{}: {name}: name {advice}", file.path, pair[1].line));
            }
        }
    }
    found
}

fn advice(keyword: &str, name: &str) -> Option<&'static str> {
    match keyword {
        "struct" | "enum" | "trait" | "type" => {
            let entry = AVOIDED.iter().find(|(names, _)| names.split(',').any(|avoided| avoided == name));
            entry.map(|(_, advice)| *advice)
        }
        "const" | "static" => name.contains("PATIENCE").then_some("a timeout or a retry budget"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::violations;
    use crate::repository::SourceFile;

    fn count(path: &str, text: &str) -> usize {
        violations(&[SourceFile::new(path, text)]).len()
    }

    #[test]
    fn an_avoided_type_or_constant_name_is_caught() {
        for text in
            ["struct Line;", "pub enum Standing {}", "type Told = u8;", "const STOP_PATIENCE: u8 = 1;"]
        {
            assert_eq!(count("service/node/src/lib.rs", text), 1, "{text}");
        }
        assert_eq!(count("service/core/src/lib.rs", "pub(crate) enum Standing {}"), 1);
    }

    #[test]
    fn released_names_and_longer_names_pass() {
        assert_eq!(count("service/core/src/lib.rs", "pub enum Standing {}"), 0);
        assert_eq!(count("operator/src/lib.rs", "pub use Observation as Look; struct RequestLine;"), 0);
    }
}
