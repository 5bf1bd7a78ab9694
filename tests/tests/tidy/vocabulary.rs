//! User-facing text uses the terms of Raft, etcd and Kubernetes.
//!
//! The check covers the documentation, the chart, and the string literals of shipped code. Help texts and schema descriptions
//! are doc comments, and are checked through the pages that are generated from them.

use crate::repository::SourceFile;
use crate::tokens::literals;

/// The words to avoid, separated by commas, and what to write instead.
const GLOSSARY: &[(&str, &str)] = &[
    ("answer,answers,answered,answering,unanswered", "response"),
    ("tell,tells,told", "report"),
    ("somebody,nobody,anybody,everybody,whoever", "the actor: client, leader, operator"),
    ("look after,looks after,looked after", "reconcile"),
    ("patience", "timeout"),
    ("room", "capacity or free space"),
    ("the past,its past,their past", "history"),
    ("founds,founded,founding,founder", "bootstrap"),
    ("last words", "termination message"),
    ("keeper", "reconciler"),
    ("hearsay,whereabouts", "gossip"),
    ("contest,contests", "lock or election"),
    ("witness,testimony", "consistency check"),
    ("upkeep", "flush and compaction"),
    ("the description", "OpenAPI document"),
    ("hand over,hands over,handed over,hand-over", "transfer leadership"),
    ("stranger,strangers", "unauthenticated peer"),
    ("processor,processors", "CPU"),
    ("mishap,ordeal", "fault"),
    ("let go,lets go", "release"),
    ("take a lock,takes a lock,take the lock", "acquire"),
    ("refusal,refusals", "error"),
    ("no majority", "no quorum"),
    ("get well", "become Ready"),
];

const DOCUMENTS: &[&str] = &["README.md", "docs/", "crds/yaml/", "helm/holdfast/"];
/// The folders whose crates are shipped.
pub(crate) const SHIPPED: &[&str] = &["service", "operator", "crds"];
/// Parts of the paths of code that only tests compile or run.
const TEST_ONLY: &[&str] = &["test", "/model", "/fixtures", "/invariants", "seeded_bugs"];

pub(crate) fn violations(files: &[SourceFile]) -> Vec<String> {
    let mut found = Vec::new();
    for file in files {
        for (line, text) in texts(file) {
            let words = format!(" {} ", words(text).join(" "));
            for (avoided, standard) in GLOSSARY {
                let used = avoided.split(',').filter(|word| words.contains(&format!(" {word} ")));
                found.extend(used.map(|word| format!("{}:{line}: {word:?}: write {standard}", file.path)));
            }
        }
    }
    found
}

/// The texts of a file that users read, with their line numbers.
fn texts(file: &SourceFile) -> Vec<(usize, &str)> {
    if DOCUMENTS.iter().any(|prefix| file.path.starts_with(prefix)) {
        return (1..).zip(file.text.lines()).collect();
    }
    // A single word is a name: of a field, a label or an enum value.
    let sentences = literals(shipped_code(file)).into_iter().filter(|literal| literal.text.contains(' '));
    sentences.map(|literal| (literal.line, literal.text)).collect()
}

/// The Rust code of a file that is shipped, without its tests.
pub(crate) fn shipped_code(file: &SourceFile) -> &str {
    let is_shipped = SHIPPED.iter().any(|folder| file.is_in(folder)) && file.path.contains("/src/");
    if !file.is_rust() || !is_shipped || TEST_ONLY.iter().any(|part| file.path.contains(part)) {
        return "";
    }
    file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default()
}

/// The words of a text in lower case, without code spans and quoted names, which may be released ones.
fn words(text: &str) -> Vec<String> {
    let prose = text.split('`').step_by(2).flat_map(str::split_whitespace);
    let is_name = |word: &str| word.starts_with('"') && word.trim_end_matches([',', ':']).ends_with('"');
    let words = prose
        .filter(|word| !is_name(word))
        .map(|word| word.trim_matches(|c: char| "\"'*.,:;!?()[]|\\".contains(c)));
    words.map(str::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::violations;
    use crate::repository::SourceFile;

    fn count(path: &str, text: &str) -> usize {
        violations(&[SourceFile::new(path, text)]).len()
    }

    #[test]
    fn a_private_word_in_a_page_or_a_message_is_caught() {
        assert_eq!(count("docs/page.txt", "Nobody is told.\nThe leader hands over."), 3);
        assert_eq!(count("service/holdfast/src/node.rs", "warn!(\"no room: {answer}\");"), 1);
        assert_eq!(count("service/raft/src/start.rs", "warn!(\"nobody leads\");"), 1);
    }

    #[test]
    fn released_names_comments_and_tests_pass() {
        assert_eq!(count("docs/page.txt", "The field `room` of holdfast_http_answer_bytes; a bedroom."), 0);
        assert_eq!(count("service/holdfast/src/node.rs", "// nobody knows\nlabel(\"answer\");"), 0);
        assert_eq!(count("service/holdfast/src/node_test.rs", "panic!(\"no answer\");"), 0);
    }
}
