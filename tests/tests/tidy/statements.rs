//! One statement per line: no `let` or assignment packs several values into a tuple only to take it apart.

use crate::repository::SourceFile;
use crate::tokens::{Token, tokens};

/// Every statement of the form `(a, b) = (x, y);`. Released examples stay as they were.
pub(crate) fn violations(files: &[SourceFile]) -> Vec<String> {
    let mut found = Vec::new();
    for file in files.iter().filter(|file| file.is_rust() && !file.is_in("tests/fixtures")) {
        let tokens = tokens(&file.text);
        for (at, token) in tokens.iter().enumerate() {
            if matches!(token.text, "let" | ";" | "{" | "}") && packs_values(&tokens[at + 1..]).is_some() {
                found.push(format!(
                    "{}:{}: give each value its own statement",
                    file.path,
                    tokens[at + 1].line
                ));
            }
        }
    }
    found
}

fn packs_values(statement: &[Token<'_>]) -> Option<()> {
    let mut rest = after_parentheses(statement)?;
    if let Some(annotation) = after(":", rest) {
        rest = after_parentheses(annotation)?;
    }
    let value = after("=", rest)?;
    after(";", after_parentheses(value)?).map(drop)
}

fn after<'t, 'a>(text: &str, tokens: &'t [Token<'a>]) -> Option<&'t [Token<'a>]> {
    let (first, rest) = tokens.split_first()?;
    (first.text == text).then_some(rest)
}

fn after_parentheses<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<&'t [Token<'a>]> {
    let inside = after("(", tokens)?;
    let mut depth = 1;
    let end = inside.iter().position(|token| {
        depth += i32::from(token.text == "(") - i32::from(token.text == ")");
        depth == 0
    })?;
    Some(&inside[end + 1..])
}

#[cfg(test)]
mod tests {
    use super::{SourceFile, violations};

    #[test]
    fn only_a_tuple_that_is_made_to_be_taken_apart_is_a_violation() {
        for (source, count) in [
            ("let (a, b) = (f(1), 2);", 1),
            ("let (a, b): (u8, _) = (1, 2);", 1),
            ("{ (x.a, x.b) = (1, 2); }", 1),
            ("let (a, b) = f(1, 2);", 0),
            ("let (a, b) = (0..2).partition(f);", 0),
            ("let (Some(a), 1) = (x, y) else { return };", 0),
        ] {
            assert_eq!(violations(&[SourceFile::new("a.rs", source)]).len(), count, "{source}");
        }
    }
}
