//! Rejects names such as `utils`, which do not say what a file or module contains.

use crate::repository::SourceFile;
use crate::tokens::tokens;

/// Forbidden as a name and as the last word of one.
const MEANINGLESS_SUFFIXES: &[&str] =
    &["util", "utils", "helper", "helpers", "common", "misc", "manager", "managers", "stuff"];

/// Forbidden only as a whole name.
const MEANINGLESS_NAMES: &[&str] = &["types", "handler2", "lib2"];

/// Files and folders that may have such a name, each with its reason.
pub(crate) const EXCEPTIONS: &[(&str, &str)] = &[
    ("service/raft/src/types.rs", "it declares the type configuration that openraft is generic over"),
    ("service/types", "it has the value types that all other crates share"),
];

/// Files, folders of sources and inline modules with a meaningless name.
pub(crate) fn violations(files: &[SourceFile]) -> Vec<String> {
    let mut found = Vec::new();
    for file in files.iter().filter(|file| file.is_rust()) {
        if !EXCEPTIONS.iter().any(|(path, _)| *path == file.path || file.is_in(path)) {
            let segments = file.path.trim_end_matches(".rs").split('/');
            found.extend(
                segments.filter(|name| is_meaningless(name)).map(|name| format!("{}: {name}", file.path)),
            );
        }
        let tokens = tokens(&file.text);
        for three in tokens.windows(3) {
            // A module in a file of its own is judged by that file's path.
            if three[0].text == "mod" && three[2].text == "{" && is_meaningless(three[1].text) {
                found.push(format!("{}:{}: mod {}", file.path, three[1].line, three[1].text));
            }
        }
    }
    found
}

fn is_meaningless(name: &str) -> bool {
    let last_word = name.rsplit(['_', '-']).next().unwrap_or(name);
    MEANINGLESS_NAMES.contains(&name) || MEANINGLESS_SUFFIXES.contains(&last_word)
}

#[cfg(test)]
mod tests {
    use super::violations;
    use crate::repository::SourceFile;

    #[test]
    fn files_folders_and_modules_without_a_meaning_are_caught() {
        for path in [
            "service/holdfast/src/utils.rs",
            "tests/tests/common/mod.rs",
            "a/src/lock_manager.rs",
            "a/src/types.rs",
        ] {
            assert_eq!(violations(&[SourceFile::new(path, "")]).len(), 1, "{path}");
        }
        let inline = SourceFile::new("a/src/lib.rs", "mod test_helpers { }");
        assert_eq!(violations(&[inline]), ["a/src/lib.rs:1: mod test_helpers"]);
    }

    #[test]
    fn meaningful_names_pass() {
        for path in
            ["service/raft/src/types.rs", "a/src/content_types.rs", "a/src/lock.rs", "docs/common/notes.txt"]
        {
            assert_eq!(violations(&[SourceFile::new(path, "mod tests { }")]), Vec::<String>::new(), "{path}");
        }
    }
}
