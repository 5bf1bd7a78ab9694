//! Reads TOML. Numbers and dates keep the text that was written.

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use toml_parser::Source;
use toml_parser::lexer::TokenKind::{Comma, Dot, LeftCurlyBracket, LeftSquareBracket, Newline};

use crate::InputError;
use crate::limits::Budget;
use crate::tree::{LineIndex, Member, Node, NodeKind, check_depth};

/// The other tokens that count as one value. A line with a value and a comment has fewer, but each stray one costs the parser an error.
const TOKENS_PER_VALUE: usize = 8;

pub(crate) fn parse(text: &str, mut budget: Budget) -> Result<Node, InputError> {
    // The parser builds the whole document at once, with a kilobyte for each table, so count first what may start a value.
    let mut uncounted = 0;
    for token in Source::new(text).lex() {
        uncounted += 1;
        if uncounted > TOKENS_PER_VALUE
            || matches!(token.kind(), Newline | Comma | Dot | LeftSquareBracket | LeftCurlyBracket)
        {
            uncounted = 0;
            budget.spend(1, "lines and values")?;
        }
    }
    let lines = LineIndex::of(text);
    let table = DeTable::parse(text).map_err(|error| {
        let line = lines.line(error.span().unwrap_or_default().start);
        InputError::at(line, format!("invalid TOML: {}", error.message()))
    })?;
    node(&Spanned::new(0..0, DeValue::Table(table.into_inner())), text, &lines, 0)
}

fn node(
    value: &Spanned<DeValue<'_>>,
    text: &str,
    lines: &LineIndex,
    depth: usize,
) -> Result<Node, InputError> {
    let line = lines.line(value.span().start);
    check_depth(depth, line)?;
    let child = |value| node(value, text, lines, depth + 1);
    let kind = match value.get_ref() {
        DeValue::String(string) => NodeKind::Text(string.as_ref().into()),
        DeValue::Integer(_) | DeValue::Float(_) | DeValue::Boolean(_) | DeValue::Datetime(_) => {
            NodeKind::unquoted(&text[value.span()])
        }
        DeValue::Array(items) => NodeKind::List(items.iter().map(child).collect::<Result<_, _>>()?),
        DeValue::Table(table) => {
            let mut members: Vec<_> = table.iter().collect();
            members.sort_by_key(|(name, _)| name.span().start);
            let members = members.into_iter().map(|(name, value)| {
                let line = lines.line(name.span().start);
                Ok(Member {
                    line,
                    name: name.get_ref().as_ref().into(),
                    is_plain: false,
                    value: child(value)?,
                })
            });
            NodeKind::Map(members.collect::<Result<_, InputError>>()?)
        }
    };
    Ok(Node { line, kind })
}
