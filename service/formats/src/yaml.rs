//! Reads YAML from the parser's events, so that each scalar keeps the text that was written.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use granit_parser::{Event, Parser, ScalarStyle, ScanError, Span, Tag};

use crate::limits::Budget;
use crate::tree::{Member, Node, NodeKind, check_depth};
use crate::{InputError, dumps};

/// The size of all text that the aliases of a file expand to.
const ALIAS_BYTES_MAX: usize = 16 << 20;

type Events<'a> = dyn Iterator<Item = Result<(Event<'a>, Span), ScanError>> + 'a;

/// Returns the documents that are not empty.
pub(crate) fn parse(text: &str, budget: Budget) -> Result<Vec<Node>, InputError> {
    let options = granit_parser::options! { emit_comments: false };
    let events = Box::new(Parser::new_from_str_with_options(text, options));
    let mut builder =
        TreeBuilder { events, anchors: HashMap::new(), budget, expanded: 0, is_last_scalar_plain: false };
    let mut documents = Vec::new();
    while let Some(document) = builder.value(0)? {
        documents.extend((!document.is_null()).then_some(document));
    }
    Ok(documents)
}

struct TreeBuilder<'a> {
    events: Box<Events<'a>>,
    anchors: HashMap<usize, Node>,
    budget: Budget,
    /// The size that aliases have expanded to so far.
    expanded: usize,
    is_last_scalar_plain: bool,
}

impl TreeBuilder<'_> {
    /// Returns the next value, or `None` at the end of the enclosing collection or of the file.
    fn value(&mut self, depth: usize) -> Result<Option<Node>, InputError> {
        let node = self.node(depth)?;
        self.budget.spend(usize::from(node.is_some()), "values")?;
        Ok(node)
    }

    /// The same for a name, which does not count against the budget.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, InputError> {
        let (event, span) = loop {
            let next = self.events.next().transpose().map_err(|error| {
                InputError::at(error.marker().line(), format!("invalid YAML: {}", error.info()))
            })?;
            match next {
                None
                | Some((Event::SequenceEnd { .. } | Event::MappingEnd { .. } | Event::StreamEnd { .. }, _)) =>
                {
                    return Ok(None);
                }
                Some((event, span)) if event.is_node() => break (event, span),
                Some(_) => {}
            }
        };
        let line = span.start.line();
        check_depth(depth, line)?;
        if let Some(tag) = event.tag().filter(|tag| !is_supported(tag)) {
            return Err(InputError::at(line, format!("the tag {} is not supported", tag.original())));
        }
        let kind = if let Some(id) = event.alias_id() {
            let node = self.anchors.get(&id).cloned();
            let node =
                node.ok_or_else(|| InputError::at(line, "an alias refers to a node that contains it"))?;
            self.expand(&node, depth, line)?;
            node.kind
        } else if let Some((text, style)) = event.scalar() {
            let is_plain = matches!(style, ScalarStyle::Plain { .. });
            self.is_last_scalar_plain = is_plain;
            match event.tag().map(Tag::suffix) {
                Some("binary") => NodeKind::Binary(dumps::base64(text, line)?.into()),
                Some("str") => NodeKind::Text(text.into()),
                Some("float") if text.parse::<i128>().is_ok() => NodeKind::unquoted(&format!("{text}.0")),
                None if text == "<<" && is_plain => NodeKind::Plain(text.into()),
                None if !is_plain => NodeKind::Text(text.into()),
                _ if matches!(style, ScalarStyle::Plain { implicit: true, .. }) => NodeKind::unquoted(""),
                _ => NodeKind::unquoted(text),
            }
        } else if matches!(event, Event::SequenceStart { .. }) {
            let items = std::iter::from_fn(|| self.value(depth + 1).transpose());
            NodeKind::List(items.collect::<Result<_, _>>()?)
        } else {
            self.map(depth + 1)?
        };
        let node = Node { line, kind };
        if let Some(id) = event.anchor_id() {
            self.anchors.insert(id, node.clone());
        }
        Ok(Some(node))
    }

    /// Reads a map. Its own members override those of merge keys, and earlier merged maps override later ones.
    fn map(&mut self, depth: usize) -> Result<NodeKind, InputError> {
        let mut members = Vec::new();
        let mut merged = Vec::new();
        while let Some(key) = self.node(depth)? {
            let line = key.line;
            let is_plain = !matches!(key.kind, NodeKind::Text(_));
            let (NodeKind::Text(name)
            | NodeKind::Literal(name)
            | NodeKind::Plain(name)
            | NodeKind::Null(name)) = key.kind
            else {
                return Err(InputError::at(line, "a map key must be a scalar"));
            };
            if name.starts_with(['\u{a0}', '\u{200b}', '\u{2002}', '\u{2003}', '\u{3000}'])
                && self.is_last_scalar_plain
            {
                return Err(InputError::at(
                    line,
                    "the line is indented with a special space, as from a web page; use plain spaces",
                ));
            }
            let value = self.value(depth)?.ok_or_else(|| InputError::at(line, "a map key has no value"))?;
            let sources = value.list().unwrap_or(std::slice::from_ref(&value));
            if &*name == "<<"
                && is_plain
                && !sources.is_empty()
                && sources.iter().all(|it| it.members().is_some())
            {
                merged.extend(sources.iter().filter_map(Node::members).flatten().cloned());
            } else {
                members.push(Member { line, name, is_plain, value });
            }
        }
        if !merged.is_empty() {
            let mut names: HashSet<Rc<str>> = members.iter().map(|member| Rc::clone(&member.name)).collect();
            members.extend(merged.into_iter().filter(|member| names.insert(Rc::clone(&member.name))));
        }
        NodeKind::map(members)
    }

    /// Charges the size and depth of an alias on `line` against the limits.
    fn expand(&mut self, node: &Node, depth: usize, line: usize) -> Result<(), InputError> {
        check_depth(depth, line)?;
        self.budget.spend(1, "values once its aliases are expanded")?;
        match &node.kind {
            NodeKind::Text(text) | NodeKind::Literal(text) | NodeKind::Plain(text) | NodeKind::Null(text) => {
                self.expanded += text.len()
            }
            NodeKind::Binary(bytes) => self.expanded += bytes.len(),
            NodeKind::List(items) => items.iter().try_for_each(|item| self.expand(item, depth + 1, line))?,
            NodeKind::Map(members) => members.iter().try_for_each(|member| {
                self.expanded += member.name.len();
                self.expand(&member.value, depth + 1, line)
            })?,
        }
        if self.expanded > ALIAS_BYTES_MAX {
            return Err(InputError::at(line, format!("aliases expand to more than {ALIAS_BYTES_MAX} bytes")));
        }
        Ok(())
    }
}

/// Returns whether a tag is YAML's own. An application's tag, such as `!include`, changes a value's meaning.
fn is_supported(tag: &Tag) -> bool {
    tag.suffix_in_namespace("tag:yaml.org,2002:").is_some()
}
